import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { inLines } from '../../../core/base/errors/advice.ts';
import { readFileSummary } from '../../../core/data/database/summary.ts';
import { Failure, messageOf, advise, refusalFailure, catchFailure } from '../../../core/base/errors/failure.ts';
import { isFolderAt } from '../../../core/base/files/file-kind.ts';
import { formatSize } from '../../../core/base/files/format-size.ts';
import { measureLiveDataSize } from '../../../core/data/keyspace/usage.ts';
import type {
  NodeRequirement,
  PreflightReply,
  PreflightRequest,
  PlannedEtcdConfig,
  RequirementOfKind,
} from '../../../core/cluster/operation/needs.ts';
import {
  insufficientSpaceFailures,
  type DiskSpaceRequirement,
  defragSpaceRequirement,
} from '../../../core/cluster/operation/unmet-space.ts';
import { describeLeftover, leftoverRemovalCommand } from '../../../core/base/protocol/defrag-leftovers.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { PinnedDatabaseReader } from '../../../core/cluster/etcd/pinned-database.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { environmentVariableOf } from '../../config-files/edit-manifest.ts';
import { createMemberReach, rehearseConnections } from '../../etcd/reach-member.ts';
import { findDefragLeftovers } from '../../host/defrag-leftovers.ts';
import { readFilesystemStats } from '../../host/fs/disk.ts';
import { pathSizeBytes } from '../../host/fs/paths.ts';
import { findFullDisks } from '../../host/fs/full-disks.ts';
import { checkJoinable } from './joinable.ts';
import { checkListeners } from './listeners.ts';
import { checkMemory } from './memory.ts';
import { readPlannedEtcdStartConfig, type PlannedEtcdStartConfig } from './next-start.ts';
import type { NodePreflightContext } from './node.ts';
import { checkKeysReadable } from './readable-keys.ts';
import { checkFileReplaceable, checkWritable } from './writable.ts';

/**
 * The result of a check: an unmet requirement, a warning, or a disk space requirement that is later summed with the
 * others.
 */
type Finding = Failure | string | DiskSpaceRequirement;

/**
 * Checks whether this node meets an operation's requirements, without changing anything. A check that can't be
 * completed only produces a warning, since an unknown result is no reason to refuse the operation.
 */
export async function checkNodeRequirements(
  { purpose, needs }: PreflightRequest,
  context: NodePreflightContext,
): Promise<PreflightReply> {
  const { node } = context;
  const startConfigs = new Map<string, Promise<PlannedEtcdStartConfig>>();
  const startConfigOf = (etcd: PlannedEtcdConfig) => {
    const key = JSON.stringify(etcd);
    const startConfig = startConfigs.get(key) ?? readPlannedEtcdStartConfig(etcd, context);
    startConfigs.set(key, startConfig);
    return startConfig;
  };
  const findings: Finding[] = [];
  for (const requirement of needs) {
    try {
      findings.push(...(await checkRequirement(requirement, context, startConfigOf)));
    } catch (error) {
      findings.push(`could not check ${requirement.need.replaceAll('-', ' ')}: ${messageOf(error)}`);
    }
  }
  const spaceRequirements = findings.flatMap((finding) =>
    typeof finding === 'string' || finding instanceof Failure ? [] : [finding],
  );
  const spaceFailures = insufficientSpaceFailures(spaceRequirements, { node, purpose });
  // If a disk is too small for the data, don't also report it as too full to start etcd.
  const otherFailures = findings
    .filter((finding) => finding instanceof Failure)
    .filter(({ reason }) => reason !== 'no-room' || spaceFailures.length === 0);
  const failuresByMessage = new Map([...spaceFailures, ...otherFailures].map((failure) => [failure.message, failure]));
  return {
    unmet: [...failuresByMessage.values()].map((failure) => failureToRecord(failure, node)),
    warnings: [...new Set(findings.filter((finding) => typeof finding === 'string'))],
  };
}

async function checkRequirement(
  requirement: NodeRequirement,
  context: NodePreflightContext,
  startConfigOf: (etcd: PlannedEtcdConfig) => Promise<PlannedEtcdStartConfig>,
): Promise<readonly Finding[]> {
  switch (requirement.need) {
    case 'space':
      return [await folderSpaceRequirement(requirement, context)];
    case 'space-to-defragment':
      return await defragSpaceRequirements(requirement, context);
    case 'space-to-compact':
      return await compactionSpaceRequirements(context);
    case 'space-to-start':
      return await findFullDisks((await startConfigOf(requirement.etcd)).etcd, context);
    case 'writable':
      return await checkWritable(requirement.folder, context);
    case 'replaceable':
      return await checkFileReplaceable(requirement.file, context);
    case 'memory':
      return await checkMemory(context);
    case 'listeners':
      return await checkListeners(await startConfigOf(requirement.etcd), context);
    case 'ownership': {
      const startConfig = await startConfigOf(requirement.etcd);
      return [
        ...(await checkOwnership(requirement.data, startConfig, context)),
        ...(await checkKeysReadable(startConfig, context)),
      ];
    }
    case 'quota':
      return await checkQuota(requirement.database, await startConfigOf(requirement.etcd), context);
    case 'joinable':
      return await checkJoinable(requirement, context);
    case 'connections':
      return await rehearseConnections(requirement, context.networkOf(requirement.nodes));
  }
}

