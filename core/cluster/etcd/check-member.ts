import { EventEmitter, once } from 'node:events';
import { checkPages, type PageCheckResult, type PageCheckListener } from '../../data/database/check-pages.ts';
import { memberDamagedFailure } from '../../data/database/member-damaged.ts';
import { StateDigest } from '../../data/database/state-digest.ts';
import type { KeySpaceHash, MemberDigest } from '../../base/protocol/inspection.ts';
import { asFailure, Failure, messageOf } from '../../base/errors/failure.ts';
import { openFile, type RandomAccessSource } from '../../base/files/source.ts';
import { BufferRing } from '../../base/protocol/block-buffers.ts';
import { DatabaseCopy } from './database-copy.ts';
import { describeSnapshotSource } from './describe-source.ts';
import { openLiveDatabase } from './live-database.ts';
import { MemberClient, type MemberEndpoint } from './member-client.ts';
import { memberNotRespondingFailure } from './silent-member.ts';
import { brokenStreamFailure, streamSnapshot } from './snapshot-stream.ts';

const pieceBytes = 128 * 1024;
const statusTimeoutMs = 2_000;

/**
 * Checks every page of this node's member without saving anything. The result also goes to `endpoint.onChecked`.
 * @returns undefined if a temporary copy is needed and doesn't fit.
 * @throws {Failure} if etcd does not answer.
 */
export async function checkMemberDatabase(
  endpoint: MemberEndpoint,
  node: string,
  signal: AbortSignal,
  listener?: PageCheckListener,
): Promise<PageCheckResult | undefined> {
  const { dbSizeBytes } = await describeSnapshotSource(endpoint, node);
  await using liveDatabase = await openLiveDatabase(endpoint, dbSizeBytes, signal);
  if (liveDatabase !== undefined) {
    return await checkAndReportDatabasePages(endpoint, liveDatabase.source(), signal, listener);
  }
  for (const stream = streamAndVerifySnapshot(endpoint, dbSizeBytes, signal, listener); ;) {
    const { done, value } = await stream.next();
    if (done === true) return value;
  }
}

/**
 * Checks a member's pages, and computes the digest of its keys along the way. etcd only holds a read transaction, which
 * it opens after committing the writes that it has applied.
 * @param options.revision by default, the member's current one.
 * @throws {Failure} `member-damaged`, `etcd-silent`, `snapshot-interrupted`.
 */
export async function digestMember(
  endpoint: MemberEndpoint,
  options: { readonly node: string; readonly revision?: number },
  signal: AbortSignal,
): Promise<MemberDigest> {
  const { node } = options;
  using client = new MemberClient(endpoint);
  const { header } = await client.status(statusTimeoutMs).catch((error: unknown) => {
    throw memberNotRespondingFailure(error, node);
  });
  const revision = options.revision ?? header.revision;
  const digest = new StateDigest(revision);
  const verdict = await checkMemberDatabase(endpoint, node, signal, digest);
  if (verdict === undefined) {
    throw new Failure({
      reason: 'summary-not-in-stream',
      what: "cannot read the member's database file, and there is no room for a temporary copy",
      node,
      next: 'free some space on the node',
    });
  }
  if ('damage' in verdict) throw memberDamagedFailure(node, verdict.damage);
  return { memberId: header.memberId, etcdClusterId: header.clusterId, revision, digest: digest.value };
}

/**
 * Has a member hash its keys and values up to a revision. The member applies no writes meanwhile, so use this only when
 * a person asks. Checks the pages first, because hashing reads every page and etcd crashes on a damaged one.
 * @throws {Failure} `member-damaged`, `etcd-silent`.
 */
export async function hashMember(
  endpoint: MemberEndpoint,
  { node, revision, timeoutMs }: { readonly node: string; readonly revision: number; readonly timeoutMs: number },
  signal: AbortSignal,
): Promise<KeySpaceHash> {
  // Ignore errors here: if etcd doesn't respond, the `hashKv` call below reports that.
  const verdict = await checkMemberDatabase(endpoint, node, signal).catch(() => undefined);
  signal.throwIfAborted();
  if (verdict !== undefined && 'damage' in verdict) throw memberDamagedFailure(node, verdict.damage);
  using client = new MemberClient(endpoint);
  const { header, hash, compactRevision } = await client.hashKv(revision, timeoutMs).catch((error: unknown) => {
    throw memberNotRespondingFailure(error, node);
  });
  return { memberId: header.memberId, etcdClusterId: header.clusterId, revision, hash, compactRevision };
}

