/** Works out what a restore would change, by comparing the snapshot's keys with those of the running etcd. */
import {
  type DataLossDocument,
  type LiveKeyListing,
  compareSnapshot,
  lastSnapshotRevision,
} from '../../core/data/compare/compare-snapshot.ts';
import { openDatabase } from '../../core/data/database/open-database.ts';
import { summarizeDatabase } from '../../core/data/database/summary.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { openFile } from '../../core/base/files/source.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import { readKeyStream } from '../../core/base/protocol/key-records.ts';
import { keyListingSource } from '../../core/base/protocol/messages.ts';
import { keysSourceHeader } from '../../core/base/protocol/paths.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { readKeysUsingIndex } from '../keys/indexed-keys.ts';
import { readOwnManifest, type SnapshotFile } from '../snapshot-files/own-manifest.ts';

export interface CompareOptions extends Omit<SnapshotFile, 'file'> {
  /** A session with the agent of the member to compare with. */
  readonly session: AgentSession;
  readonly snapshotFile: string;
  /** A display name, if the file is a temporary one. */
  readonly title?: string | undefined;
  readonly signal: AbortSignal;
  /** The UID of the running cluster's kube-system namespace, if known. */
  readonly clusterUid?: string | undefined;
  readonly etcdPrefix?: string | undefined;
  /** Selects the differences to report. It is called for every key. */
  readonly includes?: ((key: string) => boolean) | undefined;
  /** The cache for indexes of large snapshots (read-flags.ts). Without it, no index is used. */
  readonly indexDirectory?: string | undefined;
  /** Progress of reading the snapshot. */
  readonly onProgress?: ((doneBytes: number, totalBytes: number) => void) | undefined;
  /** Called when the snapshot has been read and the running etcd is queried. */
  readonly onLive?: (() => void) | undefined;
}

/**
 * Compares a snapshot with the running etcd. Read-only, needs no quorum, and uses a few MiB for any number of keys.
 * @returns a document with `live: null` and the reason if etcd is unreadable, which is often why someone restores.
 * @throws {Failure} for a bad snapshot or manifest; the signal's reason.
 */
export async function compareSnapshotWithLiveEtcd(options: CompareOptions): Promise<DataLossDocument> {
  const { session, snapshotFile, title: file = snapshotFile, signal } = options;
  const manifest = await readOwnManifest({ ...options, file: snapshotFile });
  await using source = await openFile(snapshotFile);
  const database = await openDatabase(source);
  const { onProgress, indexDirectory, onLive } = options;
  const document = await compareSnapshot({
    ...options,
    file,
    manifest,
    node: session.node,
    revision: lastSnapshotRevision(await summarizeDatabase(database)),
    keys: () => readKeysUsingIndex({ database, prefixes: [''], signal, onProgress, indexDirectory }),
    openLive: () => {
      onLive?.();
      return fetchLiveKeyListing(session, signal);
    },
  });
  await source.assertUnchanged();
  return document;
}

/** Asks an agent for the keys of its running etcd. */
export async function fetchLiveKeyListing(session: AgentSession, signal: AbortSignal): Promise<LiveKeyListing> {
  const decodeContext = { what: 'the list of keys', node: session.node };
  const { headers, bytes } = await session.stream(agentApi.keys.request(), signal);
  return {
    source: decodeJson(keyListingSource, String(headers[keysSourceHeader]), decodeContext),
    keys: readKeyStream(bytes, decodeContext),
  };
}
