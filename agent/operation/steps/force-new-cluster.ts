import { stat, rename, rm } from 'node:fs/promises';
import { dirname, join, posix } from 'node:path';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, Failure } from '../../../core/failure.ts';
import { formatInitialClusterFlag } from '../../../core/operation/identity.ts';
import type { StepOfKind, DataDirectories } from '../../../core/operation/plan.ts';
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
import { stopStandaloneMember, withStandaloneMember } from '../../etcd-tools/lone-member.ts';
import type { MemberClient } from '../../etcd/member-client.ts';
import { fsyncTree, fsyncPath } from '../../host/fs/durable.ts';
import { deleteStagedDataDirs, assertMembersAsPlanned } from './build.ts';
import { findMemberByPeerUrls } from './membership.ts';
import { assertDatabaseNotLocked } from './move-data.ts';
import { operationDataPaths, type StepContext, type StepDriver } from './step.ts';

const answerWithinMs = 10_000;

type ForceNewCluster = StepOfKind<'force-new-cluster'>;

/**
 * Turns a copy of the stopped member into a single-member cluster with --force-new-cluster. The `exchange` step then
 * moves the copy into place. The flag never appears in a manifest, and the original data isn't changed.
 */
export const forceNewClusterStep: StepDriver<'force-new-cluster'> = {
  apply: async (step, context) => {
    const { root, node } = context;
    const places = await placesHere(step, context);
    await assertDatabaseNotLocked(step.places, places.old.member, context);
    await stopStandaloneMember(places.dataDir, root);
    const copiedBytes = await copyMemberData(places.old, places, (done, total) =>
      context.progress('copying its data', done, total),
    );
    // Read only the end of the WAL and its member and cluster IDs: etcd validates the whole log at startup.
    const found = assertAsPlanned(step, await readMemberFileState(places.copy), node);
    const commitIndex = Math.max(found.commitIndex, step.commitAtLeast);
    // etcd would drop entries above the commit index on disk. That index lags, so those entries can include
    // acknowledged writes.
    await advanceWalCommitIndex(places.copy.wal, found.wal, found.wal.last.index);
    context.progress('starting it as a cluster of its own');
    const { revision, removed } = await run(step, places, context);
    await assertAlone(step, places.copy, node);
    const raisedTo =
      step.raised === undefined ? undefined : await rebuildWithBumpedRevision(step, step.raised, places, context);
    await copyOwnershipOfOld(step, context);
    context.progress('flushing it to disk');
    for (const folder of [places.dataDir, ...(places.walDir === undefined ? [] : [places.walDir])])
      await fsyncTree(folder);
    const entriesAboveCommit = found.wal.last.index - commitIndex;
    return {
      copiedBytes,
      revision: raisedTo ?? revision,
      commitIndex,
      entriesAboveCommit,
      removedMembers: removed,
      ...(entriesAboveCommit === 0 ? {} : { warning: uncommittedWarning(node, entriesAboveCommit, commitIndex) }),
    };
  },

  undo: async (step, context) => {
    const { dataDir } = await placesHere(step, context);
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
async function placesHere({ places }: ForceNewCluster, { root }: StepContext) {
  const { built, builtWal } = operationDataPaths(places);
  const dataDir = await root.here(built);
  const walDir = builtWal === undefined ? undefined : await root.here(builtWal);
  return { old: await resolveMemberPaths(places, root), copy: memberPathsInCopy({ dataDir, walDir }), dataDir, walDir };
}

type Here = Awaited<ReturnType<typeof placesHere>>;

/**
 * Checks that the data belongs to the inspected member and has lost no committed entries since.
 * @throws {Failure} `member-changed`.
 */
function assertAsPlanned({ member, clusterId, commitAtLeast }: ForceNewCluster, found: MemberFileState, node: string) {
  const { wal } = found;
  const changed = (why: string) =>
    new Failure({
      reason: 'member-changed',
      what: 'the data has changed since the plan was made',
      node,
      why,
      next: advise`roll the operation back; then check again: $ kubectl etcd recover --dry-run`,
    });
  if (wal.clusterId !== clusterId || wal.memberId !== member.id)
    throw changed(`it belongs to member ${wal.memberId} of cluster ${wal.clusterId}, not ${member.id} of ${clusterId}`);
  if (wal.last.index < commitAtLeast)
    throw changed(`its log ends at entry ${wal.last.index}, but ${commitAtLeast} were committed`);
  return found;
}

async function run(step: ForceNewCluster, { dataDir, walDir }: Here, context: StepContext) {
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
      folder,
      signal,
      next: advise`the data itself is unchanged; roll the operation back; then recover from another member, or with --method restore`,
    },
    async (client) => {
      const removed = await removeOthers(client, member.id);
      const { members } = await client.members(answerWithinMs);
      const left = members.map(({ id }) => id);
      if (left.join() !== member.id) throw notAlone(`its members are ${left.join(', ')}`, node);
      // --force-new-cluster keeps the old peer URLs, and nobody could join a member that has moved.
      if (findMemberByPeerUrls(members, member.peerUrls) === undefined)
        await client.updateMember(member.id, member.peerUrls, answerWithinMs);
      const { header } = await client.status(answerWithinMs);
      if (header.clusterId !== clusterId || header.memberId !== member.id)
        throw notAlone(`it identifies itself as ${header.memberId} of cluster ${header.clusterId}`, node);
      if (header.revision < revisionAtLeast)
        throw notAlone(`its revision is ${header.revision}; it was ${revisionAtLeast}`, node);
      return { revision: header.revision, removed };
    },
  );
}