/**
 * Checks a member's database, and passes the result to `endpoint.onChecked`. @throws {Failure} `snapshot-interrupted`.
 */
export async function checkAndReportDatabasePages(
  endpoint: MemberEndpoint,
  database: RandomAccessSource,
  signal: AbortSignal,
  listener?: PageCheckListener,
): Promise<PageCheckResult> {
  const verdict = await checkPages(database, signal, listener).catch((error: unknown) =>
    readErrorAsDamage(error, signal),
  );
  // Make sure the transaction is still open before trusting the result. Once it ends, etcd reuses its pages, which
  // would look like damage.
  await database.assertUnchanged().catch((error: unknown) => {
    throw brokenStreamFailure(error, signal);
  });
  await endpoint.onChecked?.('damage' in verdict ? verdict.damage : undefined);
  return verdict;
}

/**
 * Streams a snapshot through a temporary copy, and checks the copy at the end. The copy is written as fast as etcd
 * sends, so a slow consumer doesn't keep etcd's transaction open. Used if the agent cannot read the member's database
 * file.
 * @returns undefined if there isn't enough disk space for the copy.
 */
export async function* streamAndVerifySnapshot(
  endpoint: MemberEndpoint,
  sizeBytes: number,
  signal: AbortSignal,
  listener?: PageCheckListener,
): AsyncGenerator<Buffer, PageCheckResult | undefined, undefined> {
  const controller = new AbortController();
  const combinedSignal = AbortSignal.any([signal, controller.signal]);
  await using copy = await DatabaseCopy.open(endpoint, sizeBytes, (failure) => controller.abort(failure));
  if (copy === undefined) {
    yield* streamSnapshot(endpoint, signal);
    return undefined;
  }
  const download = Object.assign(new EventEmitter(), { isComplete: false });
  const downloadTask = (async () => {
    for await (const piece of streamSnapshot(endpoint, combinedSignal)) {
      await copy.append(piece);
      download.emit('progress');
    }
    download.isComplete = true;
    download.emit('progress');
  })().catch((error: unknown) => {
    const what = 'cannot write a temporary copy of the database to check it for damage';
    controller.abort(error instanceof Failure ? error : asFailure(error, { reason: 'summary-not-in-stream', what }));
  });
  try {
    const buffers = new BufferRing(2, pieceBytes);
    for (let offset = 0; offset < copy.sizeBytes || !download.isComplete;) {
      combinedSignal.throwIfAborted();
      if (offset === copy.sizeBytes) {
        await once(download, 'progress', { signal: combinedSignal });
        continue;
      }
      const { buffer, bytesRead } = await copy.file.read(
        buffers.next(),
        0,
        Math.min(pieceBytes, copy.sizeBytes - offset),
        offset,
      );
      offset += bytesRead;
      copy.touch();
      yield buffer.subarray(0, bytesRead);
    }
    combinedSignal.throwIfAborted();
    await using source = await openFile(copy.path);
    return await checkAndReportDatabasePages(endpoint, source, combinedSignal, listener);
  } catch (error) {
    combinedSignal.throwIfAborted();
    throw error;
  } finally {
    controller.abort();
    await downloadTask;
  }
}

/** Reports read errors, such as a bad sector or a truncated file, as database damage. Rethrows other errors. */
function readErrorAsDamage(error: unknown, signal: AbortSignal): PageCheckResult {
  const isFileError = error instanceof RangeError || (error instanceof Error && 'syscall' in error);
  if (isFileError && !signal.aborted) return { damage: `its file cannot be read: ${messageOf(error)}` };
  throw error instanceof Failure ? error : brokenStreamFailure(error, signal);
}