type CheckContext = Pick<NodePreflightContext, 'root' | 'node'>;

/**
 * Checks that a non-root etcd could write to its new data. New data gets the old data's owner (copy-ownership.ts), and
 * a missing directory gets its parent's owner.
 */
async function checkOwnership(
  data: RequirementOfKind<'ownership'>['data'],
  { etcd: { dataDir, walDir }, uid }: Pick<PlannedEtcdStartConfig, 'etcd' | 'uid'>,
  context: CheckContext,
): Promise<Failure[]> {
  if (uid === undefined || uid === 0) return [];
  const targets = [
    { directory: dataDir, ownerSource: data === 'empty' ? dataDir : posix.join(dataDir, 'member') },
    ...(walDir === undefined ? [] : [{ directory: walDir, ownerSource: walDir }]),
  ];
  const failures: Failure[] = [];
  for (const { directory, ownerSource } of targets) {
    const folder = await nearestExistingFolder(ownerSource, context);
    const { uid: ownerUid, mode } = await stat(await context.root.localPath(folder));
    // We don't know etcd's groups, so accept any group write permission. An ACL also shows up in the group bits.
    if (ownerUid === uid || (mode & 0o022) !== 0) continue;
    failures.push(
      refusalFailure({
        reason: 'wrong-owner',
        what: `etcd would be unable to write to ${directory}`,
        node: context.node,
        why: `it runs as user ${uid}, but ${folder} belongs to user ${ownerUid}`,
        next: advise`on ${context.node}: $ mkdir -p -m 700 ${directory} && chown -R ${String(uid)} ${directory}`,
      }),
    );
  }
  return failures;
}

async function nearestExistingFolder(path: string, context: CheckContext): Promise<string> {
  return path === '/' || (await isFolderAt(await context.root.localPath(path)))
    ? path
    : nearestExistingFolder(posix.dirname(path), context);
}

const requestTimeoutMs = 2_000;

type DatabaseSizeSource = RequirementOfKind<'quota'>['database'];

/**
 * Checks that the database fits in etcd's quota. A member that exceeds it raises NOSPACE at the first write, which
 * blocks writes in the whole cluster.
 */
async function checkQuota(
  database: DatabaseSizeSource,
  startConfig: PlannedEtcdStartConfig,
  context: NodePreflightContext,
): Promise<Failure[]> {
  const { quotaBytes, dataDir } = startConfig.etcd;
  const sizeBytes = await sizeOfDatabase(database, dataDir, context).catch(() => undefined);
  // A restore or recovery writes to the database and may compact it. etcd stops accepting writes just below its quota, so
  // a full database would otherwise pass here, and fail the test write after everything has been stopped. A member that
  // joins only copies what the others already hold.
  const growthBytes = database !== 'own' && 'url' in database ? 0 : compactionBytes;
  if (sizeBytes === undefined || sizeBytes + growthBytes < quotaBytes) return [];
  const suggestedQuotaBytes = 2 ** Math.ceil(Math.log2(1.25 * (sizeBytes + growthBytes)));
  const [setting, file] = whereToSet('quota-backend-bytes', startConfig);
  return [
    refusalFailure({
      reason: 'quota-too-small',
      what: `the database is ${sizeBytes < quotaBytes ? 'about to exceed' : 'larger than'} this member's quota, so the cluster would refuse all writes`,
      node: context.node,
      why: `the database is ${formatSize(sizeBytes)}, and the quota is ${formatSize(quotaBytes)}`,
      // Members that join later receive the same database, and one full member blocks the writes of all.
      next: `on ${context.node}: set ${setting} to ${suggestedQuotaBytes} in ${file}, and do the same on the other members`,
    }),
  ];
}

/** Prefers the file that sets the option now: it overrides others, and etcd rejects a flag that repeats a variable. */
function whereToSet(flag: string, { etcd, unitFiles = [] }: PlannedEtcdStartConfig): [setting: string, file: string] {
  if (etcd.configFile !== undefined) return [flag, etcd.configFile];
  const lastFileWith = (word: string) =>
    unitFiles.findLast(({ text }) => new RegExp(`^[^#;\\n]*${word}`, 'm').test(text))?.path;
  const variable = environmentVariableOf(flag);
  const [variableFile, flagFile] = [lastFileWith(`${variable}=`), lastFileWith(`-${flag}`)];
  if (variableFile !== undefined) return [variable, variableFile];
  if (flagFile === undefined && etcd.environmentFile !== undefined) return [variable, etcd.environmentFile];
  return [flag, flagFile ?? lastFileWith('ExecStart=') ?? etcd.source];
}

