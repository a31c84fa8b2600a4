/** Finds the `operation` commands that would be accepted for an operation, so that the report can offer them. */
import { catchFailure, type Failure } from '../../../core/base/errors/failure.ts';
import { inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { type MergedOperation, nodesNeededToResume, nodesNeededToRollBack } from './merged-operation.ts';
import { lostConsentWarning, quorumLossRefusal, resumeRefusal, rollbackRefusal } from './refusals.ts';
import { mayHaveServedNewData, withoutDeadNodesRefusal } from './without-dead.ts';

/** An `operation` command that will be accepted. */
export interface Way {
  readonly command: 'resume' | 'rollback' | 'abandon';
  /** What the command does, such as `undo it`. */
  readonly what: string;
  /** The silent nodes that must answer first. */
  readonly awaited?: readonly string[];
  /** The silent nodes that the command declares dead. */
  readonly dead?: readonly string[];
  /** Set to continue a rollback that began with `--force`. */
  readonly force?: boolean;
  /** Whether the command asks for the cluster's name. */
  readonly asks: boolean;
}

export interface Ways {
  readonly ways: readonly Way[];
  /** Why the operation can't be rolled back, if it is open. */
  readonly whyNoWayBack?: string | undefined;
}

interface FindWaysOptions {
  readonly connection: ClusterConnection;
  readonly signal: AbortSignal;
  /** Set if the caller has begun a rollback, which the journals can't show if their nodes are silent. */
  readonly isRollingBack?: boolean;
}

/** Finds the commands that continue, undo or close an operation. Those that declare no node dead come first. */
export async function findWays(operation: MergedOperation, options: FindWaysOptions): Promise<Ways> {
  const { state, coordinator, journals, unreached } = operation;
  const outcomes = new Set(state.closed.values());
  if (outcomes.has('done') || (!operation.open && outcomes.size > 0)) return { ways: waysToClose(operation) };
  if (coordinator !== undefined) {
    return { ways: [{ command: state.undoing ? 'rollback' : 'resume', what: 'follow it', asks: state.undoing }] };
  }
  const resumeWays = options.isRollingBack === true ? [] : waysToResume(operation);
  const { ways: rollbackWays, whyNoWayBack } = await waysToRollBack(operation, options);
  const candidates = [...resumeWays, ...rollbackWays];
  const waysWithAllNodes = candidates.filter(({ dead }) => dead === undefined);
  // Declaring nodes dead works only through a node that has a journal.
  if (journals.size === 0) return { ways: waysWithAllNodes, whyNoWayBack };
  const ways = [...waysWithAllNodes, ...candidates.filter(({ dead }) => dead !== undefined)];
  const worksNow = ({ awaited = [] }: Way) => awaited.length === 0;
  if (!ways.some(worksNow)) {
    ways.push({ command: 'abandon', what: 'close it as it is', asks: true, dead: [...unreached.keys()] });
  }
  return { ways, whyNoWayBack };
}

/** Resuming once the silent nodes answer, and resuming without them if the plan allows that. */
function waysToResume(operation: MergedOperation): Way[] {
  if (resumeRefusal(operation) !== undefined) return [];
  const { plan, state } = operation;
  const silentNodes = [...nodesNeededToResume(operation)];
  const resume = { command: 'resume', what: 'resume it', asks: lostConsentWarning(operation) !== undefined } as const;
  const ways: Way[] = [{ ...resume, awaited: silentNodes }];
  if (silentNodes.length > 0 && withoutDeadNodesRefusal(plan, silentNodes, state.steps) === undefined) {
    ways.push({ ...resume, dead: silentNodes });
  }
  return ways;
}

/** Rolling back once the silent nodes answer, and rolling back without them. */
async function waysToRollBack(
  operation: MergedOperation,
  { connection, signal, isRollingBack = false }: FindWaysOptions,
): Promise<Ways> {
  const { plan, state, unreached } = operation;
  const hasBegunUndo = isRollingBack || [...state.steps.values()].some((step) => ['undoing', 'undone'].includes(step));
  // A rollback that began after the new data was served was forced, and needs the flag again.
  const force = hasBegunUndo && mayHaveServedNewData(plan, [...unreached.keys()], state);
  const answeringNodes = connection.nodes.filter(({ name }) => !unreached.has(name));
  const inspectAnsweringNodes = () => inspect({ ...connection, nodes: answeringNodes }, ['state'], { signal });
  // A failed inspection counts as a refusal, because `rollback` would fail in the same way.
  const refusal =
    rollbackRefusal(operation, { force }) ??
    (await catchFailure(quorumLossRefusal(operation, inspectAnsweringNodes, signal)));
  if (refusal !== undefined) return { ways: [], whyNoWayBack: describeRollbackRefusal(operation, refusal) };
  const silentNodes = [...nodesNeededToRollBack(operation)];
  const what = hasBegunUndo ? 'finish undoing it' : 'undo it';
  const rollback = { command: 'rollback', what, force, asks: true } as const;
  const ways: Way[] = [{ ...rollback, awaited: silentNodes }];
  if (silentNodes.length > 0) ways.push({ ...rollback, dead: silentNodes });
  return { ways };
}

/** The ways for an operation that has ended, but may still be open on some nodes. */
function waysToClose({ state, open, unreached }: MergedOperation): Way[] {
  const outcomes = new Set(state.closed.values());
  const awaited = [...unreached.keys()];
  const isClosedEverywhere = !open && awaited.length === 0;
  if (outcomes.has('done')) {
    const what = isClosedEverywhere ? 'it has finished; see its result' : 'close the operation there';
    return [{ command: 'resume', what, awaited, asks: false }];
  }
  if (isClosedEverywhere) return [];
  return outcomes.has('abandoned')
    ? [{ command: 'abandon', what: 'close the operation there', awaited, asks: true }]
    : [{ command: 'rollback', what: 'undo it there', awaited, asks: true }];
}

function describeRollbackRefusal({ plan, state, unreached }: MergedOperation, { reason, what }: Failure): string {
  if (reason === 'nothing-before') return 'there is no way back: no node had data before';
  if (reason !== 'already-served') return `there is no way back: ${what}`;
  const { whyNoRollback } = getOperationKindMessages(plan);
  return state.served || unreached.size === 0
    ? `there is no way back: ${whyNoRollback}`
    : `there may be no way back: ${whyNoRollback} on ${[...unreached.keys()].join(', ')}`;
}

/** What the journals allow, if the silent nodes come back. For `operation list -o json`. */
export function allowedCommands(operation: MergedOperation): { canResume: boolean; canRollBack: boolean } {
  return {
    // Age alone doesn't rule out a resume, because etcd may have had no writes since.
    canResume: operation.open && resumeRefusal(operation, { isUnchanged: true }) === undefined,
    canRollBack: operation.open && rollbackRefusal(operation) === undefined,
  };
}
