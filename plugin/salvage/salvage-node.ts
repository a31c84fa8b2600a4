/** Salvages a member's data through the agents, filling gaps from the other members and from backups. */
import { writeFile } from 'node:fs/promises';
import { haveParted } from '../../core/cluster-view/compare-data.ts';
import { writesMissingFromCluster } from '../../core/cluster-view/hazards.ts';
import { memberGroupOfNode } from '../../core/cluster-view/view.ts';
import { advise, Failure, catchFailure, refusalFailure } from '../../core/failure.ts';
import type { RandomAccessSource } from '../../core/files/source.ts';
import type { NodeAssumption } from '../../core/operation/plan.ts';
import { salvageFileQueryParam, salvageFilesPath, salvageFilesReply } from '../../core/protocol/remains.ts';
import { openSalvageFiles } from '../../core/salvage/open-remains.ts';
import type { SalvageResult, SalvageFiles } from '../../core/salvage/salvage.ts';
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
import { openFallbackDatabase, salvageWithProgress, type SalvageContext } from './find-remains.ts';

interface Asked {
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
  /** What must still hold when the result is restored. Members that have regained a quorum may have newer writes. */
  readonly assumes?: readonly NodeAssumption[];
}

/** @throws {Failure} `data-in-use`, `quorum-exists`, `nothing-to-salvage`; the failures of the connection. */
export async function salvageNode(asked: Asked, parts: SalvageContext): Promise<NodeSalvageResult> {
  const { context, progress } = parts;
  const connection = await parts.open();
  if (asked.node !== undefined) getNodeByName(connection, asked.node);
  progress.wait('checking the nodes');
  const cluster = await inspect(connection, dataFacts, { signal: context.signal });
  const { nodeStates, unreached, view } = cluster;
  const node = asked.node ?? bestNodeToSalvage(nodeStates)?.node ?? connection.nodes[0]?.name ?? '';
  const silence = unreached.get(node);
  if (silence !== undefined) throw silence;
  refuseIfServing(node, cluster, asked.restore === true);
  for (const [other, { message }] of unreached) context.terminal.note(`warning: not using ${other}: ${message}`);
  // Another history has other values under the same revisions, so it can't fill gaps.
  const group = memberGroupOfNode(node, view);
  const own = nodeStates.find((state) => state.node === node)?.data?.own;
  const others = nodeStates
    .filter(({ data }) => !haveParted(own, data?.own))
    .map((state) => state.node)
    .filter((name) => name !== node && (group === undefined || (memberGroupOfNode(name, view) ?? group) === group));
  const fetched = await fetchSalvageFiles({ connection, node, others }, parts);
  const doubt =
    asked.isOfMemberOnly === true
      ? undefined
      : whyLogMayBeIncomplete(node, { nodeStates, unreached: [...unreached.keys()] });
  const remains = { ...fetched, doubt, hasNewestLog: hasNewestLog(node, nodeStates) };
  const assumes = view.quorum?.state === 'kept' ? [] : stillDownAssumptions(nodeStates);
  const withDonors = async (donors: readonly RandomAccessSource[]) => ({
    ...(await salvageWithProgress({ ...remains, donors: [...donors, ...(remains.donors ?? [])] }, parts)),
    assumes,
  });
  if (asked.donors !== undefined) return await withDonors(asked.donors);

  const alone = await catchFailure(withDonors([]));
  const needsBackup = alone instanceof Failure ? alone.reason === 'nothing-to-salvage' : !alone.report.isExact;
  const answering = { ...connection, nodes: connection.nodes.filter(({ name }) => !unreached.has(name)) };
  const backup = needsBackup ? await newestBackup(answering, parts) : undefined;
  if (backup !== undefined) return await withDonors([backup]);
  if (alone instanceof Failure) throw alone;
  return alone;
}

/** @throws {Failure} `data-in-use` or `quorum-exists`, exit code 5. */
export function refuseIfServing(node: string, { nodeStates, view }: Cluster, isRestored: boolean): void {
  const own = nodeStates.find((state) => state.node === node);
  // A snapshot would keep corrupt values. Without a leader, etcd doesn't change its database.
  const needsLog = own?.status?.leader === '0' && own.data?.own?.alteredCount !== undefined;
  if (own?.status !== undefined && !needsLog)
    throw refusalFailure({
      reason: 'data-in-use',
      what: 'etcd is running and answers, so its files keep changing',
      node,
      next:
        own.damage === undefined
          ? advise`take a snapshot instead: $ kubectl etcd snapshot save --node ${node}; to see what is wrong: $ kubectl etcd doctor`
          : advise`$ kubectl etcd snapshot save --node ${node} --allow-damaged damaged.db; $ kubectl etcd salvage damaged.db`,
    });
  const hasMore = own?.data !== undefined && writesMissingFromCluster(node, view)?.isAhead === true;
  // A member that is alone may have been wiped, and its quorum then proves nothing.
  const hasQuorum = view.quorum?.state === 'kept' && view.quorum.voters.length > 1;
  // If the quorum is in doubt, only a comparison justifies replacing members that have a leader.
  const members = nodeStates.filter(({ etcd }) => etcd !== undefined);
  const led = members.filter(({ status }) => status !== undefined && status.leader !== '0');
  const mayHaveQuorum = own?.data === undefined && led.length > members.length / 2;
  if (isRestored && (hasQuorum || mayHaveQuorum) && !hasMore)
    throw refusalFailure({
      reason: 'quorum-exists',
      what: `the cluster works without ${node}: ${led.map((each) => each.node).join(', ')} have a leader`,
      why: "a restore would replace these members' data with older data",
      next: advise`$ kubectl etcd member rejoin ${node}`,
    });
}

