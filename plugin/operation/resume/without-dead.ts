/**
 * Rewrites a plan to resume or roll back after a node is lost for good mid-operation. Pure: uses only the plan and the
 * surviving journals.
 */
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { ClusterIdentity } from '../../../core/cluster/operation/identity.ts';
import {
  allSteps,
  stepsOnNode,
  type Phase,
  type NodeStep,
  type Plan,
  type Step,
  type StepOfKind,
} from '../../../core/cluster/operation/plan.ts';
import type { OperationState, StepState } from '../../../core/cluster/operation/state.ts';
import { nodeAtUrls } from '../../connect/ssh/guess-destinations.ts';
import { deadNodeAssumptions } from '../assumptions.ts';
import { cutOffFollowUp } from '../fences.ts';

type StepStates = ReadonlyMap<string, StepState>;
type PlannedMember = Pick<ClusterIdentity['members'][number], 'id' | 'name' | 'peerUrls'>;

/**
 * Continues a restore without dead nodes: drops their steps, moves shared steps to other nodes, fences them, and
 * removes them from the new cluster.
 * @param states the step states on the remaining nodes.
 * @param cutOffNodes the dead nodes that a fence isn't known to reach.
 * @throws {Failure} `all-nodes-needed`, `not-prepared`, `no-quorum-left`.
 */
export function planWithoutDeadNodes(
  plan: Plan,
  deadNodes: readonly string[],
  states: StepStates,
  cutOffNodes: readonly string[] = [],
): Plan {
  const refusal = withoutDeadNodesRefusal(plan, deadNodes, states);
  if (refusal !== undefined) throw refusal;
  const survivors = plan.nodes.filter((node) => !deadNodes.includes(node));
  const survivorPlan = restrictPlanToNodes(plan, survivors);
  const deadMembers = plannedMembersOnNodes(plan, deadNodes);
  const firstSurvivor = survivors[0] ?? '';
  const machineOf = (node: string) => nodeAtUrls(node, plannedMembersOnNodes(plan, [node])[0]?.peerUrls);
  const version = (plan.version ?? 1) + 1;
  const stepIdSuffix = deadNodes.join('-');
  const hasBegun = ({ id, node }: NodeStep) => survivors.includes(node) && (states.get(id) ?? 'open') !== 'open';
  /** Whether a later phase has begun. If so, the named phase is done on every node, including the dead ones. */
  const isPastPhase = (name: string) => {
    const phaseIndex = plan.phases.findIndex((phase) => phase.name === name);
    return plan.phases.slice(phaseIndex + 1).some(({ steps }) => steps.some(hasBegun));
  };

  const newSteps = new Map<string, NodeStep[]>();
  const addStep = (phase: string, node: string, action: Step) => {
    const existingSteps = newSteps.get(phase) ?? [];
    const duplicateCount = existingSteps.filter((step) => step.node === node && step.does.kind === action.kind).length;
    const id = `${phase}.${node}.${action.kind}${duplicateCount === 0 ? '' : duplicateCount + 1}-without-${stepIdSuffix}`;
    newSteps.set(phase, [...existingSteps, { id, node, does: action }]);
  };
  // Repeat any member removals assigned to the dead nodes, since we can't tell whether they happened.
  const removedMembers = allSteps(plan).flatMap(({ node, does: step }) =>
    deadNodes.includes(node) && step.kind === 'member-remove' ? [step.member] : [],
  );
  // Every node records the fence, as in any plan, so that any survivor can lift it.
  for (const node of survivors) addStep('fence', node, { kind: 'fence', nodes: [...deadNodes], by: plan.by });
  for (const member of [...deadMembers, ...removedMembers]) {
    addStep('remove-members', firstSurvivor, { kind: 'member-remove', member });
  }

  const droppedStepIds = new Set<string>();
  if (!isPastPhase('check')) {
    for (const { id, node, does: step } of allSteps(plan)) {
      const rewrittenStep = withoutMembers(step, deadMembers);
      if (rewrittenStep === undefined) continue;
      droppedStepIds.add(id);
      addStep('check', survivors.includes(node) ? node : firstSurvivor, rewrittenStep);
    }
  }
  const apiServerNode = survivors.find((node) => apiServerStartStep(survivorPlan, node) !== undefined);
  const startStep = apiServerNode === undefined ? undefined : apiServerStartStep(survivorPlan, apiServerNode);
  const isPendingOnDeadNode = (name: string) => !isPastPhase(name) && hasStepOn(plan, name, deadNodes);
  if (apiServerNode !== undefined && startStep !== undefined) {
    if (isPendingOnDeadNode('start-api-server')) addStep('start-api-server', apiServerNode, startStep);
    const canaryStep = allSteps(plan).find(({ does }) => does.kind === 'canary');
    if (canaryStep !== undefined && deadNodes.includes(canaryStep.node) && startStep.apiServer !== undefined) {
      addStep('start-control-plane', apiServerNode, { kind: 'canary', apiServer: startStep.apiServer });
    }
    for (const { node, does } of allSteps(plan)) {
      if (does.kind !== 'record-settings' || !deadNodes.includes(node) || startStep.apiServer === undefined) continue;
      addStep('record', apiServerNode, { ...does, apiServer: startStep.apiServer });
    }
  }

  for (const { node, does: step } of allSteps(plan)) {
    if (step.kind === 'record-cluster' && deadNodes.includes(node)) addStep('start-control-plane', firstSurvivor, step);
  }

  const peerUrlsByNode = new Map(deadMembers.map(({ name, peerUrls: urls }) => [nodeOfMember(plan, name), urls]));
  const deadAssumptions = deadNodeAssumptions(
    survivors,
    deadNodes.map((node) => ({ node, urls: peerUrlsByNode.get(node) ?? [] })),
  );
  const phases = withExtraPhases(plan).map((phase): Phase => ({
    ...phase,
    assumes: [
      ...(phase.assumes ?? []).filter(({ node }) => survivors.includes(node)),
      ...(['start-etcd', 'start-api-server'].includes(phase.name) ? deadAssumptions : []),
    ],
    steps: [
      ...phase.steps.filter(({ id, node }) => survivors.includes(node) && !droppedStepIds.has(id)),
      ...(newSteps.get(phase.name) ?? []),
    ],
  }));
  return {
    ...plan,
    version,
    nodes: survivors,
    leftOut: [...(plan.leftOut ?? []), ...deadNodes.map((node) => ({ node, declaredDead: true }))],
    phases: phases.filter(({ steps }) => steps.length > 0),
    aftermath: [
      ...deadNodes.map((node) =>
        cutOffNodes.includes(node) ? cutOffFollowUp(machineOf(node), machineOf(firstSurvivor)) : deadNodeFollowUp(node),
      ),
      ...(plan.aftermath ?? []),
    ],
  };
}

