/** Lookups and checks shared by the `operation` commands. */
import * as v from 'valibot';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import { hasEnrolledAgent } from '../../../core/cluster/access/register.ts';
import { inLines, joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import {
  advise,
  refusalFailure,
  formatFailureSummary,
  wrongUsageFailure,
  Failure,
} from '../../../core/base/errors/failure.ts';
import { inspect } from '../../cluster/inspect.ts';
import { askEachAgent, askAnyAgent, assertAgentsMatch } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatCount } from '../../report/format-count.ts';
import { Progress } from '../../report/progress.ts';
import { type DescribedFence, describeFences } from '../fences.ts';
import type { RepairSources } from '../propose.ts';
import { fetchMergedOperation, type MergedOperation } from './merged-operation.ts';

export { fetchMergedOperations, describeOperationState, type MergedOperation } from './merged-operation.ts';
export { phaseTimes } from '../times.ts';

/** Input of a command that acts on one operation. */
export type OperationCommandInput<Flags extends object = { readonly output?: string }> = CommandInput<Flags> & {
  readonly id: string;
};

export async function connectAndReadOperation<Result>(
  { terminal }: CommandContext,
  open: () => Promise<ClusterConnection>,
  inspect: (connection: ClusterConnection) => Promise<Result>,
): Promise<{ result: Result; connection: ClusterConnection }> {
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  return { result: await inspect(connection), connection };
}

/** Reads one operation's current state from its nodes. @throws {Failure} `unknown-operation`. */
export async function findOperation({ id, context, open }: Pick<OperationCommandInput, 'id' | 'context' | 'open'>) {
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  return await lookUpOperation(id, { open, progress, signal: context.signal });
}

type LookupSources = Pick<RepairSources, 'open' | 'progress' | 'signal'>;

/**
 * Like `findOperation`, for a planner that continues the operation.
 * @throws {Failure} `agent-too-old` or `plugin-too-old`, so that the user isn't first asked to confirm.
 */
export async function readOperation(id: string, sources: LookupSources) {
  const { operation, connection } = await lookUpOperation(id, sources);
  const nodes = connection.nodes.filter(({ name }) => operation.open && operation.journals.has(name));
  await assertAgentsMatch({ ...connection, nodes }, sources.signal);
  return { operation, connection };
}

async function lookUpOperation(id: string, { open, progress, signal }: LookupSources) {
  const connection = await open();
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  return { operation: await fetchMergedOperation(connection, id, signal), connection };
}

export function assertOperationOpen({ plan, open: isOpen, state }: MergedOperation): void {
  if (isOpen) return;
  throw refusalFailure({
    reason: 'operation-closed',
    what: `operation ${plan.id} is closed: ${[...new Set(state.closed.values())].join(', ')}`,
    next: advise`$ kubectl etcd operation show ${plan.id}`,
  });
}

/**
 * Whether the operation has, or may have, stopped anything. An operation that has only made preparations is better
 * planned again, because the cluster may have changed since then.
 */
export function isPastPreparation({ plan, state }: Pick<MergedOperation, 'plan' | 'state'>): boolean {
  // A rollback in progress counts as past preparation, unless the operation was withdrawn. A withdrawal happens before
  // anything is stopped, for example when a node stops answering.
  const isWithdrawn = [...state.closed.values()].includes('withdrawn');
  return state.touched || (state.undoing && !isWithdrawn) || !plan.phases.some(({ touches }) => touches === true);
}

export interface RequiredNodes {
  readonly dead: readonly string[];
  /** The unreachable nodes that the operation needs; see merged-operation.ts. */
  readonly neededNodes: ReadonlySet<string>;
  /** Returns the advice to show if these nodes are permanently lost. */
  readonly adviceIfLost: (nodes: readonly string[]) => Message;
}

/**
 * Checks that all needed nodes answer, and that those declared dead do not.
 * @throws {Failure} `node-not-reached`, `dead-node-answers`, `unknown-node`.
 */
