/** What a plan stops and loses, read from its steps and effects, whichever command made it. Pure. */
import { leaderRoles } from '../../core/base/protocol/kubernetes-health.ts';
import type { Phase, Step } from '../../core/cluster/operation/plan.ts';
import { isApiServer } from '../../core/cluster/operation/workload.ts';
import type { Stakes } from '../report/ask.ts';
import type { EffectKind } from '../safety/effects.ts';
import type { Proposal } from './propose.ts';
import { describeComponents } from './report.ts';

type OperationProposal = Proposal & { readonly is: 'operation' };

/** @param diagnosedLoss what `doctor` expects to lose. It may know of writes that the plan can't compare. */
export function stakesOf(proposal: Proposal, diagnosedLoss?: string): Stakes | undefined {
  if (proposal.is === 'preparation') return undefined;
  if (proposal.is === 'action') return proposal.stakes && { loses: diagnosedLoss, ...proposal.stakes };
  const { connection, plan, warning } = proposal;
  const loses = describeLoss(proposal, diagnosedLoss);
  return { cluster: connection.cluster.name, stops: describeStops(plan.phases), loses, warning };
}

function describeLoss(proposal: OperationProposal, diagnosedLoss: string | undefined): string {
  const { effects, objections, losses = [], whyNothingIsLost } = proposal;
  const nodesWith = (...kinds: EffectKind[]) =>
    [...new Set(effects.flatMap(({ does, node }) => (kinds.includes(does) ? node : [])))].join(', ');
  const [survivor, givenUp] = [nodesWith('recover-from'), nodesWith('discard-data', 'replace-data')];
  const planned = [...objections.flatMap((each) => (each.level === 'refuse' ? [] : (each.loses ?? []))), ...losses];
  // The diagnosis may quote the guards.
  const found = [...planned.filter((loss) => diagnosedLoss?.includes(loss) !== true), ...[diagnosedLoss ?? []].flat()];
  if (planned.length > 0 && survivor !== '') found.push(`any other writes that ${survivor} never received`);
  if (found.length > 0) return [...new Set(found)].join('; ');
  if (whyNothingIsLost !== undefined) return `nothing: ${whyNothingIsLost}`;
  if (survivor !== '') return `any writes that ${survivor} never received`;
  if (givenUp === '') return 'no data';
  return nodesWith('change-members') === '' ? `the data on ${givenUp}` : 'no write that the running cluster has';
}

/** Names the components that the phases stop or restart, and their nodes. */
export function describeStops(phases: readonly Phase[]): string {
  const componentsByNode = new Map<string, string[]>();
  const downNodes = new Set<string>();
  let mostDown = 0;
  const turns = phases.flatMap(({ steps, inTurn }) =>
    inTurn === true ? [...Map.groupBy(steps, ({ node }) => node).values()] : [steps],
  );
  for (const steps of turns) {
    for (const { node, does } of steps.filter(({ does }) => componentsStoppedBy(does).length > 0)) {
      componentsByNode.set(node, [...new Set([...(componentsByNode.get(node) ?? []), ...componentsStoppedBy(does)])]);
      mostDown = Math.max(mostDown, downNodes.add(node).size);
    }
    for (const { node, does } of steps) if (does.kind === 'start') downNodes.delete(node);
  }
  const groups = Map.groupBy(componentsByNode, ([, components]) => describeComponents(components.toSorted()));
  const stops = [...groups].map(([what, nodes]) => {
    const names = nodes.map(([node]) => node);
    return `${what} on ${names.sort().join(', ')}`;
  });
  if (componentsByNode.size > 1 && mostDown === 1) stops.push('one node at a time');
  const [first, ...others] = turns.flat().filter(({ does }) => does.kind === 'defragment');
  if (first !== undefined) {
    stops.push(`${others.length === 0 ? `the member on ${first.node}` : 'each member'}, while it is defragmented`);
  }
  return stops.join('; ') || 'nothing';
}

function componentsStoppedBy(step: Step): string[] {
  if (step.kind === 'stop') {
    // The controllers exit soon after their API server has stopped.
    return [
      ...step.workloads.map(({ component }) => component),
      ...(step.workloads.some(isApiServer) ? leaderRoles : []),
    ];
  }
  if (step.kind === 'exchange-configuration') return [...step.pods.map(({ component }) => component), 'the kubelet'];
  if (step.kind === 'restart-kubelet') return ['the kubelet'];
  if (step.kind === 'put-back-files') return [step.component];
  if (step.kind !== 'start-component' || step.isRunning !== true) return [];
  return [step.runsAs.by === 'systemd' ? step.runsAs.unit : step.runsAs.container];
}
