/** Chooses the nodes that a renewal without a quorum renews but doesn't start, and says what to do with them. Pure. */
import { advise, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { quotedCommand } from '../../../core/shell.ts';
import {
  type StartHazard,
  findStartHazards,
  isRestartedByKubelet,
  nodesUnsafeToRollBack,
} from '../../safety/start-guard.ts';
import type { NodeRenewal, RenewPlanInput } from './renewed-nodes.ts';
import type { SecondCluster } from './second-cluster.ts';

export interface LeftStopped {
  readonly node: string;
  /** True if etcd is stopped before the kubelet is revived, and stays stopped after a rollback. */
  readonly isForGood: boolean;
  readonly note: NonNullable<Plan['aftermath']>[number];
}

/** @throws {Failure} `member-not-startable`, exit code 5, if a revived kubelet would start an unsafe etcd. */
export function findLeftStopped(
  nodes: readonly NodeRenewal[],
  facts: RenewPlanInput,
  second: SecondCluster | undefined,
): LeftStopped[] {
  const states = nodes.map(({ nodeState }) => nodeState).filter(({ etcd }) => etcd !== undefined);
  const hazards = findStartHazards(states, facts.view);
  const unsafe = nodesUnsafeToRollBack(states, facts.view);
  return nodes.flatMap((renewed) => {
    const { nodeState } = renewed;
    const { node, etcd } = nodeState;
    const isSeparate = second?.nodes.includes(node) === true;
    const hazard = hazards.get(node) ?? (isSeparate ? separate : undefined);
    if (hazard === undefined) return [];
    // The user has chosen this group over the others, and no unseen member can be harmed.
    if (hazard.kind === 'unfit-data' && second?.isChosen === true && facts.unreached.size === 0) return [];
    // The kubelet starts it anyway.
    if (lacksData(hazard) && !isSeparate && isRestartedByKubelet(nodeState) && !hasExpiredKubelet(renewed)) return [];
    if (etcd?.host === 'static-pod' && !isRestartedByKubelet(nodeState)) assertKubeletMayStart(renewed, hazard);
    const note = isSeparate ? rejoinNote(node) : hazardNote(node, hazard);
    return { node, isForGood: unsafe.includes(node) || (lacksData(hazard) && hasExpiredKubelet(renewed)), note };
  });
}

const separate: StartHazard = { kind: 'unfit-data', why: 'the data there would serve a separate cluster' };

/** Such a kubelet runs for a moment between its restarts, but starts no pod. */
function hasExpiredKubelet({ node: { details } }: NodeRenewal): boolean {
  const { facts } = details.controlPlane?.find(({ role }) => role === 'kubelet-client') ?? {};
  return facts !== undefined && facts.notAfter < details.answeredAt;
}

function lacksData({ kind }: StartHazard): boolean {
  return kind === 'no-data' || kind === 'unmounted';
}

/** Mounting a disk is easier than a rejoin. And the agent can't stop a static pod while the runtime has no pods at all. */
function assertKubeletMayStart({ nodeState: { node, obstacles } }: NodeRenewal, { kind, why }: StartHazard): void {
  if (kind !== 'unmounted' && !obstacles.some(({ reason }) => reason === 'runtime-without-pods')) return;
  throw refusalFailure({
    reason: 'member-not-startable',
    node,
    what: 'restarting the kubelet would also start etcd, which is not safe',
    why,
    next:
      kind === 'unmounted'
        ? 'mount the disk, and try again'
        : advise`${nothingTouched}; renew the other nodes one by one: $ kubectl etcd certs renew NODE --all`,
  });
}

function rejoinNote(node: string): LeftStopped['note'] {
  return {
    what: `etcd and the API server on ${node} stay stopped, because ${separate.why}`,
    next: quotedCommand`kubectl etcd member rejoin ${node}`,
  };
}

function hazardNote(node: string, { kind, why }: StartHazard): LeftStopped['note'] {
  const what = `etcd on ${node} stays stopped, because ${kind === 'no-data' ? 'it has no data' : why}`;
  return { what, next: 'kubectl etcd doctor' };
}
