/**
 * Tells a node to fetch a stored backup. The private key stays on this machine: the node gets only the per-file keys of
 * that backup.
 */
import { hash } from 'node:crypto';
import type { SnapshotExamination } from '../../core/backups/examine.ts';
import type { BackupFileWithKey, FetchRequest } from '../../core/backups/fetch-messages.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import type { BodyOf } from '../../core/api/routes/endpoint.ts';
import { fetchApi } from '../../core/api/routes/fetch.ts';
import { Failure, isOneOf } from '../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/base/protocol/json-lines.ts';
import { resolveAgeFileKey } from '../../core/backups/seal/unseal.ts';
import { buildMergedManifest } from '../../core/data/snapshot/increment/chain.ts';
import type { SnapshotManifest, NamedBackup } from '../../core/data/snapshot/manifest.ts';
import type { DecodeOptions } from '../../core/backups/unpack/join-links.ts';
import { UnreadableChainFileFailure, chainReadFailure } from '../../core/backups/unpack/unreadable-link.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { type ClusterNodeInfo, type ClusterConnection, openSession } from '../connect/agent/connection.ts';
import type { Progress } from '../report/progress.ts';
import type { TrustedBackup } from '../snapshot-source/local-snapshot.ts';

/** A backup that a node has fetched and checked. The node deletes it on disposal, or when the connection breaks. */
export interface BackupOnNode extends Disposable {
  readonly node: ClusterNodeInfo;
  readonly session: AgentSession;
  /** The ID by which later requests refer to the fetched backup. */
  readonly fetchedId: string;
  readonly facts: SnapshotExamination;
  readonly isWorthCompacting: boolean;
}

/**
 * The first request has a short timeout, so that we quickly fall back to a transfer through this machine if the node
 * can't reach the store.
 */
const firstHeaderTimeoutMs = 10_000;
const headersTimeoutMs = 60_000;
const maxHeadersPerRequest = 200;

/**
 * Decrypts each file's key from its encryption header, which must match the checksum in the file's manifest. The caller
 * checks the manifests' signatures.
 * @throws {Failure} `seal-header-unknown`; `seal-header-differs`; an `UnreadableChainFileFailure` if no identity fits;
 * the node's error.
 */
export async function decryptBackupFileKeys(
  chainFiles: readonly NamedBackup[],
  options: DecodeOptions & { readonly session: Pick<AgentSession, 'ask'>; readonly store: StoreReference },
): Promise<FetchRequest['links']> {
  const { session, store, identities, signal } = options;
  const legacyBackup = chainFiles.find(
    ({ manifest }) => isEncrypted(manifest) && manifest.stored?.headerSha256 === undefined,
  );
  if (legacyBackup !== undefined) {
    throw new Failure({
      reason: 'seal-header-unknown',
      what: `${legacyBackup.name} was saved by an older version, so its manifest lacks the checksum needed to decrypt it safely on a node`,
    });
  }
  const filesWithKeys: BackupFileWithKey[] = [];
  while (filesWithKeys.length < chainFiles.length) {
    const [batchSize, timeoutMs] =
      filesWithKeys.length === 0 ? [1, firstHeaderTimeoutMs] : [maxHeadersPerRequest, headersTimeoutMs];
    const batch = chainFiles.slice(filesWithKeys.length, filesWithKeys.length + batchSize);
    const request = fetchApi.ageHeaders.request({ body: { store, names: batch.map(({ name }) => name) } });
    const { headers } = await session.ask(request, { timeoutMs, signal });
    for (const [index, { name, manifest }] of batch.entries()) {
      const { sizeBytes, sha256 } = manifest;
      const header = isEncrypted(manifest)
        ? verifyEncryptionHeader({ name, manifest }, headers[index] ?? '')
        : undefined;
      try {
        const key = header ? await resolveAgeFileKey(header, identities) : undefined;
        filesWithKeys.push({
          name,
          manifest: { sizeBytes, sha256 },
          fileKey: key && Buffer.from(key).toString('base64'),
        });
      } catch (error) {
        throw chainReadFailure(name, error);
      }
    }
  }
  const [first, ...rest] = filesWithKeys;
  if (first === undefined) throw new Error('a backup has at least one file');
  return [first, ...rest];
}

function isEncrypted({ stored }: SnapshotManifest): boolean {
  return (stored?.encryptTo ?? []).length > 0;
}