/** The plan with only these nodes' steps. */
export function restrictPlanToNodes(plan: Plan, nodes: readonly string[]): Plan {
  const phases = plan.phases.map((phase) => ({ ...phase, steps: nodes.flatMap((node) => stepsOnNode(phase, node)) }));
  return { ...plan, nodes: [...nodes], phases: phases.filter(({ steps }) => steps.length > 0) };
}

/**
 * Whether an API server may have served the new data. We can't read a dead node's journal, so we assume that its API
 * server has started once the surviving nodes have finished all earlier phases.
 */
export function mayHaveServedNewData(
  plan: Plan,
  deadNodes: readonly string[],
  { steps, served }: OperationState,
): boolean {
  if (served) return true;
  const phaseIndex = plan.phases.findIndex(
    (phase) => phase.servesNewData === true && hasStepOn(plan, phase.name, deadNodes),
  );
  if (phaseIndex === -1) return false;
  const earlierSteps = plan.phases.slice(0, phaseIndex).flatMap((phase) => phase.steps);
  return earlierSteps.every(({ id, node }) => deadNodes.includes(node) || steps.get(id) === 'done');
}

/** The reason why the plan can't continue without the dead nodes. Undefined if it can. */
export function withoutDeadNodesRefusal(
  plan: Plan,
  deadNodes: readonly string[],
  states: StepStates,
): Failure | undefined {
  const survivors = plan.nodes.filter((node) => !deadNodes.includes(node));
  return (
    allNodesNeededRefusal(plan, deadNodes) ??
    notPreparedRefusal(restrictPlanToNodes(plan, survivors), deadNodes, states) ??
    noQuorumLeftRefusal(plan, survivors, deadNodes, states)
  );
}

function allNodesNeededRefusal({ id, kind }: Plan, deadNodes: readonly string[]): Failure | undefined {
  if (kind === 'restore') return undefined;
  return refusalFailure({
    reason: 'all-nodes-needed',
    what: `operation ${id} cannot continue without ${deadNodes.join(', ')}: only a restore can continue without some of its nodes`,
    next: inLines(deadNodeAdvice(id, deadNodes)),
  });
}

/** Advice for an operation that cannot continue without its dead nodes. The last option always works. */
export function deadNodeAdvice(id: string, deadNodes: readonly string[]): Message[] {
  return [
    advise`$ kubectl etcd operation rollback ${id} --dead ${deadNodes.join(',')}`,
    advise`if it cannot be rolled back, close it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd status`,
  ];
}

