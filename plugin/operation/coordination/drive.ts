import {
  coordinateOperation,
  failureRecordOf,
  runPhases,
  type CoordinatorContext,
} from '../../../core/coordination/coordinate.ts';
import type { CoordinatorCandidate, OperationResult, OperationGoal } from '../../../core/coordination/messages.ts';
import { claimOperationOnNodes } from '../../../core/coordination/requests.ts';
import { allSteps, type NodeStep, type Plan } from '../../../core/operation/plan.ts';
import { operationStateOf, type StepState } from '../../../core/operation/state.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { buildPreflightRequests, assertPreflightPasses } from '../needs.ts';
import { agentConnectionsOf, fetchOperationRecords } from '../session.ts';
import { assertDeadNodesUnreachable } from '../verify.ts';
import { OperationProgressDisplay } from '../view.ts';
import { respondingCandidates, fetchCoordinatorCandidates, chooseCoordinator } from './candidates.ts';
import { CoordinatorWatcher, type CoordinatorLostResult } from './follow.ts';
import { AgentConnectionRelay } from './relay.ts';

export interface ExecuteOperationOptions extends Pick<CoordinatorContext, 'plan' | 'before'> {
  readonly connection: ClusterConnection;
  readonly context: CommandContext;
  /** Called right before the first phase that stops something. Throws to end the operation there. */
  readonly beforeStopping?: (() => Promise<void>) | undefined;
  /** Step states from an earlier run, when resuming or rolling back. */
  readonly states?: ReadonlyMap<string, StepState>;
  /** Only follow this node, which is coordinating already. */
  readonly coordinator?: string;
}

interface Task {
  readonly goal: OperationGoal;
  /** The nodes of the plan that still take part. */
  readonly nodes: readonly string[];
  /** Opens the operation on the nodes. Called once it is known that somebody can coordinate it. */
  readonly open?: () => Promise<void>;
}

/** Brings an operation to its goal: a node coordinates it if one can, and otherwise this plugin does. */
export async function executeOperation(parts: ExecuteOperationOptions, task: Task): Promise<OperationResult> {
  const { connection, plan, context } = parts;
  const { terminal, signal } = context;
  const { goal, nodes } = task;
  const candidates = await fetchCoordinatorCandidates(connection, { id: plan.id, nodes }, signal);
  const known = respondingCandidates(candidates);
  const running =
    parts.coordinator ??
    known.find(({ coordinates }) => coordinates?.goal === goal && coordinates.version === (plan.version ?? 0))?.node;
  const choice = running === undefined ? chooseCoordinator(candidates, parts) : { node: running };
  // Created first, so that a Ctrl-C while the operation is being opened gets an answer too.
  using view = new OperationProgressDisplay(terminal, plan, {
    signal,
    mayContinue: connection.hasOnlyApiServer === true,
  });
  await task.open?.();

  const lastTerm = Math.max(0, ...known.map(({ term }) => term));
  const run = fromHere(parts, { ...task, view, term: lastTerm + 1 });
  const isAllDone = goal === 'done' && allSteps(plan).every(({ id }) => run.states.get(id) === 'done');
  // Only the closing is left, and the chosen node may have closed the operation already.
  if (isAllDone && running === undefined) return await coordinateOperation(run);
  if ('whyNot' in choice) {
    terminal.note(`Keep this command running: it coordinates ${plan.id} itself (${choice.whyNot}).`);
    using relay = new AgentConnectionRelay(connection);
    const isCutOff = ({ unreached }: CoordinatorCandidate) => known.some(({ node }) => unreached.includes(node));
    await relay.offerTo(known.filter(isCutOff).map(({ node }) => node));
    const objection = lastTerm > 0 ? (await claimOperationOnNodes(run.agents, run)).objection : undefined;
    if (objection !== undefined) throw objection;
    return await coordinateOperation(run);
  }

  const stopped = goal === 'done' ? await runPhases(run, phasesForPlugin(parts)) : undefined;
  if (stopped !== undefined) return stopped;
  const asksBeforeStopping = parts.beforeStopping !== undefined;
  const job = {
    term: lastTerm + 2,
    goal,
    nodes: [...nodes],
    asksBeforeStopping,
    mustFinish: connection.hasOnlyApiServer === true,
  };
  const following = { ...run, ...choice, connection, terminal, job: running === undefined ? job : undefined };
  const ending = await new CoordinatorWatcher(following).untilEnd();
  if (ending.end !== 'lost') return ending;
  const claim = { ...run.claim, term: (running === undefined ? job.term : lastTerm) + 1 };
  const mayTakeOver = ending.isRecent && connection.hasOnlyApiServer !== true && parts.coordinator === undefined;
  if (!mayTakeOver && !(signal.aborted && connection.hasOnlyApiServer !== true))
    return await readEnding(connection, run, ending);
  if (signal.aborted && ending.failure.reason !== 'coordinator-lost')
    terminal.note(
      `warning: ${choice.node} was not told to stop, and may continue with its own steps until it hears from another node`,
    );
  if (!signal.aborted)
    terminal.note(`${choice.node} no longer coordinates ${plan.id}. Keep this command running: it takes over.`);
  return await takeOver({ ...run, claim });
}

