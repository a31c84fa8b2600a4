import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import {
  refusalFailure,
  catchFailure,
  exitCode,
  type ExitCode,
  Failure,
  formatFailureSummary,
} from '../../../core/base/errors/failure.ts';
import { operationKinds } from '../../../core/cluster/operation/kinds.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { assumeReviewed } from '../../safety/review.ts';
import { currentCoordinator, fetchCoordinatorCandidates } from '../coordination/candidates.ts';
import { type ActionDraft, defineRepair, type RunContext, type RepairSources } from '../propose.ts';
import { runOperation } from '../run-operation.ts';
import { type RepairFlags, runRepairOfOperation } from '../run-repair.ts';
import { updatePlanOnNodes } from '../session.ts';
import { describeStops } from '../stakes.ts';
import { assertDeadMembersUnreachable } from '../dead-members.ts';
import { canFenceReach, unfencedWarnings } from '../fences.ts';
import { isAlreadyDone, reportAlreadyDone } from './already-ended.ts';
import {
  fetchAccessStates,
  assertOperationOpen,
  assertNodesReachable,
  isPastPreparation,
  type OperationCommandInput,
  readOperation,
  isSafetySnapshotCurrent,
} from './find-operation.ts';
import {
  fetchMergedOperation,
  type MergedOperation,
  skippableUnreachableNodes,
  nodesNeededToResume,
} from './merged-operation.ts';
import { assertSafeToContinue } from './safe-to-continue.ts';
import { lostConsentWarning, nothingToResumeRefusal, resumeRefusal } from './refusals.ts';
import { planWithoutDeadNodes, deadNodeAdvice } from './without-dead.ts';

interface ResumeRequest {
  readonly id: string;
  /** Nodes that are gone for good, and are left out. */
  readonly dead?: readonly string[] | undefined;
}

/** Continues an interrupted operation. */
export const proposeResume = defineRepair(draftResume);

export function runResume(input: OperationCommandInput<RepairFlags & Omit<ResumeRequest, 'id'>>): Promise<ExitCode> {
  return runRepairOfOperation(proposeResume, { id: input.id, dead: input.flags.dead }, input);
}

