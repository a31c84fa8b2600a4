/** Asks the nodes for every copy of the data, and turns the chosen one into a snapshot. */
import { likelyTimeMs } from '../../../core/backups/survey/choose.ts';
import { backupName } from '../../../core/backups/survey/describe.ts';
import { inPlaceApi } from '../../../core/api/routes/in-place.ts';
import { backupDiscoveryApi } from '../../../core/api/routes/node-files.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import type { SalvageResult } from '../../../core/data/salvage/salvage.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName, openBulkTransferSession } from '../../connect/agent/connection.ts';
import type { PlanningContext } from '../../operation/propose.ts';
import { salvageWithProgress } from '../../salvage/open-salvage-files.ts';
import { writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { streamFileFromAgent } from '../../snapshot-files/node-input.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import { unpackSalvageFiles } from '../../snapshot-files/unpack-salvage-files.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import { fetchNewestBackupPerStore } from '../../snapshot-source/stored-backups.ts';
import { saveHistory } from '../salvage/salvage.ts';
import {
  byLastWrite,
  copyOfFolder,
  type CopySearch,
  type DataCopy,
  type FolderOnNode,
  type SearchGap,
} from './copies.ts';

const searchTimeoutMs = 60_000;

interface SearchedCluster {
  readonly connection: ClusterConnection;
  readonly cluster: Cluster;
}

/** @throws {Failure} if a node can't be searched, because it may have the best copy. */
export async function findCopies(
  nodes: readonly string[],
  searched: SearchedCluster,
  planningContext: PlanningContext,
): Promise<CopySearch> {
  const searches = await Promise.all(nodes.map((node) => searchNode(node, searched, planningContext.signal)));
  // To check its advice, `doctor` needs only one copy, and shouldn't wait for a store that is down.
  const hasEnough =
    planningContext.cachedCluster !== undefined && searches.some(({ copies }) => copies.some(({ uid }) => uid));
  if (!hasEnough) searches.push(await searchStores(nodes, searched, planningContext));
  return { copies: searches.flatMap(({ copies }) => copies), gaps: searches.flatMap(({ gaps }) => gaps) };
}

async function searchNode(
  node: string,
  { connection, cluster }: SearchedCluster,
  signal: AbortSignal,
): Promise<CopySearch> {
  const [agent, timeoutMs] = [getNodeByName(connection, node), searchTimeoutMs];
  const folderReply = await askAgent(connection, agent, { ...inPlaceApi.folders.request(), timeoutMs }, signal);
  const { folders, replacedAt = '' } = folderReply;
  const query = { scope: 'everywhere', clusterUids: [cluster.identity.uid ?? []].flat() } as const;
  const request = { ...backupDiscoveryApi.search.request({ query }), timeoutMs };
  const { backups, stoppedAt = folderReply.stoppedAt } = await askAgent(connection, agent, request, signal);
  const files = backups
    .filter(({ kind }) => kind === 'file')
    .map((backup) => ({
      ...backup,
      ref: formatNodeFileUrl(node, backupName(backup)),
      time: new Date(likelyTimeMs(backup)).toISOString(),
    }));
  const snapshots = files.flatMap(({ ref, time, verdict, identity, isOpenToOthers }) => {
    if (verdict.state !== 'intact') return [];
    const { clusterUid: uid, revision } = verdict;
    return { ref, uid, createdAt: identity?.clusterCreatedAt, revision, time, isOpenToOthers };
  });
  // Files that were deleted while etcd has them open are in no folder.
  const { own, detached } = cluster.nodeStates.find((state) => state.node === node)?.data ?? {};
  const isDeleted = own !== undefined && detached !== undefined && detached.folder === undefined;
  const openFiles = isDeleted ? [{ ...own, isInUse: true, isOriginal: true, isOpenToOthers: false }] : [];
  const copies = [...[...openFiles, ...folders].map((folder) => copyOfFolder({ ...folder, node })), ...snapshots];
  const uncheckedFiles = files.flatMap(({ ref, time, verdict, isOpenToOthers }) =>
    verdict.state === 'unverified' && verdict.isNotChosen !== true && !isOpenToOthers
      ? { why: `${ref} was not checked: ${verdict.why}`, time }
      : [],
  );
  return {
    copies: copies.map((copy) => ({ ...copy, isLeftBehind: copy.time < replacedAt })),
    gaps: [
      ...(stoppedAt === undefined
        ? []
        : [{ why: `the search on ${node} reached its limit of time or files in ${stoppedAt}` }]),
      ...uncheckedFiles,
    ],
  };
}

/** Lists the stores themselves, because the agents that took the last backups may be dead. */
async function searchStores(
  nodes: readonly string[],
  { connection, cluster }: SearchedCluster,
  { context, access: flags = {} }: PlanningContext,
): Promise<CopySearch> {
  const gaps: SearchGap[] = [];
  const terminal = { ...context.terminal, doubt: (message: Message) => void gaps.push({ why: String(message) }) };
  const answering = { ...connection, nodes: connection.nodes.filter(({ name }) => nodes.includes(name)) };
  const backups = await fetchNewestBackupPerStore({
    flags,
    context: { ...context, terminal },
    open: () => Promise.resolve(answering),
  });
  const copies = backups.flatMap(({ stored, displayName, clusterUid, revision, takenAt: time }) => {
    if (stored === undefined) gaps.push({ why: `${displayName} is used only if you name it`, time, revision });
    const copy = { uid: clusterUid ?? cluster.identity.uid, revision, time, isOpenToOthers: false };
    return stored === undefined ? [] : { ...copy, ref: stored.name, store: stored.store };
  });
  return { copies, gaps };
}

export interface OpenedCopy {
  readonly copy: DataCopy;
  /** What `restore` takes. */
  readonly snapshot: string;
  /** What the snapshot lacks, compared with the best of the equal copies. */
  readonly losses: readonly string[];
}

/** Opens the first of these equal copies that isn't damaged, or else the first that can be salvaged. */
export async function openBestCopy(
  copies: readonly DataCopy[],
  cluster: Cluster,
  planningContext: PlanningContext,
): Promise<OpenedCopy> {
  const outcomes: (OpenedCopy | Failure)[] = [];
  for (const copy of copies) {
    const outcome = await catchFailure(openCopy(copy, { best: copies[0] ?? copy, cluster }, planningContext));
    planningContext.signal.throwIfAborted();
    if (!(outcome instanceof Failure) && !outcome.losses.includes(damageLoss)) return outcome;
    outcomes.push(outcome);
  }
  const best = outcomes.find((outcome) => !(outcome instanceof Failure)) ?? outcomes[0];
  if (best === undefined) throw new Error('there is no copy to open');
  if (best instanceof Failure) throw best;
  return best;
}

const damageLoss = 'the objects that are damaged in that copy';

async function openCopy(
  copy: DataCopy,
  { best, cluster }: { readonly best: DataCopy; readonly cluster: Cluster },
  planningContext: PlanningContext,
): Promise<OpenedCopy> {
  const { folder } = copy;
  if (folder === undefined) return { copy, snapshot: copy.ref, losses: [] };
  const { status, data } = cluster.nodeStates.find(({ node }) => node === folder.node) ?? {};
  // A member with a leader keeps writing to its files, if only to expire leases.
  if (folder.isInUse && data?.own?.folder === folder.folder && (status?.leader ?? '0') !== '0') {
    const saved = await catchFailure(saveHistory(folder.node, planningContext));
    if (!(saved instanceof Failure)) return { copy, snapshot: saved.file, losses: [] };
  }
  const { resources, progress, signal } = planningContext;
  const salvaged = await salvageFolder(folder, copy.ref, planningContext);
  const file = resources.use(await PrivateTempDirectory.create(0)).file(`${folder.node}.db`);
  await writeSalvagedSnapshot(salvaged, { file, replace: false, cluster: cluster.identity, progress, signal });
  const losses = [
    ...(salvaged.report.isExact ? [] : [damageLoss]),
    ...(byLastWrite(best, copy) < 0 ? [`possibly the last writes in the log of ${best.ref}, which is damaged`] : []),
  ];
  return { copy, snapshot: file, losses };
}

/** The kubelet may restart etcd during the transfer, and each start may write to the files. */
const maxAttempts = 3;

async function salvageFolder(
  { node, folder }: FolderOnNode,
  title: string,
  planningContext: PlanningContext,
): Promise<SalvageResult> {
  const { open, context, progress, signal, access: flags = {} } = planningContext;
  const connection = await open();
  async function* read(): AsyncGenerator<Buffer, void, undefined> {
    using session = (await openBulkTransferSession(connection, getNodeByName(connection, node), signal)).session;
    const request = inPlaceApi.readFolder.request({ body: { folder } });
    // Copy, because the buffer is reused.
    for await (const chunk of streamFileFromAgent(session, { request, name: folder, signal })) yield Buffer.from(chunk);
  }
  const options = { ...planningContext, identities: await loadDecryptionKeys(undefined, context) };
  progress.wait(`reading ${title}`);
  for (let attempt = 1; ; attempt++) {
    const files = await catchFailure(unpackSalvageFiles({ bytes: { [Symbol.asyncIterator]: read }, title }, options));
    // Apply the whole log, as raft would if this member were elected.
    if (!(files instanceof Failure)) {
      return await salvageWithProgress({ ...files, hasNewestLog: true }, { ...planningContext, flags });
    }
    if (attempt === maxAttempts || files.reason !== 'snapshot-changed') throw files;
  }
}