/**
 * Checks the header that the node sent against the manifest. A mismatch may be the fault of the node or of the stored
 * file; downloading the file to this machine shows which.
 */
function verifyEncryptionHeader({ name, manifest }: NamedBackup, base64: string): Buffer {
  const header = Buffer.from(base64, 'base64');
  if (hash('sha256', header) === manifest.stored?.headerSha256) return header;
  throw new Failure({
    reason: 'seal-header-differs',
    what: `the encryption header that the node sent for ${name} doesn't match the manifest, so the node was given no key`,
  });
}

/** Whether fetching the backup to this machine would fail in the same way. */
export function isUnusableBackupFailure(failure: Failure): boolean {
  return (
    failure instanceof UnreadableChainFileFailure ||
    isOneOf(failure.reason, 'snapshot-not-sound', 'seal-identity-needed')
  );
}

/** A long request to one node's agent, whose progress is shown. */
export interface NodeCall {
  readonly connection: ClusterConnection;
  readonly node: ClusterNodeInfo;
  readonly progress: Progress;
  readonly signal: AbortSignal;
}

/**
 * Tells a node to fetch and verify a backup.
 * @throws {Failure} use `isUnusableBackupFailure` to tell whether the backup itself is at fault. Any other failure only
 * means that this node can't fetch the backup.
 */
export async function downloadBackupToNode(
  backup: TrustedBackup & { readonly manifest: SnapshotManifest; readonly reference: StoreReference },
  options: NodeCall & Pick<FetchRequest, 'moreCopies' | 'mayCompact'>,
): Promise<BackupOnNode> {
  const { name, manifest, reference: store, identities, cut } = backup;
  const { connection, node, moreCopies, mayCompact, progress } = options;
  using cleanup = new DisposableStack();
  const session = cleanup.use(await openSession(connection, node, options.signal));
  const releaseController = cleanup.adopt(new AbortController(), (controller) => controller.abort());
  const signal = AbortSignal.any([options.signal, releaseController.signal]);
  const filesWithKeys = await decryptBackupFileKeys(backup.links ?? [{ name, manifest }], {
    session,
    store,
    identities,
    signal,
  });
  const progressTexts = {
    fetch: `fetching ${name} from ${backup.store.url} on ${node.name}`,
    join: `applying the increments to ${filesWithKeys[0].name}`,
    verify: `verifying ${name}`,
  };
  let currentStage: keyof typeof progressTexts = 'fetch';
  progress.state(progressTexts[currentStage]);
  const body: BodyOf<typeof fetchApi.fetch> = { store, links: filesWithKeys, manifest, cut, moreCopies, mayCompact };
  const { bytes } = await session.stream(fetchApi.fetch.request({ body }), signal);
  const events = parseJsonLines(bytes, fetchApi.fetch.lines, { what: "the agent's reply", node: node.name });
  // Iterate manually: leaving a for-await loop would end the request, and the node would delete the backup.
  for (;;) {
    const { value: event } = await events.next();
    if (event === undefined) throw truncatedResponseFailure(`fetching ${name}`, node.name);
    if (event.event === 'failed') {
      const failure = failureFromRecord(event.failure, node.name);
      throw event.file === undefined ? failure : new UnreadableChainFileFailure(event.file, failure);
    }
    if (event.event === 'ready') {
      // An agent that doesn't know the field would ignore it, and restore the writes that the user wants to lose.
      if (cut !== undefined && event.facts.revision !== cut.revision) {
        const what = `the agent has joined the chain up to revision ${event.facts.revision} instead of ${cut.revision}`;
        throw new Failure({ reason: 'snapshot-behind', what, node: node.name });
      }
      await backup.onOpened();
      const facts = {
        ...event.facts,
        file: backup.moment?.snapshot ?? event.facts.file,
        manifest: filesWithKeys.length > 1 ? buildMergedManifest(manifest, event.facts, cut) : manifest,
      };
      const resources = cleanup.move();
      const { id: fetchedId, isWorthCompacting } = event;
      return { node, session, fetchedId, facts, isWorthCompacting, [Symbol.dispose]: () => resources.dispose() };
    }
    if (event.part !== currentStage) progress.state(progressTexts[event.part]);
    ({ part: currentStage } = event);
    progress.bytes(event.doneBytes, event.totalBytes);
  }
}
