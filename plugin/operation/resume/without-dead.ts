/**
 * Rewrites a plan to resume or roll back after a node is lost for good mid-operation. Pure: uses only the plan and the
 * surviving journals.
 */
import { inLines, type Message } from '../../../core/advice.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import type { ClusterIdentity } from '../../../core/operation/identity.ts';
import {
  allSteps,
  stepsOnNode,
  type Phase,
  type NodeStep,
  type Plan,
  type Step,
  type StepOfKind,
} from '../../../core/operation/plan.ts';
import type { OperationState, StepState } from '../../../core/operation/state.ts';
import { deadNodeAssumptions } from '../assumptions.ts';

type States = ReadonlyMap<string, StepState>;
type Named = Pick<ClusterIdentity['members'][number], 'id' | 'name' | 'peerUrls'>;

/**
 * Continues a restore without dead nodes: drops their steps, moves shared steps to other nodes, fences them, and
 * removes them from the new cluster.
 * @param states the step states on the remaining nodes.
 * @throws {Failure} `all-nodes-needed`, `not-prepared`, `no-quorum-left`.
 */
export function planWithoutDeadNodes(plan: Plan, dead: readonly string[], states: States): Plan {
  const living = plan.nodes.filter((node) => !dead.includes(node));
  const left = restrictPlanToNodes(plan, living);
  assertRestore(plan, dead);
  assertPrepared(left, dead, states);
  const gone = membersOf(plan, dead);
  assertQuorum(plan, living, dead, states);
  const first = living[0] ?? '';
  const version = (plan.version ?? 1) + 1;
  const label = dead.join('-');
  const begun = ({ id, node }: NodeStep) => living.includes(node) && (states.get(id) ?? 'open') !== 'open';
  /** Whether a later phase has begun. If so, the named phase is done on every node, including the dead ones. */
  const isPassed = (name: string) => {
    const at = plan.phases.findIndex((phase) => phase.name === name);
    return plan.phases.slice(at + 1).some(({ steps }) => steps.some(begun));
  };

  const newSteps = new Map<string, NodeStep[]>();
  const add = (phase: string, node: string, does: Step) => {
    const before = newSteps.get(phase) ?? [];
    const same = before.filter((each) => each.node === node && each.does.kind === does.kind).length;
    const id = `${phase}.${node}.${does.kind}${same === 0 ? '' : same + 1}-without-${label}`;
    newSteps.set(phase, [...before, { id, node, does }]);
  };
  // Repeat any member removals assigned to the dead nodes, since we can't tell whether they happened.
  const removed = allSteps(plan).flatMap(({ node, does }) =>
    dead.includes(node) && does.kind === 'member-remove' ? [does.member] : [],
  );
  // Every node records the fence, as in any plan, so that any survivor can lift it.
  for (const node of living) add('fence', node, { kind: 'fence', nodes: [...dead], by: plan.by });
  for (const member of [...gone, ...removed]) add('remove-members', first, { kind: 'member-remove', member });

  const dropped = new Set<string>();
  if (!isPassed('check'))
    for (const { id, node, does } of allSteps(plan)) {
      const checked = withoutMembers(does, gone);
      if (checked === undefined) continue;
      dropped.add(id);
      add('check', living.includes(node) ? node : first, checked);
    }
  const serving = living.find((node) => apiServerOn(left, node) !== undefined);
  const start = serving === undefined ? undefined : apiServerOn(left, serving);
  const lost = (name: string) => !isPassed(name) && hasStepOn(plan, name, dead);
  if (serving !== undefined && start !== undefined) {
    if (lost('start-api-server')) add('start-api-server', serving, start);
    const canary = allSteps(plan).find(({ does }) => does.kind === 'canary');
    if (canary !== undefined && dead.includes(canary.node) && start.apiServer !== undefined)
      add('start-control-plane', serving, { kind: 'canary', apiServer: start.apiServer });
  }

  for (const { node, does } of allSteps(plan))
    if (does.kind === 'record-cluster' && dead.includes(node)) add('start-control-plane', first, does);

  const peerUrls = new Map(gone.map(({ name, peerUrls: urls }) => [nodeOf(plan, name), urls]));
  const silent = deadNodeAssumptions(
    living,
    dead.map((node) => ({ node, urls: peerUrls.get(node) ?? [] })),
  );
  const phases = withPhases(plan).map((phase): Phase => ({
    ...phase,
    assumes: [
      ...(phase.assumes ?? []).filter(({ node }) => living.includes(node)),
      ...(['start-etcd', 'start-api-server'].includes(phase.name) ? silent : []),
    ],
    steps: [
      ...phase.steps.filter(({ id, node }) => living.includes(node) && !dropped.has(id)),
      ...(newSteps.get(phase.name) ?? []),
    ],
  }));
  return {
    ...plan,
    version,
    nodes: living,
    leftOut: [...(plan.leftOut ?? []), ...dead.map((node) => ({ node, declaredDead: true }))],
    phases: phases.filter(({ steps }) => steps.length > 0),
    aftermath: [...dead.map(aftermathOfDead), ...(plan.aftermath ?? [])],
  };
}

/** The plan with only these nodes' steps. */
export function restrictPlanToNodes(plan: Plan, nodes: readonly string[]): Plan {
  const phases = plan.phases.map((phase) => ({ ...phase, steps: nodes.flatMap((node) => stepsOnNode(phase, node)) }));
  return { ...plan, nodes: [...nodes], phases: phases.filter(({ steps }) => steps.length > 0) };
}

/**
 * Whether an API server may have served the new data. The one on a dead node may have done so if all earlier phases are
 * done on the surviving nodes.
 */
