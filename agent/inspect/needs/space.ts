/** Measures how much space a need takes on this node, and on which file system. */
import { inLines } from '../../../core/advice.ts';
import { Failure, catchFailure } from '../../../core/failure.ts';
import { measureLiveDataSize } from '../../../core/keyspace/usage.ts';
import type { RequirementOfKind } from '../../../core/operation/needs.ts';
import { defragSpaceRequirement, type DiskSpaceRequirement } from '../../../core/operation/unmet-space.ts';
import { describeLeftover, leftoverRemovalCommand } from '../../../core/protocol/defrag-leftovers.ts';
import { PinnedDatabaseReader } from '../../etcd/held-database.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { findDefragLeftovers } from '../../host/defrag-leftovers.ts';
import { readFilesystemStats } from '../../host/fs/disk.ts';
import { pathSizeBytes } from '../../host/fs/durable.ts';
import type { NodePreflightContext } from './node.ts';

const answerWithinMs = 2_000;
/** The pages that one batch of a compaction rewrites. */
const compactionBytes = 2 * 1024 ** 2;

export async function folderSpaceRequirement(
  { folder, bytes, copyOf }: RequirementOfKind<'space'>,
  on: NodePreflightContext,
): Promise<DiskSpaceRequirement> {
  const { root, stateDirectory } = on;
  const copyBytes = copyOf === undefined ? 0 : await pathSizeBytes(await root.here(copyOf));
  const disk = await readFilesystemStats(folder === undefined ? stateDirectory : await root.here(folder));
  return { folder, bytes: bytes + copyBytes, disk };
}

export async function defragSpaceRequirements(
  { members, compactsFirst }: RequirementOfKind<'space-to-defragment'>,
  on: NodePreflightContext,
): Promise<DiskSpaceRequirement[]> {
  const found = await catchFailure(on.etcd.find());
  if (found instanceof Failure || !members.includes(found.etcd.name)) return [];
  const { dataDir } = found.etcd;
  const disk = await databaseDisk(dataDir, on);
  const { dbSize, dbSizeInUse } = await localMemberStatus(on);
  // etcd 3.3 doesn't report the size in use.
  const asItIs = defragSpaceRequirement(dbSizeInUse || dbSize);
  // Reading the whole database takes a while, so do it only if the answer depends on it.
  const { bytes, explain } =
    compactsFirst && asItIs.bytes > disk.freeBytes ? defragSpaceRequirement(await liveBytes(on)) : asItIs;
  const leftovers = await findDefragLeftovers(dataDir, on.root);
  const why = [explain?.why, ...leftovers.map(describeLeftover)].join('\n');
  const next = inLines(leftovers.map((each) => leftoverRemovalCommand(each, on.node)));
  return [{ folder: dataDir, bytes, disk, explain: { why, next } }];
}

/** The space that a compaction needs on this node. A member that is down does not compact now, so it needs none. */
export async function compactionSpaceRequirements(on: NodePreflightContext): Promise<DiskSpaceRequirement[]> {
  const status = await localMemberStatus(on).catch(() => undefined);
  const bytes = status === undefined ? 0 : compactionBytes - (status.dbSize - status.dbSizeInUse);
  if (bytes <= 0) return [];
  const { dataDir } = (await on.etcd.find()).etcd;
  const explain = { why: 'etcd writes new pages before it frees the old ones, and exits if the disk fills up' };
  return [{ folder: dataDir, bytes, disk: await databaseDisk(dataDir, on), explain }];
}

export async function localMemberStatus({ etcd }: NodePreflightContext) {
  using client = new MemberClient(await etcd.endpoint());
  return await client.status(answerWithinMs);
}

/** The disk that holds the database. `member` or `snap` may be a link to another disk. */
async function databaseDisk(dataDir: string, { root }: NodePreflightContext) {
  return await readFilesystemStats(await root.here(`${dataDir}/member/snap`));
}

/** Returns 0 if the file can't be read. The check right before the step will then get the exact figure. */
async function liveBytes({ etcd, signal }: NodePreflightContext): Promise<number> {
  await using held = await PinnedDatabaseReader.of(await etcd.endpoint(), signal);
  return held === undefined ? 0 : await measureLiveDataSize(held.source(), signal);
}
