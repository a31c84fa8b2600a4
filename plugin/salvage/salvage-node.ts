/** Salvages a member's data through the agents, filling gaps from the other members and from backups. */
import { writeFile } from 'node:fs/promises';
import pRetry from 'p-retry';
import { haveDiverged } from '../../core/cluster/view/compare-data.ts';
import { writesMissingFromCluster } from '../../core/cluster/view/hazards.ts';
import { memberGroupOfNode } from '../../core/cluster/view/view.ts';
import { salvageApi } from '../../core/api/routes/node-files.ts';
import { advise, Failure, catchFailure, refusalFailure } from '../../core/base/errors/failure.ts';
import type { RandomAccessSource } from '../../core/base/files/source.ts';
import type { NodeAssumption } from '../../core/cluster/operation/plan.ts';
import { openSalvageFiles } from '../../core/data/salvage/open-salvage-files.ts';
import type { SalvageResult, SalvageFiles } from '../../core/data/salvage/salvage.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { dataFacts, inspect } from '../cluster/inspect.ts';
import { bestNodeToSalvage, whyLogMayBeIncomplete, hasNewestLog } from '../cluster/survivors/surviving-log.ts';
import { getNodeByName, type ClusterConnection, openBulkTransferSession } from '../connect/agent/connection.ts';
import { stillDownAssumptions } from '../operation/assumptions.ts';
import { createPartFile } from '../snapshot-files/create-part-file.ts';
import { streamFileFromAgent } from '../snapshot-files/node-input.ts';
import { PrivateTempDirectory } from '../snapshot-files/private-folder.ts';
import { resolveLocalSnapshot } from '../snapshot-source/local-snapshot.ts';
import { fetchNewestBackupPerStore } from '../snapshot-source/stored-backups.ts';
import { openFallbackDatabase, salvageWithProgress, type SalvageContext } from './open-salvage-files.ts';

interface NodeSalvageRequest {
  /** The node whose files to salvage. Default: the one with the newest data. */
  readonly node?: string | undefined;
  /** Older copies to fill gaps from. Default: the newest backup, if it is needed. */
  readonly donors?: readonly RandomAccessSource[] | undefined;
  /** Whether the result is going to replace the cluster's data. */
  readonly restore?: boolean | undefined;
  /** Set if the result only needs to match this member, and not the whole cluster. */
  readonly isOfMemberOnly?: boolean | undefined;
}

export interface NodeSalvageResult extends SalvageResult {
  /**
   * Conditions that must still hold when the result is restored. If the members regain quorum in the meantime, they may
   * have newer writes.
   */
  readonly assumes?: readonly NodeAssumption[];
}

/** @throws {Failure} `data-in-use`, `quorum-exists`, `nothing-to-salvage`; the failures of the connection. */
export async function salvageNode(
  request: NodeSalvageRequest,
  salvageContext: SalvageContext,
): Promise<NodeSalvageResult> {
  const { context, progress } = salvageContext;
  const connection = await salvageContext.open();
  if (request.node !== undefined) getNodeByName(connection, request.node);
  progress.wait('checking the nodes');
  const cluster = await inspect(connection, dataFacts, { signal: context.signal });
  const { nodeStates, unreachableNodes, view } = cluster;
  const node = request.node ?? bestNodeToSalvage(nodeStates)?.node ?? connection.nodes[0]?.name ?? '';
  const connectionFailure = unreachableNodes.get(node);
  if (connectionFailure !== undefined) throw connectionFailure;
  refuseIfServing(node, cluster, request.restore === true);
  for (const [otherNode, { message }] of unreachableNodes) {
    context.terminal.note(`Not using ${otherNode}: ${message}`);
  }
  // Don't fill gaps from members with a different history, because they have different values under the same revisions.
  const group = memberGroupOfNode(node, view);
  const nodeData = nodeStates.find((state) => state.node === node)?.data?.own;
  const donorNodes = nodeStates
    .filter(({ data }) => !haveDiverged(nodeData, data?.own))
    .map((state) => state.node)
    .filter((name) => name !== node && (group === undefined || (memberGroupOfNode(name, view) ?? group) === group));
  const fetchedFiles = await fetchSalvageFiles({ connection, node, others: donorNodes }, salvageContext);
  const incompleteLogReason =
    request.isOfMemberOnly === true
      ? undefined
      : whyLogMayBeIncomplete(node, { nodeStates, unreachableNodes: [...unreachableNodes.keys()] });
  const files = { ...fetchedFiles, doubt: incompleteLogReason, hasNewestLog: hasNewestLog(node, nodeStates) };
  const assumptions = view.quorum?.state === 'kept' ? [] : stillDownAssumptions(nodeStates);
  const salvageWithDonors = async (donors: readonly RandomAccessSource[]) => ({
    ...(await salvageWithProgress({ ...files, donors: [...donors, ...(files.donors ?? [])] }, salvageContext)),
    assumes: assumptions,
  });
  if (request.donors !== undefined) return await salvageWithDonors(request.donors);

  const resultWithoutBackup = await catchFailure(salvageWithDonors([]));
  const needsBackup =
    resultWithoutBackup instanceof Failure
      ? resultWithoutBackup.reason === 'nothing-to-salvage'
      : !resultWithoutBackup.report.isExact;
  const narrowedConnection = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => !unreachableNodes.has(name)),
  };
  const backup = needsBackup ? await openNewestBackup(narrowedConnection, salvageContext) : undefined;
  if (backup !== undefined) return await salvageWithDonors([backup]);
  if (resultWithoutBackup instanceof Failure) throw resultWithoutBackup;
  return resultWithoutBackup;
}

