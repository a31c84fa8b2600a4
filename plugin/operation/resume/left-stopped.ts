import type { Message } from '../../../core/advice.ts';
import { advise } from '../../../core/failure.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import type { StepState } from '../../../core/operation/state.ts';

/**
 * Nodes that a rollback leaves stopped, because their planner found it unsafe to start etcd there. Pure.
 * @param states the step states before the rollback.
 */
export function nodesLeftStopped(plan: Plan, states: ReadonlyMap<string, StepState>): string[] {
  const steps = allSteps(plan);
  const stoodStill = new Set(
    steps.flatMap(({ node, does: { kind } }) =>
      kind === 'lift-fence' || kind === 'draft-configuration' ? [node] : [],
    ),
  );
  const stopped = steps.flatMap(({ id, node, does }) =>
    does.kind === 'stop' && !does.startsAgain && (states.get(id) ?? 'open') !== 'open' ? [node] : [],
  );
  return [...new Set(stopped)].filter((node) => !stoodStill.has(node)).sort();
}

/** Tells the user why a node of `nodesLeftStopped` stays stopped, and how to bring it back. */
export function leftStoppedNote(plan: Plan, node: string): Message {
  const own = allSteps(plan).flatMap((step) => (step.node === node ? [step.does] : []));
  const hadNoData = own.some((does) => 'hadMember' in does && !does.hadMember);
  // A join removes the flag whether or not it is set.
  const isForced =
    own.every(({ kind }) => kind !== 'set-aside') &&
    own.some((does) => does.kind === 'start' && does.etcdFlags?.['force-new-cluster'] === null);
  if (!isForced && !hadNoData)
    return advise`etcd on ${node} stays stopped: starting it could split the cluster or overwrite writes. To see what to do: $ kubectl etcd doctor`;
  const next = advise`If the others have a quorum: $ kubectl etcd member rejoin ${node}; if not: $ kubectl etcd doctor --fix`;
  if (hadNoData)
    return advise`${node} had no data before ${plan.id}, so nothing was started there, and its manifests stay outside the kubelet's folder. ${next}`;
  return advise`etcd on ${node} stays stopped: it has --force-new-cluster, and would expel the other members. To start it without that flag: $ kubectl etcd member start ${node}`;
}