export function assertNodesReachable(
  { plan, unreached: unreachableNodes }: Pick<MergedOperation, 'plan' | 'unreached'>,
  { dead: deadNodes, neededNodes, adviceIfLost }: RequiredNodes,
): void {
  const unknownNodes = deadNodes.filter((node) => !plan.nodes.includes(node));
  if (unknownNodes.length > 0) {
    throw wrongUsageFailure({
      reason: 'unknown-node',
      what: `operation ${plan.id} does not involve ${unknownNodes.join(', ')}`,
      next: `use one of: ${plan.nodes.join(', ')}`,
    });
  }
  const answeringNode = deadNodes.find((node) => !unreachableNodes.has(node));
  if (answeringNode !== undefined) {
    throw refusalFailure({
      reason: 'dead-node-answers',
      what: 'this node is listed in --dead, but its agent answers',
      node: answeringNode,
      next: 'power it off, or remove it from --dead',
    });
  }
  const unreachableEntries = [...unreachableNodes].filter(
    ([node]) => neededNodes.has(node) && !deadNodes.includes(node),
  );
  const [firstEntry] = unreachableEntries;
  if (firstEntry === undefined) return;
  const [node, { what, why, advice: next }] = firstEntry;
  const names = unreachableEntries.map(([name]) => name);
  throw refusalFailure({
    reason: 'node-not-reached',
    what: `cannot reach ${names.join(', ')}, where ${plan.id} still has work to do`,
    node,
    why: formatFailureSummary({ what, why }),
    next: inLines(
      [
        next,
        advise`if the node is gone for good and powered off: ${adviceIfLost([...deadNodes, ...names].sort())}`,
      ].filter(Boolean),
    ),
  });
}

/** Lists the nodes that must not run etcd, according to the first agent that answers. Empty if none answers. */
export async function listFences(connection: ClusterConnection, signal: AbortSignal): Promise<DescribedFence[]> {
  try {
    const state = await askAnyAgent(connection, accessApi.state.request(), signal);
    const fences = describeFences(state, [state]);
    const isDoubtful = fences.some(
      ({ fence, unenforced }) => unenforced && hasEnrolledAgent(state.register, fence.node),
    );
    // Another agent may have reached the node.
    return isDoubtful ? describeFences(state, await fetchAccessStates(connection, signal)) : fences;
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    return [];
  }
}

/** The access states of the agents that answer. */
export async function fetchAccessStates(connection: ClusterConnection, signal: AbortSignal): Promise<AccessState[]> {
  const replies = await askEachAgent(connection, accessApi.state.request(), signal);
  return [...replies.values()].flatMap((reply) => (reply instanceof Failure ? [] : reply));
}

/** Describes a fenced node and how to bring it back. */
export function describeFencedNode({ fence: { node, operation, at: fencedAt }, unenforced }: DescribedFence): Message {
  if (unenforced !== undefined) return advise`${operation}   ${unenforced.what}; ${unenforced.next}`;
  return joinAdvice(
    [
      `${operation}   ${node} has been fenced since ${fencedAt}: once its agent learns of that, it keeps etcd and the API server stopped, and the old data untouched. `,
      advise`Reinstalling the agent does not lift a fence. To bring it back: $ kubectl etcd member rejoin ${node}`,
    ],
    '',
  );
}

/**
 * Matches only the result of the `safeguard` step. Other steps report the revision of the new data, not of the existing
 * cluster.
 */
const safeguardResultSchema = v.object({ revision: v.number(), clusterId: v.string() });
/** The revision of an etcd that has never been written to. */
const emptyRevision = 1;

/** The highest revision in the safety snapshots taken before anything was stopped; undefined if there are none yet. */
function safetySnapshotRevision({ journals }: Pick<MergedOperation, 'journals'>): number | undefined {
  const revisions = [...journals.values()].flat().flatMap((record) => {
    const result = record.event === 'done' ? v.safeParse(safeguardResultSchema, record.result) : undefined;
    return result?.success === true ? [result.output.revision] : [];
  });
  return revisions.length === 0 ? undefined : Math.max(...revisions);
}

/**
 * Whether every node of the operation confirms that nothing was written since the safety snapshot. False if any node's
 * revision is unknown.
 */
export async function isSafetySnapshotCurrent(
  connection: ClusterConnection,
  operation: MergedOperation,
  signal: AbortSignal,
): Promise<boolean> {
  const revision = safetySnapshotRevision(operation);
  if (revision === undefined) return false;
  const { nodeStates } = await inspect(connection, ['state'], { signal });
  const revisions = new Map(nodeStates.map(({ node, raft }) => [node, raft?.revision]));
  return operation.plan.nodes.every((node) => [revision, emptyRevision].includes(revisions.get(node) ?? NaN));
}