/** @throws {Failure} `data-in-use` or `quorum-exists`, exit code 5. */
export function refuseIfServing(node: string, { nodeStates, view }: Cluster, willRestore: boolean): void {
  const nodeState = nodeStates.find((state) => state.node === node);
  // Allow salvaging a running member that has corrupt values and no leader. A snapshot would keep those values, and
  // without a leader, etcd doesn't change its database.
  const needsLog = nodeState?.status?.leader === '0' && nodeState.data?.own?.alteredCount !== undefined;
  if (nodeState?.status !== undefined && !needsLog) {
    throw refusalFailure({
      reason: 'data-in-use',
      what: 'etcd is running and answers, so its files keep changing',
      node,
      next:
        nodeState.damage === undefined
          ? advise`take a snapshot instead: $ kubectl etcd snapshot save --node ${node}; to see what is wrong: $ kubectl etcd doctor`
          : advise`$ kubectl etcd snapshot save --node ${node} --allow-damaged damaged.db; $ kubectl etcd salvage damaged.db`,
    });
  }
  const isAheadOfCluster = nodeState?.data !== undefined && writesMissingFromCluster(node, view)?.isAhead === true;
  // Ignore the quorum of a single-member cluster, because that member may have been wiped.
  const hasQuorum = view.quorum?.state === 'kept' && view.quorum.voters.length > 1;
  // If we couldn't read this node's data, we can't compare it with the other members' data. In that case, treat a
  // majority of members with a leader as a quorum, even if the quorum is unconfirmed.
  const members = nodeStates.filter(({ etcd }) => etcd !== undefined);
  const membersWithLeader = members.filter(({ status }) => status !== undefined && status.leader !== '0');
  const mayHaveQuorum = nodeState?.data === undefined && membersWithLeader.length > members.length / 2;
  if (willRestore && (hasQuorum || mayHaveQuorum) && !isAheadOfCluster) {
    throw refusalFailure({
      reason: 'quorum-exists',
      what: `the cluster works without ${node}: ${membersWithLeader.map((state) => state.node).join(', ')} have a leader`,
      why: "a restore would replace these members' data with older data",
      next: advise`$ kubectl etcd member rejoin ${node}`,
    });
  }
}

/**
 * Opens the newest backup with its increments. An unreadable backup only causes a warning, because salvage works
 * without it.
 */
