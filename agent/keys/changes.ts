import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { openDatabase } from '../../core/database/open-database.ts';
import { summarizeDatabase } from '../../core/database/summary.ts';
import { Failure } from '../../core/failure.ts';
import { nonClosingSource, openFile, type RandomAccessSource } from '../../core/files/source.ts';
import type { AtRestEncryptionKeys } from '../../core/keyspace/decrypt.ts';
import { readChangesFromWal, type AppliedState } from '../../core/salvage/log-changes.ts';
import type { ChangesQuery, HistoryItem } from '../../core/snapshot/history/changes.ts';
import { openDatabaseChanges } from '../../core/snapshot/history/database-changes.ts';
import { selectChanges } from '../../core/snapshot/history/select.ts';
import { sortedSegments } from '../../core/wal/segments.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import { describeSnapshotSource } from '../etcd/describe-source.ts';
import { openLiveDatabase, type LiveDatabase } from '../etcd/live-database.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';

interface Asking extends HostNode {
  readonly etcd: LocalEtcdAccessor;
  /** Absent if values are returned as stored, without decryption. */
  readonly keys: AtRestEncryptionKeys | undefined;
  readonly signal: AbortSignal;
}

/** The lines of the reply to a `ChangesQuery`. @throws {Failure} `etcd-silent`, `database-out-of-reach`. */
export async function* streamKeyChanges(query: ChangesQuery, asking: Asking): AsyncGenerator<object, void, undefined> {
  for await (const found of query.source === 'log' ? inLog(query, asking) : inDatabase(query, asking)) {
    asking.signal.throwIfAborted();
    if ('change' in found && found.value !== undefined) {
      const plain = asking.keys?.decrypt(Buffer.from(found.change.key, 'latin1'), found.value);
      yield { change: found.change, value: (plain ?? found.value).toString('base64') };
    } else yield found;
  }
}

async function* inDatabase(query: ChangesQuery, asking: Asking): AsyncGenerator<HistoryItem, void, undefined> {
  await using live = await hold(asking);
  const source = live.source();
  for await (const found of selectChanges(await openDatabaseChanges(await openDatabase(source)), query)) {
    // The final `span` line marks the reply as complete.
    if ('span' in found) await source.assertUnchanged();
    yield found;
  }
}

async function* inLog(query: ChangesQuery, asking: Asking): AsyncGenerator<HistoryItem, void, undefined> {
  const applied = await appliedBy(asking);
  const { wal } = await resolveMemberPaths((await asking.etcd.find()).etcd, asking.root);
  // Open all segments first, because etcd may delete the oldest at any time.
  await using opened = new AsyncDisposableStack();
  const segments = new Map<string, RandomAccessSource>();
  for (const { file } of sortedSegments(await readdir(wal)))
    segments.set(file, opened.use(await openFile(join(wal, file))));
  const open = async (file: string) =>
    nonClosingSource(segments.get(file) ?? opened.use(await openFile(join(wal, file))));
  const folder = { name: wal, files: [...segments.keys()], open };
  using changes = await readChangesFromWal(folder, { ...applied, knownAfter: query.knownAfter }, asking.signal);
  yield* selectChanges(changes, query);
}

/** Reads the database's last applied log index and its state at that index. */
async function appliedBy(asking: Asking): Promise<AppliedState> {
  await using live = await hold(asking);
  const source = live.source();
  const summary = await summarizeDatabase(await openDatabase(source));
  const { consistentIndex = 0, revision, compactedRevision = 0, alarms, authEnabled } = summary;
  await source.assertUnchanged();
  return { index: consistentIndex, revision: Math.max(revision, compactedRevision), alarms, authEnabled };
}

async function hold({ etcd, node, signal }: Asking): Promise<LiveDatabase> {
  const own = await etcd.endpoint();
  // This also makes the member apply all acknowledged writes.
  const { dbSizeBytes } = await describeSnapshotSource(own, node);
  const live = await openLiveDatabase(own, dbSizeBytes, signal);
  if (live !== undefined) return live;
  throw new Failure({
    reason: 'database-out-of-reach',
    what: "cannot read the history in the member's database file",
    node,
    why: 'the agent cannot find the file that etcd has open',
    next: 'name another member: --node NODE',
  });
}
