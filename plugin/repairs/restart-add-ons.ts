/** Extends a plan to restart static pods, such as kube-vip, when it replaces a file that they read. Pure. */
import type { NodeState } from '../../core/cluster/operation/messages.ts';
import { allSteps, type NodeStep, type Phase, type Plan } from '../../core/cluster/operation/plan.ts';

/**
 * Restarts each affected add-on once, when the last file on its node is replaced. So if a plan handles one node at a
 * time, the other nodes' load balancers keep serving. In a rollback, an add-on restarts once all the files that it
 * reads are restored.
 */
export function withAddOnRestarts(plan: Plan, nodeStates: readonly NodeState[]): Plan {
  const replacingSteps = allSteps(plan).filter((step) => replacedFiles(step).length > 0);
  const affectedAddOns = nodeStates.flatMap(({ node, addOns = [] }) => {
    const nodeSteps = replacingSteps.filter((step) => step.node === node);
    return addOns.flatMap(({ reads: filesRead, ...container }) => {
      const firstStep = nodeSteps.find((step) => replacedFiles(step).some((file) => filesRead.includes(file)));
      return firstStep === undefined ? [] : [{ container, first: firstStep, last: nodeSteps.at(-1) }];
    });
  });
  const containersAt = (position: 'first' | 'last', step: NodeStep) =>
    affectedAddOns.filter((addOn) => addOn[position] === step).map(({ container }) => container);
  const phases = plan.phases.map((phase): Phase => {
    const containerNames = new Set(
      phase.steps.flatMap((step) => containersAt('last', step)).map(({ container }) => container),
    );
    const steps = phase.steps.map((step) => {
      const restartFields = { restarts: containersAt('last', step), restartsWhenUndone: containersAt('first', step) };
      return Object.values(restartFields).flat().length === 0
        ? step
        : { ...step, does: { ...step.does, ...restartFields } };
    });
    const what =
      containerNames.size === 0 ? phase.what : `${phase.what}; restart ${[...containerNames].join(', ')}`.slice(0, 300);
    return { ...phase, what, steps };
  });
  return { ...plan, phases };
}

function replacedFiles({ does }: NodeStep): readonly string[] {
  if (does.kind === 'exchange-certificates') return does.pairs.flatMap(({ certFile, keyFile }) => [certFile, keyFile]);
  if (does.kind === 'exchange-configuration') return does.files.map(({ path }) => path);
  if (does.kind === 'exchange-files') return does.files.map(({ file }) => file);
  return does.kind === 'replace-addresses' ? does.files : [];
}
