import { stat, rm } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { formatInitialClusterFlag } from '../../../core/cluster/operation/identity.ts';
import type { StepOfKind, DataDirectories } from '../../../core/cluster/operation/plan.ts';
import {
  copyMemberData,
  memberPathsInCopy,
  resolveMemberPaths,
  type MemberCopyDirectories,
} from '../../data-dir/copy-member.ts';
import { copyOwnership } from '../../data-dir/copy-ownership.ts';
import { readMemberFileState, type MemberFileState, type MemberDataPaths } from '../../data-dir/member-files.ts';
import { advanceWalCommitIndex } from '../../data-dir/raise-commit.ts';
import { buildDataDirFromSnapshot, removeBuiltDataDirs } from '../../etcd-tools/build-data.ts';
import { findEtcdProgram } from '../../etcd-tools/find-etcd.ts';
import { findRestoreTool } from '../../etcd-tools/find-tool.ts';
import { stopStandaloneMember, withStandaloneMember } from '../../etcd-tools/standalone-member.ts';
import type { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { renameDurably, syncParents, syncTree } from '../../../core/base/files/durable.ts';
import { deleteStagedDataDirs, assertMembersAsPlanned } from './build.ts';
import { findMemberByPeerUrls } from '../../../core/api/member/membership.ts';
import { assertDatabaseNotLocked } from './move-data.ts';
import { operationDataPaths, type StepContext, type StepDriver } from './step.ts';

const requestTimeoutMs = 10_000;

type ForceNewCluster = StepOfKind<'force-new-cluster'>;

/**
 * Turns a copy of the stopped member into a single-member cluster with --force-new-cluster. The `exchange` step then
 * moves the copy into place. The flag never appears in a manifest, and the original data isn't changed.
 */
export const forceNewClusterStep: StepDriver<'force-new-cluster'> = {
  apply: async (step, context) => {
    const { root, node } = context;
    const paths = await resolveLocalPaths(step, context);
    await assertDatabaseNotLocked(step.places, paths.old.member, context);
    await stopStandaloneMember(paths.dataDir, root);
    const copiedBytes = await copyMemberData(paths.old, paths, (done, total) =>
      context.progress('copying its data', done, total),
    );
    // Read only the end of the WAL and its member and cluster IDs: etcd validates the whole log at startup.
    const fileState = assertAsPlanned(step, await readMemberFileState(paths.copy), node);
    const commitIndex = Math.max(fileState.commitIndex, step.commitAtLeast);
    // Mark all log entries as committed, or etcd would drop those above the commit index on disk. That index lags
    // behind, so the dropped entries could include acknowledged writes.
    await advanceWalCommitIndex(paths.copy.wal, fileState.wal, fileState.wal.last.index);
    context.progress('starting it as a cluster of its own');
    const { revision, removed } = await runAsSingleMember(step, paths, fileState, context);
    await assertSingleMember(step, paths.copy, node);
    const bumpedRevision =
      step.raised === undefined ? undefined : await rebuildWithBumpedRevision(step, step.raised, paths, context);
    await copyOwnershipFromOldData(step, context);
    context.progress('flushing it to disk');
    for (const folder of [paths.dataDir, ...(paths.walDir === undefined ? [] : [paths.walDir])]) {
      await syncTree(folder);
      await syncParents(folder);
    }
    const entriesAboveCommit = fileState.wal.last.index - commitIndex;
    return {
      copiedBytes,
      revision: bumpedRevision ?? revision,
      commitIndex,
      entriesAboveCommit,
      removedMembers: removed,
      ...(entriesAboveCommit === 0 ? {} : { warning: uncommittedWarning(node, entriesAboveCommit, commitIndex) }),
    };
  },

  undo: async (step, context) => {
    const { dataDir } = await resolveLocalPaths(step, context);
    await stopStandaloneMember(dataDir, context.root);
    await cleanUpRevisionBump(step.places, context);
    await deleteStagedDataDirs(step.places, context);
  },
};

function uncommittedWarning(node: string, count: number, commitIndex: number): string {
  const entries = count === 1 ? '1 entry' : `${count} entries`;
  return `${node} had ${entries} in its log after ${commitIndex}, the last one known to be committed; they were kept, as their writes may have been acknowledged`;
}

/** The paths of the member and of its copy, as the agent sees them. */
async function resolveLocalPaths({ places }: ForceNewCluster, { root }: StepContext) {
  const { built, builtWal } = operationDataPaths(places);
  const dataDir = await root.localPath(built);
  const walDir = builtWal === undefined ? undefined : await root.localPath(builtWal);
  return { old: await resolveMemberPaths(places, root), copy: memberPathsInCopy({ dataDir, walDir }), dataDir, walDir };
}

type LocalPaths = Awaited<ReturnType<typeof resolveLocalPaths>>;

/**
 * Checks that the data belongs to the inspected member and has lost no committed entries since.
 * @throws {Failure} `member-changed`.
 */
function assertAsPlanned(
  { member, clusterId, commitAtLeast }: ForceNewCluster,
  fileState: MemberFileState,
  node: string,
) {
  const { wal } = fileState;
  const dataChangedFailure = (why: string) =>
    new Failure({
      reason: 'member-changed',
      what: 'the data has changed since the plan was made',
      node,
      why,
      next: advise`roll the operation back; then check again: $ kubectl etcd recover --dry-run`,
    });
  if (wal.clusterId !== clusterId || wal.memberId !== member.id) {
    throw dataChangedFailure(
      `it belongs to member ${wal.memberId} of cluster ${wal.clusterId}, not ${member.id} of ${clusterId}`,
    );
  }
  if (wal.last.index < commitAtLeast) {
    throw dataChangedFailure(`its log ends at entry ${wal.last.index}, but ${commitAtLeast} were committed`);
  }
  return fileState;
}

async function runAsSingleMember(
  step: ForceNewCluster,
  { dataDir, walDir }: LocalPaths,
  { summary }: MemberFileState,
  context: StepContext,
) {
  const { member, clientUrls, etcdVersion, etcdFolder, clusterId, revisionAtLeast } = step;
  const { stateDirectory, root, folder, signal, node } = context;
  const program = await findEtcdProgram({ version: etcdVersion, stateDirectory, root, etcdFolder });
  return await withStandaloneMember(
    {
      data: 'copy',
      program,
      dataDir,
      walDir,
      name: member.name,
      peerUrls: member.peerUrls,
      clientUrls,
      authEnabled: summary.authEnabled,
      folder,
      signal,
      next: advise`the data itself is unchanged; roll the operation back; then recover from another member, or with --method restore`,
    },
    async (client) => {
      const removedMemberIds = await removeOtherMembers(client, member.id);
      const { members } = await client.members(requestTimeoutMs);
      const remainingIds = members.map(({ id }) => id);
      if (remainingIds.join() !== member.id) {
        throw notSingleMemberFailure(`its members are ${remainingIds.join(', ')}`, node);
      }
      // Update the peer URLs if the member's address has changed. --force-new-cluster keeps the old URLs, so new
      // members would be unable to join.
      if (findMemberByPeerUrls(members, member.peerUrls) === undefined) {
        await client.updateMember(member.id, member.peerUrls, requestTimeoutMs);
      }
      const { header } = await client.status(requestTimeoutMs);
      if (header.clusterId !== clusterId || header.memberId !== member.id) {
        throw notSingleMemberFailure(`it identifies itself as ${header.memberId} of cluster ${header.clusterId}`, node);
      }
      if (header.revision < revisionAtLeast) {
        throw notSingleMemberFailure(`its revision is ${header.revision}; it was ${revisionAtLeast}`, node);
      }
      return { revision: header.revision, removed: removedMemberIds };
    },
  );
}

/**
 * Removes all other members. In some etcd versions, --force-new-cluster leaves behind learners and members that never
 * started (etcd#20893, #20339).
 */
async function removeOtherMembers(client: MemberClient, ownId: string): Promise<string[]> {
  const { members } = await client.members(requestTimeoutMs);
  const otherIds = members.filter(({ id }) => id !== ownId).map(({ id }) => id);
  for (const id of otherIds) await client.removeMember(id, requestTimeoutMs);
  return otherIds;
}

/** Checks the membership on disk, since etcd will start from those files. */
async function assertSingleMember({ member }: ForceNewCluster, copy: MemberDataPaths, node: string): Promise<void> {
  const { summary, wal } = await readMemberFileState(copy);
  if (wal.torn) throw notSingleMemberFailure('its write-ahead log is incomplete', node);
  // Skip the rest for etcd 3.4, which reads the membership from its v2 store. Its database may still list members that
  // were removed long ago.
  if (summary.confState === undefined) return;
  const ids = summary.members.map(({ id }) => id).join(', ');
  const { voters, learners } = summary.confState;
  if (ids !== member.id || [...voters, ...learners].join() !== member.id) {
    throw notSingleMemberFailure(
      `its members are ${ids}; ${voters.join(', ')} are voters, and ${learners.join(', ') || 'none'} are learners`,
      node,
    );
  }
}

function notSingleMemberFailure(why: string, node: string): Failure {
  return new Failure({
    reason: 'not-alone',
    what: 'etcd did not form a single-member cluster from the copied data',
    node,
    why,
    next: advise`the data itself is unchanged; roll the operation back; then: $ kubectl etcd recover --method restore`,
  });
}

async function copyOwnershipFromOldData(
  { places }: ForceNewCluster,
  { root, run: runCommand }: StepContext,
): Promise<void> {
  const { built, builtWal } = operationDataPaths(places);
  await copyOwnership({ newDirectory: built, oldDirectory: places.dataDir, root, run: runCommand });
  if (
    builtWal !== undefined &&
    places.walDir !== undefined &&
    (await stat(await root.localPath(places.walDir))).isDirectory()
  ) {
    await copyOwnership({ newDirectory: builtWal, oldDirectory: places.walDir, root, run: runCommand });
  }
}

/** Rebuilds the copy from its own database, with higher revisions and as a new cluster. @returns its revision. */
async function rebuildWithBumpedRevision(
  step: ForceNewCluster,
  { by, token, identity }: NonNullable<ForceNewCluster['raised']>,
  copy: MemberCopyDirectories,
  context: StepContext,
): Promise<number> {
  const { root, stateDirectory, node, signal, progress } = context;
  const { etcdVersion: version, etcdFolder, member } = step;
  const tool = await findRestoreTool({ version, stateDirectory, root, etcdFolder, needsBump: true });
  progress('raising the revision above any that clients have seen');
  const targetPaths = await bumpedDataPaths(step.places, context);
  const buildResult = await buildDataDirFromSnapshot({
    tool,
    targetDir: targetPaths.data,
    token,
    signal,
    name: member.name,
    peerUrls: member.peerUrls,
    bumpRevision: by,
    snapshot: join(memberPathsInCopy(copy).member, 'snap/db'),
    initialCluster: formatInitialClusterFlag(identity.members),
    // This is etcd's own database file, which has no snapshot checksum at the end.
    skipHashCheck: true,
    ...omitUndefined({ targetWalDir: targetPaths.wal }),
  });
  assertMembersAsPlanned(identity, buildResult.members, node);
  for (const [from, to] of [
    [targetPaths.wal, copy.walDir],
    [targetPaths.data, copy.dataDir],
  ] as const) {
    if (from === undefined || to === undefined) continue;
    await rm(to, { recursive: true, force: true });
    await renameDurably(from, to);
  }
  return buildResult.revision;
}

/** Deletes the leftovers of an interrupted attempt. */
async function cleanUpRevisionBump(directories: DataDirectories, context: Pick<StepContext, 'root'>): Promise<void> {
  const { data, wal } = await bumpedDataPaths(directories, context);
  await removeBuiltDataDirs(wal === undefined ? [data] : [data, wal]);
}

async function bumpedDataPaths(directories: DataDirectories, { root }: Pick<StepContext, 'root'>) {
  const { built, builtWal } = operationDataPaths(directories);
  const bumpedPathOf = async (path: string) =>
    root.localPath(posix.join(posix.dirname(path), `${posix.basename(path)}-raised`));
  return { data: await bumpedPathOf(built), wal: builtWal === undefined ? undefined : await bumpedPathOf(builtWal) };
}
