import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { inLines } from '../../../core/advice.ts';
import { readSummary } from '../../../core/database/summary.ts';
import { Failure, messageOf, advise, refusalFailure, catchFailure } from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import { openFile } from '../../../core/files/source.ts';
import { measureLiveDataSize } from '../../../core/keyspace/usage.ts';
import type {
  NodeRequirement,
  PreflightReply,
  PreflightRequest,
  PlannedEtcdConfig,
  RequirementOfKind,
} from '../../../core/operation/needs.ts';
import {
  insufficientSpaceFailures,
  type DiskSpaceRequirement,
  defragSpaceRequirement,
} from '../../../core/operation/unmet-space.ts';
import { describeLeftover, leftoverRemovalCommand } from '../../../core/protocol/defrag-leftovers.ts';
import { failureToRecord } from '../../../core/protocol/failure-record.ts';
import { PinnedDatabaseReader } from '../../etcd/held-database.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import { findDefragLeftovers } from '../../host/defrag-leftovers.ts';
import { readFilesystemStats } from '../../host/fs/disk.ts';
import { isFolder, pathSizeBytes } from '../../host/fs/durable.ts';
import { findFullDisks } from '../../host/fs/full-disks.ts';
import { checkListeners } from './listeners.ts';
import { checkMemory } from './memory.ts';
import { readPlannedEtcdStartConfig, type PlannedEtcdStartConfig } from './next-start.ts';
import type { NodePreflightContext } from './node.ts';
import { checkFileReplaceable, checkWritable } from './writable.ts';

/** An unmet need, a warning, or space that has yet to be added up. */
type Finding = Failure | string | DiskSpaceRequirement;

/**
 * Checks whether this node meets the needs, and changes nothing. A check that can't be completed only gives a warning,
 * since an unknown result is no reason to refuse.
 */
export async function checkNodeRequirements(
  { purpose, needs }: PreflightRequest,
  on: NodePreflightContext,
): Promise<PreflightReply> {
  const { node } = on;
  const starts = new Map<string, Promise<PlannedEtcdStartConfig>>();
  const startOf = (etcd: PlannedEtcdConfig) => {
    const key = JSON.stringify(etcd);
    const start = starts.get(key) ?? readPlannedEtcdStartConfig(etcd, on);
    starts.set(key, start);
    return start;
  };
  const findings: Finding[] = [];
  for (const need of needs)
    try {
      if (need === undefined) findings.push('its agent is too old for one of the checks');
      else findings.push(...(await check(need, on, startOf)));
    } catch (thrown) {
      findings.push(`could not check ${need?.need.replaceAll('-', ' ') ?? ''}: ${messageOf(thrown)}`);
    }
  const uses = findings.flatMap((each) => (typeof each === 'string' || each instanceof Failure ? [] : [each]));
  const tooSmall = insufficientSpaceFailures(uses, { node, purpose });
  // If a disk is too small for the data, don't also report it as too full to start etcd.
  const others = findings
    .filter((each) => each instanceof Failure)
    .filter(({ reason }) => reason !== 'no-room' || tooSmall.length === 0);
  const unmet = new Map([...tooSmall, ...others].map((failure) => [failure.message, failure]));
  return {
    unmet: [...unmet.values()].map((failure) => failureToRecord(failure, node)),
    warnings: [...new Set(findings.filter((each) => typeof each === 'string'))],
  };
}

async function check(
  need: NodeRequirement,
  on: NodePreflightContext,
  startOf: (etcd: PlannedEtcdConfig) => Promise<PlannedEtcdStartConfig>,
): Promise<readonly Finding[]> {
  switch (need.need) {
    case 'space':
      return [await folderSpaceRequirement(need, on)];
    case 'space-to-defragment':
      return await defragSpaceRequirements(need, on);
    case 'space-to-compact':
      return await compactionSpaceRequirements(on);
    case 'space-to-start':
      return await findFullDisks((await startOf(need.etcd)).etcd, on);
    case 'writable':
      return await checkWritable(need.folder, on);
    case 'replaceable':
      return await checkFileReplaceable(need.file, on);
    case 'memory':
      return await checkMemory(on);
    case 'listeners':
      return await checkListeners(await startOf(need.etcd), on);
    case 'ownership':
      return await checkOwnership(need.data, await startOf(need.etcd), on);
    case 'quota':
      return await checkQuota(need.database, await startOf(need.etcd), on);
  }
}

type On = Pick<NodePreflightContext, 'root' | 'node'>;

/**
 * Checks that a non-root etcd could write to its new data. New data gets the old data's owner (copy-ownership.ts), and
 * a missing directory gets its parent's owner.
 */