function notPreparedRefusal(survivorPlan: Plan, deadNodes: readonly string[], states: StepStates): Failure | undefined {
  const preparationSteps = survivorPlan.phases.filter(({ touches }) => touches !== true).flatMap(({ steps }) => steps);
  if (preparationSteps.every(({ id }) => states.get(id) === 'done')) return undefined;
  const deadNodeList = deadNodes.join(',');
  return refusalFailure({
    reason: 'not-prepared',
    what: `operation ${survivorPlan.id} was interrupted before all nodes were prepared, so it cannot be resumed without ${deadNodeList}`,
    next: advise`$ ${`kubectl etcd operation rollback ${survivorPlan.id} --dead ${deadNodeList}`}; then restore again, with --dead ${deadNodeList}`,
  });
}

/**
 * Refuses unless a majority of the members survive. The restored data lists every member of the plan, so a majority is
 * needed both to serve and to remove the dead members.
 */
function noQuorumLeftRefusal(
  plan: Plan,
  survivors: readonly string[],
  deadNodes: readonly string[],
  states: StepStates,
): Failure | undefined {
  const removedMembers = allSteps(plan).flatMap(({ id, does }) =>
    does.kind === 'member-remove' && states.get(id) === 'done' ? [does.member] : [],
  );
  const memberCount = plannedMembers(plan).length - removedMembers.length;
  if (survivors.length >= Math.floor(memberCount / 2) + 1) return undefined;
  const deadNodeList = deadNodes.join(',');
  return refusalFailure({
    reason: 'no-quorum-left',
    what: `without ${deadNodes.join(', ')} the new cluster has no quorum: it needs a majority of its ${memberCount} members`,
    next: inLines([
      advise`$ ${`kubectl etcd operation rollback ${plan.id} --dead ${deadNodeList}`}`,
      `then restore again, with --nodes ${survivors.join(',')} --dead ${deadNodeList}`,
    ]),
  });
}

/** The members of the new cluster, as listed in the plan's `build` steps. */
function plannedMembers(plan: Plan): readonly PlannedMember[] {
  for (const { does: step } of allSteps(plan)) if (step.kind === 'build') return step.identity.members;
  return [];
}

function plannedMembersOnNodes(plan: Plan, nodes: readonly string[]): PlannedMember[] {
  return allSteps(plan).flatMap(({ node, does: step }) => {
    if (step.kind !== 'build' || !nodes.includes(node)) return [];
    return step.identity.members.filter(({ name }) => name === step.name);
  });
}

function nodeOfMember(plan: Plan, member: string): string {
  return allSteps(plan).find(({ does }) => does.kind === 'build' && does.name === member)?.node ?? member;
}

/** Rewrites a cluster-wide step for the surviving members. Undefined for other steps. */
function withoutMembers(step: Step, deadMembers: readonly PlannedMember[]): Step | undefined {
  if (step.kind === 'disarm' || step.kind === 'write') return step;
  if (step.kind !== 'check' && step.kind !== 'defragment') return undefined;
  const deadMemberNames = new Set(deadMembers.map(({ name }) => name));
  const endpoints = step.endpoints.filter(({ name }) => !deadMemberNames.has(name));
  if (step.kind === 'defragment') return { ...step, endpoints };
  const members = step.identity.members.filter(({ name }) => !deadMemberNames.has(name));
  return { ...step, endpoints, identity: { ...step.identity, members } };
}

/** A step that starts only the node's API server, derived from its `start` step. */
function apiServerStartStep(plan: Plan, node: string): StepOfKind<'start'> | undefined {
  for (const { node: stepNode, does: step } of allSteps(plan)) {
    if (stepNode === node && step.kind === 'start' && step.apiServer !== undefined) {
      return { ...step, workloads: step.workloads.filter(({ component }) => component === 'kube-apiserver') };
    }
  }
  return undefined;
}

function hasStepOn(plan: Plan, phaseName: string, nodes: readonly string[]): boolean {
  return plan.phases.some((phase) => phase.name === phaseName && phase.steps.some(({ node }) => nodes.includes(node)));
}

/** Inserts the extra phases: `fence` before anything starts, and `remove-members` before the check. */
function withExtraPhases({ phases }: Plan): Phase[] {
  const hasPhase = (name: string) => phases.some((phase) => phase.name === name);
  return phases.flatMap((phase) => [
    ...(phase.name === 'start-etcd' && !hasPhase('fence')
      ? [{ name: 'fence', what: 'nodes that are gone must not run etcd when they return', touches: true, steps: [] }]
      : []),
    ...(phase.name === 'check' && !hasPhase('remove-members')
      ? [{ name: 'remove-members', what: 'nodes that are gone leave the new cluster', touches: true, steps: [] }]
      : []),
    phase,
  ]);
}

function deadNodeFollowUp(node: string) {
  return {
    what: `${node} was declared dead during the operation, and is fenced. Once its agent runs again and reaches another agent, it stops etcd and the API server, and leaves its data untouched`,
    next: advise`$ kubectl etcd member rejoin ${node}`,
  };
}
