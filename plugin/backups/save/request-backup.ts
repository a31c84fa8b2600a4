import type { BackupEvent } from '../../../core/backups/messages.ts';
import type { StoreReference } from '../../../core/backups/store-messages.ts';
import { backupApi } from '../../../core/api/routes/backups.ts';
import type { AgentRequest, BodyOf } from '../../../core/api/routes/endpoint.ts';
import { advise, type Failure } from '../../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/base/protocol/json-lines.ts';
import type { BackupEncodingOptions } from '../../../core/backups/seal/seal.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { openSession } from '../../connect/agent/connection.ts';
import type { Terminal } from '../../report/terminal.ts';
import type { NodeCall } from '../../transfer/download-to-node.ts';
import { formatSaveHeading } from './save.ts';

export type StoreSaveResult = Extract<BackupEvent, { event: 'done' }>;

/**
 * Has the agent on `node` save straight from etcd to a store, bypassing this machine. Disconnecting or Ctrl-C cancels
 * the backup and leaves nothing behind.
 * @throws {Failure} the agent's failures; `link-lost`.
 */
export async function requestBackup(
  options: NodeCall & {
    readonly reference: StoreReference;
    readonly seal: BackupEncodingOptions;
    readonly withPki: boolean;
    /** Why the member may not belong to the cluster. Undefined if there is no doubt. */
    readonly outside?: string | undefined;
  },
): Promise<StoreSaveResult> {
  const { connection, node, reference, seal: encoding, withPki, outside, progress, signal } = options;
  const { name, uid } = connection.cluster;
  const body: BodyOf<typeof backupApi.take> = {
    store: reference,
    ...encoding,
    ...(withPki ? { withPki } : {}),
    ...(outside === undefined ? {} : { outside }),
    clusterName: name,
    ...(uid === undefined ? {} : { clusterUid: uid }),
    by: defaultAccessFileOwner(),
  };
  const request = backupApi.take.request({ body });
  return await requestBackupWithProgress({ connection, node, request, progress, signal });
}

/**
 * Requests a backup and shows its progress. Stays connected while the agent deletes expired snapshots, because
 * disconnecting would abort that cleanup.
 */
export async function requestBackupWithProgress(
  options: NodeCall & {
    readonly request: AgentRequest<'stream'>;
    /** Called with the backups that retention has deleted, even if the backup failed. */
    readonly onDeleted?: (names: readonly string[]) => void;
  },
): Promise<StoreSaveResult> {
  const { connection, node, request, progress, signal } = options;
  using session = await openSession(connection, node, signal);
  const { bytes } = await session.stream(request, signal);
  const events = parseJsonLines(bytes, backupApi.take.lines, { what: "the agent's backup report", node: node.name });
  let phase = '';
  let result: StoreSaveResult | undefined;
  let failure: Failure | undefined;
  try {
    for await (const event of events) {
      switch (event.event) {
        case 'source':
          progress.state(formatSaveHeading(connection, node, event.source));
          break;
        case 'progress':
          if (event.phase === 'verify' && phase !== 'verify') progress.wait('reading it back from the store');
          phase = event.phase;
          progress.bytes(event.doneBytes, event.totalBytes);
          break;
        case 'done':
          result = event;
          progress.wait('deleting expired snapshots');
          break;
        case 'failed':
          failure = failureFromRecord(event.failure, node.name);
          // The agent goes on to make room in a full store.
          if (failure.reason !== 'store-full') throw failure;
          break;
        case 'deleted':
          options.onDeleted?.(event.names);
          break;
      }
    }
  } catch (error) {
    signal.throwIfAborted();
    // Once the backup is stored, later errors don't matter.
    if (result === undefined) throw failure ?? error;
  }
  if (result === undefined) throw failure ?? truncatedResponseFailure('the backup', node.name);
  return result;
}

/** The backup is good, but the node's disk needs attention: an agent that restarts now forgets that backup. */
export function warnIfUnrecorded(
  terminal: Pick<Terminal, 'doubt'>,
  { manifest, whyUnrecorded }: Pick<StoreSaveResult, 'manifest' | 'whyUnrecorded'>,
): void {
  if (whyUnrecorded === undefined) return;
  terminal.doubt(
    advise`the backup is in the store, but the agent on ${manifest.node} cannot record it: ${whyUnrecorded}; on that node, look at the disk: $ df -h`,
  );
}
