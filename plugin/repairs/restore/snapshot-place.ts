/** The parts of a restore that depend on whether a node or this machine has the snapshot. */
import * as v from 'valibot';
import { fetchPath, dataLossDocumentSchema } from '../../../core/backup/fetch-messages.ts';
import { type DataLossDocument, compareSnapshot } from '../../../core/compare/compare-snapshot.ts';
import { Failure, messageOf, catchFailure } from '../../../core/failure.ts';
import type { SortedKeys } from '../../../core/keyspace/sorted-keys.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { type LiveKey, readKeyStream } from '../../../core/protocol/key-records.ts';
import { agentReport } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { fetchLiveKeyListing } from '../../compare/lost.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import {
  type ClusterNodeInfo,
  type ClusterConnection,
  nodesWithAgent,
  getNodeByName,
  openSession,
} from '../../connect/agent/connection.ts';
import type { ReadContext } from '../../connect/context.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import type { CheckedSnapshot } from '../../transfer/checked-snapshot.ts';
import type { BackupOnNode } from '../../transfer/on-node.ts';
import { safetySnapshotNodes } from './nodes-to-save.ts';
import type { RestorableNode } from './ready-node.ts';

const answerWithinMs = 5_000;
/** Listing millions of keys takes minutes. The session notices a dead agent by itself. */
const compareWithinMs = 3_600_000;
const stageWithinMs = 60_000;

/** The first node that answers and will take part in the restore as a member. */
export async function chooseDownloadNode(
  connection: ClusterConnection,
  spec: {
    readonly nodes?: readonly string[] | undefined;
    readonly dead: readonly string[];
    readonly via: string | undefined;
    readonly signal: AbortSignal;
  },
): Promise<ClusterNodeInfo | undefined> {
  const { nodes, dead, via = connection.fromNode, signal } = spec;
  const candidates = nodesWithAgent(connection)
    .filter(({ name }) => (nodes?.includes(name) ?? true) && !dead.includes(name))
    .sort((one, other) => Number(other.name === via) - Number(one.name === via));
  for (const node of candidates) {
    const request = { target: agentApiPath.agent, schema: agentReport, withinMs: answerWithinMs };
    const report = await catchFailure(askAgent(connection, node, request, signal));
    signal.throwIfAborted();
    if (report instanceof Failure || report.etcd === undefined) continue;
    // For an installer's own restore, the file is delivered from this machine.
    return detectEtcdInstaller([report.etcd]) === undefined ? node : undefined;
  }
  return undefined;
}

/**
 * Compares the snapshot with a responding member. If none responds, the restore still proceeds.
 * @param parts.keys the snapshot's keys, unless a node has it.
 */
export async function computeDataLoss(
  { facts, onNode }: CheckedSnapshot,
  parts: {
    readonly connection: ClusterConnection;
    readonly nodes: readonly RestorableNode[];
    readonly keys: SortedKeys;
    readonly signal: AbortSignal;
  },
): Promise<DataLossDocument> {
  const { connection, signal } = parts;
  // The member that is worth saving is also the one to compare with: one that lags would hide part of the loss.
  const [node = parts.nodes[0]?.name] = safetySnapshotNodes(parts.nodes, onNode?.node.name ?? '');
  if (node === undefined) throw new Error('a restore needs at least one node');
  const clusterUid = connection.cluster.uid;
  if (node === onNode?.node.name) {
    const options = { send: { method: 'POST', json: { clusterUid } }, timeoutMs: compareWithinMs, signal } as const;
    return await onNode.session.get(`${fetchPath.compare}?${onNode.query}`, dataLossDocumentSchema, options);
  }
  using session = await openSession(connection, getNodeByName(connection, node), signal);
  return await compareSnapshot({
    ...facts,
    revision: facts.lastRevision,
    keys: () => (onNode === undefined ? parts.keys.ascending() : keysOn(onNode, signal)),
    openLive: () => fetchLiveKeyListing(session, signal),
    node,
    clusterUid,
    signal,
  });
}

async function* keysOn(
  { session, query }: BackupOnNode,
  signal: AbortSignal,
): AsyncGenerator<LiveKey, void, undefined> {
  const { bytes } = await session.stream(`${fetchPath.keys}?${query}`, signal);
  yield* readKeyStream(bytes, { what: "the backup's keys", node: session.node });
}

/**
 * Hands the fetched backup to the operation.
 * @returns false if it has to be uploaded after all, as when the connection broke while the user read the plan.
 */
export async function stageDownloadedBackup(
  { session, query }: BackupOnNode,
  { id }: Plan,
  { terminal, signal }: ReadContext,
): Promise<boolean> {
  try {
    const options = { send: { method: 'POST', json: { operation: id } }, timeoutMs: stageWithinMs, signal } as const;
    await session.get(`${fetchPath.stage}?${query}`, v.object({}), options);
    return true;
  } catch (thrown) {
    signal.throwIfAborted();
    terminal.note(
      `The backup goes through this machine, because ${session.node} no longer has it: ${messageOf(thrown)}`,
    );
    return false;
  }
}