async function openNewestBackup(
  connection: ClusterConnection,
  baseContext: SalvageContext,
): Promise<RandomAccessSource | undefined> {
  const salvageContext = { ...baseContext, open: () => Promise.resolve(connection) };
  const { flags, resources, progress, context } = salvageContext;
  progress.wait('looking for a backup to fill the gaps');
  const [newestBackup] = (await fetchNewestBackupPerStore(salvageContext))
    .filter(({ stored }) => stored !== undefined)
    .sort((a, b) => (a.takenAt < b.takenAt ? 1 : -1));
  if (newestBackup?.stored === undefined) return undefined;
  const { name, store } = newestBackup.stored;
  const localSnapshot = await catchFailure(
    resolveLocalSnapshot(name, { flags: { ...flags, store }, storeContext: salvageContext, progress }),
  );
  context.signal.throwIfAborted();
  if (!(localSnapshot instanceof Failure)) {
    return await openFallbackDatabase(
      { file: resources.use(localSnapshot).file, title: `the backup ${newestBackup.displayName}` },
      salvageContext,
    );
  }
  const adviceSuffix = localSnapshot.advice === undefined ? '' : advise`\n  next  ${localSnapshot.advice}`;
  context.terminal.note(
    advise`Not using the backup ${newestBackup.displayName}: ${localSnapshot.message}${adviceSuffix}`,
  );
  return undefined;
}

/**
 * How many times to try fetching the files. The files may change during the transfer, because the kubelet keeps
 * restarting etcd, and each start may write to them.
 */
const maxAttempts = 3;

/** Fetches one member's files, plus the other members' databases and kubeadm's copy to fill gaps from. */
async function fetchSalvageFiles(
  {
    connection,
    node,
    others,
  }: { readonly connection: ClusterConnection; readonly node: string; readonly others: readonly string[] },
  salvageContext: SalvageContext,
): Promise<SalvageFiles> {
  const { resources, context } = salvageContext;
  const { folder, names } = await fetchFilesWithRetry({ connection, node, isWanted: () => true }, salvageContext);
  const donors: RandomAccessSource[] = [];
  for (const otherNode of others) {
    const fetchedFiles = await catchFailure(
      fetchFilesWithRetry({ connection, node: otherNode, isWanted: (file) => file === 'db' }, salvageContext),
    );
    context.signal.throwIfAborted();
    if (fetchedFiles instanceof Failure) {
      context.terminal.note(`Not using ${otherNode}: ${fetchedFiles.message}`);
    } else if (fetchedFiles.names.length > 0) {
      donors.push(
        await openFallbackDatabase(
          { file: fetchedFiles.folder.file('db'), title: `the database of ${otherNode}` },
          salvageContext,
        ),
      );
    }
  }
  if (names.includes('kubeadm.db')) {
    donors.push(
      await openFallbackDatabase(
        { file: folder.file('kubeadm.db'), title: "kubeadm's copy of the database" },
        salvageContext,
      ),
    );
  }
  return { ...resources.use(await openSalvageFiles({ name: node, snap: folder.path, wal: folder.path })), donors };
}

interface FetchRequest {
  readonly connection: ClusterConnection;
  readonly node: string;
  readonly isWanted: (name: string) => boolean;
}

async function fetchFilesWithRetry(
  request: FetchRequest,
  salvageContext: SalvageContext,
): ReturnType<typeof fetchFiles> {
  return await pRetry(() => fetchFiles(request, salvageContext), {
    retries: maxAttempts - 1,
    minTimeout: 0,
    shouldRetry: ({ error }) => error instanceof Failure && error.reason === 'snapshot-changed',
  });
}

async function fetchFiles(
  { connection, node, isWanted }: FetchRequest,
  { resources, progress, context: { signal } }: SalvageContext,
) {
  progress.wait(`fetching the files of ${node}`);
  using session = (await openBulkTransferSession(connection, getNodeByName(connection, node), signal)).session;
  const listing = await session.ask(salvageApi.list.request(), { signal, timeoutMs: 30_000 });
  const files = listing.files.filter(({ name }) => isWanted(name));
  const totalBytes = files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  await using cleanupOnError = new AsyncDisposableStack();
  const folder = cleanupOnError.use(await PrivateTempDirectory.create(totalBytes));
  let doneBytes = 0;
  for (const { name } of files) {
    // Raft's snapshot files are needed only for their names, so create them empty.
    if (name.endsWith('.snap')) {
      await writeFile(folder.file(name), '');
      continue;
    }
    await using partFile = await createPartFile(folder.file(name), { expectedBytes: 0, replace: false });
    const request = salvageApi.read.request({ query: { file: name } });
    for await (const chunk of streamFileFromAgent(session, { request, name, signal })) {
      await partFile.write(chunk);
      progress.bytes((doneBytes += chunk.length), totalBytes);
    }
    await partFile.commit({ replace: false });
  }
  resources.use(cleanupOnError.move());
  return { folder, names: files.map(({ name }) => name) };
}