async function checkOwnership(
  data: RequirementOfKind<'ownership'>['data'],
  { etcd: { dataDir, walDir }, uid }: Pick<PlannedEtcdStartConfig, 'etcd' | 'uid'>,
  on: On,
): Promise<Failure[]> {
  if (uid === undefined || uid === 0) return [];
  const checked = [
    { directory: dataDir, from: data === 'empty' ? dataDir : posix.join(dataDir, 'member') },
    ...(walDir === undefined ? [] : [{ directory: walDir, from: walDir }]),
  ];
  const found: Failure[] = [];
  for (const { directory, from } of checked) {
    const folder = await nearestFolder(from, on);
    const { uid: owner, mode } = await stat(await on.root.here(folder));
    // We don't know etcd's groups, so accept any group write permission. An ACL also shows up in the group bits.
    if (owner === uid || (mode & 0o022) !== 0) continue;
    found.push(
      refusalFailure({
        reason: 'wrong-owner',
        what: `etcd would be unable to write to ${directory}`,
        node: on.node,
        why: `it runs as user ${uid}, but ${folder} belongs to user ${owner}`,
        next: advise`on ${on.node}: $ mkdir -p -m 700 ${directory} && chown -R ${String(uid)} ${directory}`,
      }),
    );
  }
  return found;
}

async function nearestFolder(path: string, on: On): Promise<string> {
  return path === '/' || (await isFolder(await on.root.here(path))) ? path : nearestFolder(posix.dirname(path), on);
}

const answerWithinMs = 2_000;

type Database = RequirementOfKind<'quota'>['database'];

/**
 * Checks that the database fits in etcd's quota. A member that exceeds it raises NOSPACE at the first write, which
 * blocks writes in the whole cluster.
 */
async function checkQuota(
  database: Database,
  { etcd }: PlannedEtcdStartConfig,
  on: NodePreflightContext,
): Promise<Failure[]> {
  const { quotaBytes, dataDir, configFile, environmentFile, source } = etcd;
  const sizeBytes = await sizeOfDatabase(database, dataDir, on).catch(() => undefined);
  if (sizeBytes === undefined || sizeBytes < quotaBytes) return [];
  const enoughBytes = 2 ** Math.ceil(Math.log2(1.25 * sizeBytes));
  return [
    refusalFailure({
      reason: 'quota-too-small',
      what: "the database is larger than this member's quota, so the cluster would refuse all writes",
      node: on.node,
      why: `the database is ${formatSize(sizeBytes)}, and the quota is ${formatSize(quotaBytes)}`,
      next: `on ${on.node}: set quota-backend-bytes to ${enoughBytes} in ${configFile ?? environmentFile ?? source}`,
    }),
  ];
}

async function sizeOfDatabase(
  database: Database,
  dataDir: string,
  on: NodePreflightContext,
): Promise<number | undefined> {
  if (database === 'own')
    return (await localMemberStatus(on).catch(() => undefined))?.dbSize ?? (await onDisk(dataDir, on));
  if ('bytes' in database) return database.bytes;
  using client = createPeerMemberClient(database.url, await on.etcd.endpoint());
  const { dbSize, errors } = await client.status(answerWithinMs);
  // If NOSPACE is already raised, this makes nothing worse, and the member may have to rejoin before `defrag` can run.
  return errors.some((error) => error.includes('NOSPACE')) ? undefined : dbSize;
}

/** The database's size, which is smaller than its file because etcd preallocates space. */
async function onDisk(dataDir: string, { root }: NodePreflightContext): Promise<number> {
  await using source = await openFile(await root.here(`${dataDir}/member/snap/db`));
  return (await readSummary(source)).databaseBytes;
}

// Measures how much space a need takes on this node, and on which file system.

const statusWithinMs = 2_000;
/** The pages that one batch of a compaction rewrites. */
const compactionBytes = 2 * 1024 ** 2;

async function folderSpaceRequirement(
  { folder, bytes, copyOf }: RequirementOfKind<'space'>,
  on: NodePreflightContext,
): Promise<DiskSpaceRequirement> {
  const { root, stateDirectory } = on;
  const copyBytes = copyOf === undefined ? 0 : await pathSizeBytes(await root.here(copyOf));
  const disk = await readFilesystemStats(folder === undefined ? stateDirectory : await root.here(folder));
  return { folder, bytes: bytes + copyBytes, disk };
}

async function defragSpaceRequirements(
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
async function compactionSpaceRequirements(on: NodePreflightContext): Promise<DiskSpaceRequirement[]> {
  const status = await localMemberStatus(on).catch(() => undefined);
  const bytes = status === undefined ? 0 : compactionBytes - (status.dbSize - status.dbSizeInUse);
  if (bytes <= 0) return [];
  const { dataDir } = (await on.etcd.find()).etcd;
  const explain = { why: 'etcd writes new pages before it frees the old ones, and exits if the disk fills up' };
  return [{ folder: dataDir, bytes, disk: await databaseDisk(dataDir, on), explain }];
}

async function localMemberStatus({ etcd }: NodePreflightContext) {
  using client = new MemberClient(await etcd.endpoint());
  return await client.status(statusWithinMs);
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