/** This plugin as the coordinator. Its `states` stay up to date, also while a node coordinates. */
function fromHere(
  { connection, plan, context: { signal }, before, beforeStopping, states: earlier }: ExecuteOperationOptions,
  { goal, nodes, view, term }: Task & { readonly view: OperationProgressDisplay; readonly term: number },
): CoordinatorContext {
  const states = new Map(earlier);
  return {
    plan,
    goal,
    nodes,
    states,
    before,
    signal,
    agents: agentConnectionsOf(connection),
    claim: { term, by: `${defaultAccessFileOwner()} (process ${process.pid})` },
    tell: (event) => {
      if (event.event === 'step-done') states.set(event.step, event.way === 'do' ? 'done' : 'undone');
      view.show(event);
    },
    requireNeeds: (steps) => assertPreflightPasses(connection, buildPreflightRequests(plan, steps), signal),
    askPlugin: async ({ about, phase }) => {
      if (about === 'stopping') await beforeStopping?.();
      else
        await assertDeadNodesUnreachable(
          connection,
          plan.phases.find(({ name }) => name === phase)?.assumes ?? [],
          signal,
        );
    },
  };
}

/** `before` must run for the uploads, so a node takes over only after their phases. */
function phasesForPlugin({ plan, before }: ExecuteOperationOptions): Plan['phases'] {
  if (before === undefined) return [];
  return plan.phases.slice(0, plan.phases.findLastIndex(({ steps }) => steps.some(isUpload)) + 1);
}

function isUpload({ does }: NodeStep): boolean {
  return does.kind === 'receive' && does.from === undefined;
}

async function takeOver(run: CoordinatorContext): Promise<OperationResult> {
  const { plan } = run;
  const { journals, objection } = await claimOperationOnNodes(run.agents, run);
  if (objection !== undefined) throw objection;
  const { steps } = operationStateOf(plan, journals);
  const states = new Map([...run.states, ...steps]);
  // A phase that has begun since we last heard shows that the silent nodes finished the phases before it.
  const newest = plan.phases.findLastIndex((phase) =>
    phase.steps.some(({ id }) => steps.has(id) && !run.states.has(id)),
  );
  const passed = run.goal === 'done' ? plan.phases.slice(0, Math.max(0, newest)) : [];
  for (const { id, node } of passed.flatMap((phase) => phase.steps)) if (!journals.has(node)) states.set(id, 'done');
  return await coordinateOperation({ ...run, states, mayBeBehind: true });
}

/** Finds out from the journals how far a lost coordinator came. */
async function readEnding(
  connection: ClusterConnection,
  { plan, goal, nodes }: CoordinatorContext,
  lost: CoordinatorLostResult,
): Promise<OperationResult> {
  const { kept } = await fetchOperationRecords(connection, plan.id, new AbortController().signal);
  const { closed, phase, served } = operationStateOf(
    plan,
    new Map([...kept].map(([node, { journal }]) => [node, journal])),
  );
  const failure = failureRecordOf(lost.failure);
  const isClosedAs = (outcome: OperationGoal) => nodes.every((node) => closed.get(node) === outcome);
  if (isClosedAs(goal)) return { end: 'finished' };
  if (isClosedAs('withdrawn')) return { end: 'withdrawn', failure };
  return { end: 'stopped', phase: (phase ?? plan.phases.at(-1))?.name ?? '', failure, served };
}