/** Learners and members that were never started survive --force-new-cluster in some versions (etcd#20893, #20339). */
async function removeOthers(client: MemberClient, own: string): Promise<string[]> {
  const { members } = await client.members(answerWithinMs);
  const others = members.filter(({ id }) => id !== own).map(({ id }) => id);
  for (const id of others) await client.removeMember(id, answerWithinMs);
  return others;
}

/** Checks the membership on disk, since etcd will start from those files. */
async function assertAlone({ member }: ForceNewCluster, copy: MemberDataPaths, node: string): Promise<void> {
  const { summary, wal } = await readMemberFileState(copy);
  if (wal.torn) throw notAlone('its write-ahead log is incomplete', node);
  // etcd 3.4 takes the membership from its v2 store, and its database may still list long-removed members.
  if (summary.confState === undefined) return;
  const ids = summary.members.map(({ id }) => id).join(', ');
  const { voters, learners } = summary.confState;
  if (ids !== member.id || [...voters, ...learners].join() !== member.id)
    throw notAlone(
      `its members are ${ids}; ${voters.join(', ')} are voters, and ${learners.join(', ') || 'none'} are learners`,
      node,
    );
}

function notAlone(why: string, node: string): Failure {
  return new Failure({
    reason: 'not-alone',
    what: 'etcd did not form a single-member cluster from the copied data',
    node,
    why,
    next: advise`the data itself is unchanged; roll the operation back; then: $ kubectl etcd recover --method restore`,
  });
}

async function copyOwnershipOfOld({ places }: ForceNewCluster, { root, run: command }: StepContext): Promise<void> {
  const { built, builtWal } = operationDataPaths(places);
  await copyOwnership({ newDirectory: built, oldDirectory: places.dataDir, root, run: command });
  if (
    builtWal !== undefined &&
    places.walDir !== undefined &&
    (await stat(await root.here(places.walDir))).isDirectory()
  )
    await copyOwnership({ newDirectory: builtWal, oldDirectory: places.walDir, root, run: command });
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
  const into = await raisedHere(step.places, context);
  const data = await buildDataDirFromSnapshot({
    tool,
    into: into.data,
    token,
    signal,
    name: member.name,
    peerUrls: member.peerUrls,
    bumpRevision: by,
    snapshot: join(memberPathsInCopy(copy).member, 'snap/db'),
    initialCluster: formatInitialClusterFlag(identity.members),
    // This is etcd's own database file, which has no snapshot checksum at the end.
    skipHashCheck: true,
    ...omitUndefined({ walInto: into.wal }),
  });
  assertMembersAsPlanned(identity, data.members, node);
  for (const [from, to] of [
    [into.wal, copy.walDir],
    [into.data, copy.dataDir],
  ] as const) {
    if (from === undefined || to === undefined) continue;
    await rm(to, { recursive: true, force: true });
    await rename(from, to);
    await fsyncPath(dirname(to));
  }
  return data.revision;
}

/** Deletes the leftovers of an interrupted attempt. */
async function cleanUpRevisionBump(places: DataDirectories, context: Pick<StepContext, 'root'>): Promise<void> {
  const { data, wal } = await raisedHere(places, context);
  await removeBuiltDataDirs(wal === undefined ? [data] : [data, wal]);
}

async function raisedHere(places: DataDirectories, { root }: Pick<StepContext, 'root'>) {
  const { built, builtWal } = operationDataPaths(places);
  const beside = async (path: string) => root.here(posix.join(posix.dirname(path), `${posix.basename(path)}-raised`));
  return { data: await beside(built), wal: builtWal === undefined ? undefined : await beside(builtWal) };
}