export function mayHaveServedNewData(plan: Plan, dead: readonly string[], { steps, served }: OperationState): boolean {
  if (served) return true;
  const at = plan.phases.findIndex((phase) => phase.servesNewData === true && hasStepOn(plan, phase.name, dead));
  if (at === -1) return false;
  const before = plan.phases.slice(0, at).flatMap((phase) => phase.steps);
  return before.every(({ id, node }) => dead.includes(node) || steps.get(id) === 'done');
}

function assertRestore({ id, kind }: Plan, dead: readonly string[]): void {
  if (kind === 'restore') return;
  throw refusalFailure({
    reason: 'all-nodes-needed',
    what: `operation ${id} cannot continue without ${dead.join(', ')}: only a restore can continue without some of its nodes`,
    next: inLines(deadNodeAdvice(id, dead)),
  });
}

/** Advice for an operation that cannot continue without its dead nodes. The last option always works. */
export function deadNodeAdvice(id: string, dead: readonly string[]): Message[] {
  return [
    advise`$ kubectl etcd operation rollback ${id} --dead ${dead.join(',')}`,
    advise`if it cannot be rolled back, close it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd status`,
  ];
}

function assertPrepared(left: Plan, dead: readonly string[], states: States): void {
  const preparing = left.phases.filter(({ touches }) => touches !== true).flatMap(({ steps }) => steps);
  if (preparing.every(({ id }) => states.get(id) === 'done')) return;
  const names = dead.join(',');
  throw refusalFailure({
    reason: 'not-prepared',
    what: `operation ${left.id} was interrupted before all nodes were prepared, so it cannot be resumed without ${names}`,
    next: advise`$ ${`kubectl etcd operation rollback ${left.id} --dead ${names}`}; then restore again, with --dead ${names}`,
  });
}

/**
 * Refuses unless a majority of the members survive. The restored data lists every member of the plan, so a majority is
 * needed both to serve and to remove the dead members.
 */
function assertQuorum(plan: Plan, living: readonly string[], dead: readonly string[], states: States): void {
  const removed = allSteps(plan).flatMap(({ id, does }) =>
    does.kind === 'member-remove' && states.get(id) === 'done' ? [does.member] : [],
  );
  const members = identityOf(plan).length - removed.length;
  if (living.length >= Math.floor(members / 2) + 1) return;
  const names = dead.join(',');
  throw refusalFailure({
    reason: 'no-quorum-left',
    what: `without ${dead.join(', ')} the new cluster has no quorum: it needs a majority of its ${members} members`,
    next: inLines([
      advise`$ ${`kubectl etcd operation rollback ${plan.id} --dead ${names}`}`,
      `then restore again, with --nodes ${living.join(',')} --dead ${names}`,
    ]),
  });
}

/** The members of the new cluster, as built. */
function identityOf(plan: Plan): readonly Named[] {
  for (const { does } of allSteps(plan)) if (does.kind === 'build') return does.identity.members;
  return [];
}

function membersOf(plan: Plan, nodes: readonly string[]): Named[] {
  return allSteps(plan).flatMap(({ node, does }) => {
    if (does.kind !== 'build' || !nodes.includes(node)) return [];
    return does.identity.members.filter(({ name }) => name === does.name);
  });
}

function nodeOf(plan: Plan, member: string): string {
  return allSteps(plan).find(({ does }) => does.kind === 'build' && does.name === member)?.node ?? member;
}

/** Rewrites a cluster-wide step for the surviving members. Undefined for other steps. */
function withoutMembers(does: Step, gone: readonly Named[]): Step | undefined {
  if (does.kind === 'disarm' || does.kind === 'write') return does;
  if (does.kind !== 'check' && does.kind !== 'defragment') return undefined;
  const names = new Set(gone.map(({ name }) => name));
  const endpoints = does.endpoints.filter(({ name }) => !names.has(name));
  if (does.kind === 'defragment') return { ...does, endpoints };
  const members = does.identity.members.filter(({ name }) => !names.has(name));
  return { ...does, endpoints, identity: { ...does.identity, members } };
}

/** A step that starts only the node's API server, derived from its `start` step. */
function apiServerOn(plan: Plan, node: string): StepOfKind<'start'> | undefined {
  for (const { node: on, does } of allSteps(plan))
    if (on === node && does.kind === 'start' && does.apiServer !== undefined)
      return { ...does, workloads: does.workloads.filter(({ component }) => component === 'kube-apiserver') };
  return undefined;
}

function hasStepOn(plan: Plan, name: string, nodes: readonly string[]): boolean {
  return plan.phases.some((phase) => phase.name === name && phase.steps.some(({ node }) => nodes.includes(node)));
}

/** Inserts the extra phases: `fence` before anything starts, and `remove-members` before the check. */
function withPhases({ phases }: Plan): Phase[] {
  const has = (name: string) => phases.some((phase) => phase.name === name);
  return phases.flatMap((phase) => [
    ...(phase.name === 'start-etcd' && !has('fence')
      ? [{ name: 'fence', what: 'nodes that are gone must not run etcd when they return', touches: true, steps: [] }]
      : []),
    ...(phase.name === 'check' && !has('remove-members')
      ? [{ name: 'remove-members', what: 'nodes that are gone leave the new cluster', touches: true, steps: [] }]
      : []),
    phase,
  ]);
}

function aftermathOfDead(node: string) {
  return {
    what: `${node} was declared dead during the operation, and is fenced. Once its agent runs again and reaches another agent, it stops etcd and the API server, and leaves its data untouched`,
    next: advise`$ kubectl etcd member rejoin ${node}`,
  };
}
