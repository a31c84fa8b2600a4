/** Recommends a renewal, but only if the planner would be able to renew the certificates involved. Pure. */
import { isKeyOfEtcd } from '../../../core/base/protocol/inspection.ts';
import { type AdviceStep, stepCommand } from '../../../core/base/errors/advice.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { reachableNodes, type Cluster, reachableNode } from '../../cluster/cluster.ts';
import { minimalRenewalScope, type RenewScope } from '../../cluster/renew-command.ts';
import { rebuildInPlaceFor } from '../in-place/applies.ts';
import { repairStep } from '../repair.ts';
import { planCaValidityExtensions } from './extended-authorities.ts';
import { findLostKeys, keyCopyFor } from './lost-keys.ts';
import { controlPlaneRenewalFiles } from './renewed-control-plane.ts';

/**
 * The commands for a cluster that needs more than new etcd certificates: one renewal that covers everything, or what
 * has to be done by hand first. Undefined if a plain `certs renew` is enough.
 */
export function broaderRenewalAdvice(
  cluster: Cluster,
): { readonly steps: AdviceStep[]; readonly refusal?: string } | undefined {
  const scope = neededRenewalScope(cluster);
  if (scope === undefined) return undefined;
  const nodes = reachableNodes(cluster).filter(
    ({ name, details }) => details.fencedBy === undefined && name === (scope.only ?? name),
  );
  try {
    if (planCaValidityExtensions(cluster, scope).length === 0 && scope.all !== true) return undefined;
    if (scope.all === true) for (const node of nodes) controlPlaneRenewalFiles(node, cluster);
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const steps = error.steps
      .filter(({ run }) => run !== 'kubectl etcd doctor')
      .map((step) => (step.intent === 'run-kubeadm' && error.node !== undefined ? { ...step, on: error.node } : step));
    // A refusal's advice is only text, and has lost the evidence that justifies a rebuild.
    const rebuildStep = [rebuildInPlaceFor(cluster) ?? []].flat().map(repairStep).at(0);
    if (rebuildStep !== undefined && steps.some((step) => stepCommand(step) === stepCommand(rebuildStep))) {
      return { refusal: error.message, steps: [rebuildStep] };
    }
    return {
      refusal: error.message,
      steps: [...steps, { note: 'then repair whatever is left', args: ['doctor', '--fix'] }],
    };
  }
  const steps = chooseRenewalScopes(
    cluster,
    nodes.map(({ name }) => name),
  ).map((scope) => repairStep({ kind: 'renew', ...scope }));
  return { steps };
}

/**
 * The single renewal that the cluster needs or, if the planner would refuse that, a separate renewal for each of these
 * nodes.
 */
export function chooseRenewalScopes(cluster: Cluster, nodes: readonly string[]): RenewScope[] {
  const scope = neededRenewalScope(cluster);
  if (scope === undefined) return [];
  const wouldPickCluster = scope.only !== undefined && wouldChooseSide(scope.only, cluster);
  if (canRenewAllNodes(cluster)) return [wouldPickCluster ? { ...scope, only: undefined } : scope];
  return nodes.filter((node) => !wouldChooseSide(node, cluster)).map((node) => ({ ...scope, only: node }));
}

/**
 * Whether renewing only this node would start one of several competing clusters. Only the user may choose between them.
 */
export function wouldChooseSide(node: string, cluster: Cluster): boolean {
  const details = reachableNode(cluster, node)?.details;
  const isStopped = details?.etcd !== undefined && details.member === undefined && details.process?.state !== 'running';
  return isStopped && cluster.view.verdict === 'divided';
}

/** Renewing all nodes is refused if a node is fenced, or if a node is unreachable while the cluster has a quorum. */
export function canRenewAllNodes(cluster: Cluster): boolean {
  const nodes = reachableNodes(cluster);
  if (nodes.some(({ details }) => details.fencedBy !== undefined)) return false;
  return nodes.length === cluster.nodes.length || cluster.quorum !== 'kept';
}

function neededRenewalScope(cluster: Cluster): RenewScope | undefined {
  const keyCopies = reachableNodes(cluster)
    .filter((node) => node.details.fencedBy === undefined && keyCopyFor(node, cluster, true) !== undefined)
    .map((node) => ({ node: node.name, isOfEtcd: findLostKeys(node, cluster).every(isKeyOfEtcd) }));
  return minimalRenewalScope(cluster, keyCopies);
}
