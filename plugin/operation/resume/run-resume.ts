import { inLines, type Message } from '../../../core/errors/advice.ts';
import {
  advise,
  refusalFailure,
  catchFailure,
  exitCode,
  type ExitCode,
  Failure,
  formatFailureSummary,
} from '../../../core/errors/failure.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import { isEtcd } from '../../../core/operation/workload.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatAge } from '../../report/units.ts';
import { assumeReviewed } from '../../safety/review.ts';
import { type ActionDraft, defineRepair, type RunContext, type RepairSources } from '../propose.ts';
import { runOperation } from '../run-operation.ts';
import { type RepairFlags, runRepairOfOperation } from '../run-repair.ts';
import { updatePlanOnNodes } from '../session.ts';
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
  const { coordinator } = operation;
  const baseRunOptions = { connection, plan: assumeReviewed(operation.plan), states: operation.state.steps };
  if (coordinator !== undefined && !operation.state.undoing && deadNodes.length === 0) {
    return {
      ...baseDraft,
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
  if (operation.state.undoing) {
    throw refusalFailure({
      reason: 'being-rolled-back',
      what: `operation ${id} is being rolled back`,
      next: advise`continue the rollback: $ kubectl etcd operation rollback ${id}`,
    });
  }
  // A plan that was only prepared is stale if the cluster has changed since.
  const isOnlyPrepared = !isPastPreparation(operation);
  if (isOnlyPrepared && !(await isSafetySnapshotCurrent(connection, operation, signal))) {
    throw nothingToResumeRefusal(operation.plan, deadNodes);
  }
  const abandonedNodes = [...operation.state.closed]
    .filter(([, outcome]) => outcome === 'abandoned')
    .map(([node]) => node);
  if (abandonedNodes.length > 0) throw abandonedRefusal(operation.plan, abandonedNodes);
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
  const warning = isOnlyPrepared ? undefined : lostWritesWarning(operation, plan);
  if (warning !== undefined) notes.push(warning);
  const run = async ({ context, format, flags }: RunContext) => {
    const { terminal } = context;
    if (warning !== undefined) await confirmDestructiveAction(flags, { terminal, cluster: plan.cluster.name, signal });
    const skippedNodes = skippableUnreachableNodes(operation, neededNodes, deadNodes);
    for (const node of skippedNodes) {
      terminal.note(
        `warning: ${node} cannot be reached; it has nothing left to do, but may keep ${id} open afterwards`,
      );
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
      beforeStopping: isOnlyPrepared ? assertUnchanged : undefined,
      nodesToClose: plan.nodes.filter((node) => !skippedNodes.includes(node)),
      nodesToOpen: operation.nodesWithoutRecord.filter((node) => plan.nodes.includes(node)),
    });
  };
  return { ...baseDraft, document: plan, notes, run };
}

/**
 * How long a confirmation stays valid. The user agreed to lose any writes made until etcd stops, but expected etcd to
 * stop within seconds.
 */
const consentValidMs = 10 * 60_000;

/**
 * @returns a warning if etcd may have accepted writes for longer than `consentValidMs`. Applies only to restores, since
 * a recovery requires that no cluster is serving.
 */
function lostWritesWarning({ journals, state }: MergedOperation, plan: Plan): Message | undefined {
  const stopSteps = allSteps(plan).filter(({ does }) => does.kind === 'stop' && does.workloads.some(isEtcd));
  if (plan.kind !== 'restore' || stopSteps.every(({ id }) => state.steps.get(id) === 'done')) return undefined;
  const lastRecordMs = Math.max(...[...journals.values()].flat().map(({ at }) => Date.parse(at)));
  const idleMs = Date.now() - lastRecordMs;
  if (idleMs < consentValidMs) return undefined;
  return inLines([
    `${plan.id} stopped ${formatAge(idleMs)} ago, before all of etcd was stopped: anything written since then will be lost.`,
    advise`To see a new plan first: $ kubectl etcd operation rollback ${plan.id}; then run the same restore again.`,
  ]);
}

/** The refusal to resume an outdated plan that has stopped nothing yet. Planning again loses nothing. */
function nothingToResumeRefusal({ id, title }: Plan, deadNodes: readonly string[]): Failure {
  const deadFlag = deadNodes.length === 0 ? '' : ` --dead ${deadNodes.join(',')}`;
  return refusalFailure({
    reason: 'nothing-to-resume',
    what: `operation ${id} had not stopped anything yet, so there is nothing to resume`,
    why: `${title} was planned earlier, and the cluster may have changed since`,
    next: advise`discard it: $ ${`kubectl etcd operation rollback ${id}${deadFlag}`}; then run the command again for a new plan`,
  });
}

function clusterWrittenRefusal(): Failure {
  return refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster was written to after this restore was prepared',
    next: 'run the command again: it makes a new plan',
  });
}

/** The refusal for an operation that was abandoned on some nodes: resuming it on the rest would split the cluster. */
function abandonedRefusal({ id }: Plan, nodes: readonly string[]): Failure {
  return refusalFailure({
    reason: 'operation-closed',
    what: `operation ${id} was abandoned on ${nodes.join(', ')}, but is open on other nodes`,
    next: advise`undo it on those nodes: $ kubectl etcd operation rollback ${id}; or abandon it there too: $ kubectl etcd operation abandon ${id}`,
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