async function sizeOfDatabase(
  database: DatabaseSizeSource,
  dataDir: string,
  context: NodePreflightContext,
): Promise<number | undefined> {
  if (database === 'own') {
    return (
      (await localMemberStatus(context).catch(() => undefined))?.dbSize ?? (await databaseSizeOnDisk(dataDir, context))
    );
  }
  if ('bytes' in database) return database.bytes;
  const { url, name = '', nodes = [] } = database;
  const reach = createMemberReach(context.networkOf(nodes));
  using client = new MemberClient(await reach({ name, url }));
  const { dbSize, errors } = await client.status(requestTimeoutMs);
  // Skip the quota check if NOSPACE is already raised. Adding the member can't make things worse, and it may have to
  // rejoin before `defrag` can run.
  return errors.some((error) => error.includes('NOSPACE')) ? undefined : dbSize;
}

/** The database's size, which is smaller than its file because etcd preallocates space. */
async function databaseSizeOnDisk(dataDir: string, { root }: NodePreflightContext): Promise<number> {
  return (await readFileSummary(await root.localPath(`${dataDir}/member/snap/db`))).databaseBytes;
}

const statusTimeoutMs = 2_000;
/** The disk space for the pages that one batch of a compaction rewrites. */
const compactionBytes = 2 * 1024 ** 2;

async function folderSpaceRequirement(
  { folder, bytes, copyOf }: RequirementOfKind<'space'>,
  context: NodePreflightContext,
): Promise<DiskSpaceRequirement> {
  const { root, stateDirectory } = context;
  const copyBytes = copyOf === undefined ? 0 : await pathSizeBytes(await root.localPath(copyOf));
  const disk = await readFilesystemStats(folder === undefined ? stateDirectory : await root.localPath(folder));
  return { folder, bytes: bytes + copyBytes, disk };
}

async function defragSpaceRequirements(
  { members, compactsFirst }: RequirementOfKind<'space-to-defragment'>,
  context: NodePreflightContext,
): Promise<DiskSpaceRequirement[]> {
  const etcdConfig = await catchFailure(context.etcd.find());
  if (etcdConfig instanceof Failure || !members.includes(etcdConfig.etcd.name)) return [];
  const { dataDir } = etcdConfig.etcd;
  const disk = await readDatabaseDiskStats(dataDir, context);
  const { dbSize, dbSizeInUse } = await localMemberStatus(context);
  // etcd 3.3 doesn't report the size in use.
  const uncompactedRequirement = defragSpaceRequirement(dbSizeInUse || dbSize);
  // Measuring the size after compaction means reading the whole database, so do it only if the uncompacted size doesn't
  // fit.
  const { bytes, explain } =
    compactsFirst && uncompactedRequirement.bytes > disk.freeBytes
      ? defragSpaceRequirement(await measureLiveBytes(context))
      : uncompactedRequirement;
  const leftovers = await findDefragLeftovers(dataDir, context.root);
  const why = [explain?.why, ...leftovers.map(describeLeftover)].join('\n');
  const next = inLines(leftovers.map((leftover) => leftoverRemovalCommand(leftover, context.node)));
  return [{ folder: dataDir, bytes, disk, explain: { why, next } }];
}

/** The space that a compaction needs on this node. A member that is down does not compact now, so it needs none. */
async function compactionSpaceRequirements(context: NodePreflightContext): Promise<DiskSpaceRequirement[]> {
  const status = await localMemberStatus(context).catch(() => undefined);
  const bytes = status === undefined ? 0 : compactionBytes - (status.dbSize - status.dbSizeInUse);
  if (bytes <= 0) return [];
  const { dataDir } = (await context.etcd.find()).etcd;
  const explain = { why: 'etcd writes new pages before it frees the old ones, and exits if the disk fills up' };
  return [{ folder: dataDir, bytes, disk: await readDatabaseDiskStats(dataDir, context), explain }];
}

async function localMemberStatus({ etcd }: NodePreflightContext) {
  using client = new MemberClient(await etcd.endpoint());
  return await client.status(statusTimeoutMs);
}

/** The disk that holds the database. `member` or `snap` may be a link to another disk. */
async function readDatabaseDiskStats(dataDir: string, { root }: NodePreflightContext) {
  return await readFilesystemStats(await root.localPath(`${dataDir}/member/snap`));
}

/**
 * Measures the size of the database's live data. Returns 0 if the file can't be read, which leaves it to the exact
 * space check that runs just before the step.
 */
async function measureLiveBytes({ etcd, signal }: NodePreflightContext): Promise<number> {
  await using reader = await PinnedDatabaseReader.forMember(await etcd.endpoint(), signal);
  return reader === undefined ? 0 : await measureLiveDataSize(reader.source(), signal);
}