async function draftResume({ id, dead: deadNodes = [] }: ResumeRequest, sources: RepairSources): Promise<ActionDraft> {
  const { signal } = sources;
  const { operation, connection } = await readOperation(id, sources);
  const baseDraft = { is: 'action', lines: `${id} can be resumed.\n`, document: operation.plan } as const;
  if (isAlreadyDone(operation)) {
    return {
      ...baseDraft,
      lines: `${id} is done already.\n`,
      run: ({ context, format }) => Promise.resolve(reportAlreadyDone(operation, format, context.terminal)),
    };
  }
  assertOperationOpen(operation);
  const answeringNodes = { id, nodes: [...operation.journals.keys()], peers: [] };
  const coordinator =
    operation.coordinator &&
    currentCoordinator(await fetchCoordinatorCandidates(connection, answeringNodes, signal))?.node;
  const baseRunOptions = { connection, plan: assumeReviewed(operation.plan), states: operation.state.steps };
  const done = operationKinds[operation.plan.kind].successVerb;
  const change = { done, connection, plan: operation.plan, unreachableNodes: operation.unreached };
  if (coordinator !== undefined && !operation.state.undoing && deadNodes.length === 0) {
    return {
      ...baseDraft,
      change,
      run: async (runContext) => {
        const { terminal } = runContext.context;
        terminal.note(`${id} is still running, coordinated by ${coordinator}; following it.`);
        const outcome = await catchFailure(
          runOperation({ ...baseRunOptions, ...runContext, coordinator, nodesToOpen: [] }),
        );
        if (!(outcome instanceof Failure)) return outcome;
        // `doctor --fix` only needs the operation to be closed, so a withdrawal by the coordinator counts as success.
        const mayBeWithdrawn = sources.consent.isAutomatic === true && outcome.exit === exitCode.refused;
        if (!mayBeWithdrawn || (await fetchMergedOperation(connection, id, signal)).open) throw outcome;
        terminal.note(`${id} was withdrawn before it stopped anything: ${formatFailureSummary(outcome)}`);
        return exitCode.done;
      },
    };
  }
  const neededNodes = nodesNeededToResume(operation);
  assertNodesReachable(operation, {
    dead: deadNodes,
    neededNodes,
    adviceIfLost: (nodes) => adviceForLostNodes(operation.plan, nodes),
  });
  // A plan that was only prepared may be stale, unless nothing was written since. Only the user can accept that risk.
  const isOnlyPrepared = !isPastPreparation(operation);
  const isUnchanged = isOnlyPrepared && (await isSafetySnapshotCurrent(connection, operation, signal));
  const refusal = resumeRefusal(operation, { deadNodes, isUnchanged });
  if (refusal !== undefined) throw refusal;
  if (isOnlyPrepared && !isUnchanged && sources.consent.isStrict === true) {
    throw nothingToResumeRefusal(operation.plan, deadNodes);
  }
  const survivors = { ...connection, nodes: connection.nodes.filter(({ name }) => !deadNodes.includes(name)) };
  const accessStates = deadNodes.length === 0 ? [] : await fetchAccessStates(survivors, signal);
  const cutOffNodes = deadNodes.filter((node) => !canFenceReach(node, accessStates));
  const plan =
    deadNodes.length === 0
      ? operation.plan
      : planWithoutDeadNodes(operation.plan, deadNodes, operation.state.steps, cutOffNodes);
  const notes: Message[] = [];
  if (deadNodes.length > 0) {
    await assertDeadMembersUnreachable(connection, operation.plan, deadNodes, signal);
    notes.push(
      `${id} continues without ${deadNodes.join(', ')}: ${cutOffNodes.length === 0 ? 'fenced, and ' : ''}not in the new cluster. The others: ${plan.nodes.join(', ')}.`,
      ...unfencedWarnings({ leftOut: cutOffNodes.map((node) => ({ node, declaredDead: true, isCutOff: true })) }).map(
        (warning) => `warning: ${warning}`,
      ),
    );
  }
  await assertSafeToContinue(connection, operation, signal);
  const warning = isUnchanged ? undefined : lostConsentWarning(operation, deadNodes);
  const openPhases = plan.phases.map((phase) => ({
    ...phase,
    steps: phase.steps.filter((step) => operation.state.steps.get(step.id) !== 'done'),
  }));
  // The warning, or else `doctor`, says what is lost.
  const stakes = { cluster: plan.cluster.name, stops: describeStops(openPhases), warning };
  const run = async ({ context, format }: RunContext) => {
    const { terminal } = context;
    const skippedNodes = skippableUnreachableNodes(operation, neededNodes, deadNodes);
    for (const node of skippedNodes) {
      terminal.note(`${node} cannot be reached; it has nothing left to do, but may keep ${id} open afterwards`);
    }
    const assertUnchanged = async () => {
      if (!(await isSafetySnapshotCurrent(connection, operation, signal))) throw clusterWrittenRefusal();
    };
    await updatePlanOnNodes(connection, plan, nodesWithOlderPlan(operation, plan), signal);
    return await runOperation({
      ...baseRunOptions,
      plan: assumeReviewed(plan),
      context,
      format,
      beforeStopping: isUnchanged ? assertUnchanged : undefined,
      nodesToClose: plan.nodes.filter((node) => !skippedNodes.includes(node)),
      nodesToOpen: operation.nodesWithoutRecord.filter((node) => plan.nodes.includes(node)),
    });
  };
  const asks = warning !== undefined || sources.consent.isAutomatic === true;
  return { ...baseDraft, document: plan, notes, stakes: asks ? stakes : undefined, run, change: { ...change, plan } };
}

function clusterWrittenRefusal(): Failure {
  return refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster was written to after this restore was prepared',
    next: 'run the command again: it makes a new plan',
  });
}

/** The hint for what to do without these nodes. Only a restore can resume without a node. */
function adviceForLostNodes({ id, kind }: Plan, nodes: readonly string[]): Message {
  if (kind === 'restore') return `the same command with --dead ${nodes.join(',')}`;
  return inLines(deadNodeAdvice(id, nodes));
}

/** Nodes with an older version of the plan, including any that missed an earlier update. */
function nodesWithOlderPlan({ plans }: MergedOperation, plan: Plan): string[] {
  return plan.nodes.filter((node) => plans.has(node) && (plans.get(node)?.version ?? 0) < (plan.version ?? 0));
}