/**
 * Opens the newest backup with its increments. An unreadable backup only causes a warning, because salvage works
 * without it.
 */
async function newestBackup(
  connection: ClusterConnection,
  given: SalvageContext,
): Promise<RandomAccessSource | undefined> {
  const parts = { ...given, open: () => Promise.resolve(connection) };
  const { flags, held, progress, context } = parts;
  progress.wait('looking for a backup to fill the gaps');
  const [newest] = (await fetchNewestBackupPerStore(parts))
    .filter(({ stored }) => stored !== undefined)
    .sort((one, other) => (one.takenAt < other.takenAt ? 1 : -1));
  if (newest?.stored === undefined) return undefined;
  const { name, store } = newest.stored;
  const local = await catchFailure(resolveLocalSnapshot(name, { flags: { ...flags, store }, parts, progress }));
  context.signal.throwIfAborted();
  if (!(local instanceof Failure))
    return await openFallbackDatabase({ file: held.use(local).file, title: `the backup ${newest.called}` }, parts);
  const next = local.advice === undefined ? '' : advise`\n  next  ${local.advice}`;
  context.terminal.note(advise`warning: not using the backup ${newest.called}: ${local.message}${next}`);
  return undefined;
}

/** The files may change while we fetch them: the kubelet keeps restarting etcd, and each start may write to them. */
const mostTries = 3;

/** Fetches one member's files, plus the other members' databases and kubeadm's copy to fill gaps from. */
async function fetchSalvageFiles(
  {
    connection,
    node,
    others,
  }: { readonly connection: ClusterConnection; readonly node: string; readonly others: readonly string[] },
  parts: SalvageContext,
): Promise<SalvageFiles> {
  const { held, context } = parts;
  const { folder, names } = await fetchUnchanged({ connection, node, isWanted: () => true }, parts);
  const donors: RandomAccessSource[] = [];
  for (const other of others) {
    const fetched = await catchFailure(
      fetchUnchanged({ connection, node: other, isWanted: (file) => file === 'db' }, parts),
    );
    context.signal.throwIfAborted();
    if (fetched instanceof Failure) context.terminal.note(`warning: not using ${other}: ${fetched.message}`);
    else if (fetched.names.length > 0)
      donors.push(
        await openFallbackDatabase({ file: fetched.folder.file('db'), title: `the database of ${other}` }, parts),
      );
  }
  if (names.includes('kubeadm.db'))
    donors.push(
      await openFallbackDatabase({ file: folder.file('kubeadm.db'), title: "kubeadm's copy of the database" }, parts),
    );
  return { ...held.use(await openSalvageFiles({ name: node, snap: folder.path, wal: folder.path })), donors };
}

interface Wanted {
  readonly connection: ClusterConnection;
  readonly node: string;
  readonly isWanted: (name: string) => boolean;
}

async function fetchUnchanged(wanted: Wanted, parts: SalvageContext): ReturnType<typeof fetchFiles> {
  for (let tries = 1; ; tries++)
    try {
      return await fetchFiles(wanted, parts);
    } catch (thrown) {
      if (tries === mostTries || !(thrown instanceof Failure) || thrown.reason !== 'snapshot-changed') throw thrown;
    }
}

async function fetchFiles(
  { connection, node, isWanted }: Wanted,
  { held, progress, context: { signal } }: SalvageContext,
) {
  progress.wait(`fetching the files of ${node}`);
  using session = (await openBulkTransferSession(connection, getNodeByName(connection, node), signal)).session;
  const listed = await session.get(salvageFilesPath, salvageFilesReply, { signal, timeoutMs: 30_000 });
  const files = listed.files.filter(({ name }) => isWanted(name));
  const totalBytes = files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  await using undo = new AsyncDisposableStack();
  const folder = undo.use(await PrivateTempDirectory.create(totalBytes));
  let doneBytes = 0;
  for (const { name } of files) {
    // Raft's snapshot files are needed only for their names, so create them empty.
    if (name.endsWith('.snap')) {
      await writeFile(folder.file(name), '');
      continue;
    }
    await using part = await createPartFile(folder.file(name), { expectedBytes: 0, replace: false });
    const target = `${salvageFilesPath}?${salvageFileQueryParam}=${name}`;
    for await (const piece of streamFileFromAgent(session, { target, name, signal })) {
      await part.write(piece);
      progress.bytes((doneBytes += piece.length), totalBytes);
    }
    await part.commit({ replace: false });
  }
  held.use(undo.move());
  return { folder, names: files.map(({ name }) => name) };
}
