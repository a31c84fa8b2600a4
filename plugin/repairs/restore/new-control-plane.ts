/** The last steps of a restore onto a control plane whose keys or address differ from those in the snapshot. Pure. */
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { EndpointChange } from '../../../core/base/protocol/certificates.ts';
import { kubeletClientGrant } from '../../../core/data/kubernetes/grants.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, Plan, StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { isApiServer } from '../../../core/cluster/operation/workload.ts';
import { createPhase } from '../../operation/plan-parts.ts';

type PublishStep = Omit<StepOfKind<'publish-control-plane'>, 'kind'>;

export interface Publication {
  /** The node that runs the step. */
  readonly node: string;
  readonly step: PublishStep;
  /** Whether the control plane's CA is known to differ from the CA in the restored objects. */
  readonly hasNewCa: boolean;
  /** Set if the snapshot has another address for the API servers than the cluster has now. */
  readonly addressChange?: EndpointChange | undefined;
  /** Set if that is the only difference. The workers then have all they need. */
  readonly isOnlyAddress?: boolean;
}

export const newTokensEffect =
  'stored service-account tokens are reissued, and pods whose service account has a role are recreated, with empty emptyDir volumes';

/**
 * Tells the user to save a new kubeconfig.
 * @param login a control-plane machine from --ssh. Without it, the advised command would try to connect with the user's
 * old kubeconfig.
 */
export function newCaFollowUp(login: string | undefined): NonNullable<Plan['aftermath']>[number] {
  return {
    what: "the old cluster's kubeconfigs no longer work, so save a new one and use that from now on",
    next: advise`$ kubectl etcd certs ${['kubeconfig', ...(login === undefined ? [] : ['--ssh', login])]}`,
  };
}

export function publishPhase({ node, step }: Omit<Publication, 'hasNewCa'>): Phase {
  return createPhase(
    'publish',
    "update the objects that still have the old control plane's keys or address",
    [{ node, does: { kind: 'publish-control-plane', ...step } }],
    { touches: true, servesNewData: true },
  );
}

/**
 * Plans the step that updates the restored objects for the new control plane. Undefined if no node runs an API server
 * as a static pod, or a node's Kubernetes CAs are unknown.
 * @param extraNodesToKeep further Nodes that must not be removed.
 */
export function planPublication(
  nodeStates: readonly NodeState[],
  extraNodesToKeep: readonly string[],
): Omit<Publication, 'hasNewCa'> | undefined {
  const apiServerNodes = nodeStates.filter(({ workloads }) =>
    workloads.some((workload) => isApiServer(workload) && workload.by === 'static-pod'),
  );
  const [firstApiServerNode] = apiServerNodes;
  if (firstApiServerNode?.apiServer === undefined || nodeStates.some((state) => state.kubernetesCas === undefined)) {
    return undefined;
  }
  const keptNodes = [...new Set([...extraNodesToKeep, ...nodeStates.map(({ node }) => node)])];
  return {
    node: firstApiServerNode.node,
    step: { apiServer: firstApiServerNode.apiServer, nodes: apiServerNodes.map(({ node }) => node), keep: keptNodes },
  };
}

/** Undefined for an ordinary restore: the snapshot is from this cluster, and has its CA and its address. */
export function publicationAfterRestore(input: {
  readonly snapshot: Pick<SnapshotFacts, 'authorities' | 'clusterUid'>;
  readonly isOurs: boolean;
  readonly nodeStates: readonly NodeState[];
  readonly keep: readonly string[];
  readonly addressChange?: EndpointChange | undefined;
}): Publication | undefined {
  const { authorities = [], clusterUid } = input.snapshot;
  const controlPlaneCas = input.nodeStates.flatMap(({ kubernetesCas }) => kubernetesCas ?? []);
  const hasNewCa =
    controlPlaneCas.length > 0 &&
    authorities.length > 0 &&
    !authorities.some((authority) => controlPlaneCas.includes(authority));
  const { addressChange } = input;
  const isOnlyAddress = input.isOurs && !hasNewCa;
  if (clusterUid === undefined || (isOnlyAddress && addressChange === undefined)) return undefined;
  const publication = planPublication(input.nodeStates, input.keep);
  if (publication === undefined) return undefined;
  const step = { ...publication.step, ...(addressChange && { endpoint: addressChange.to }) };
  return { ...publication, step, hasNewCa, addressChange, isOnlyAddress };
}

export function publicationWarnings(publication: Publication | undefined, workers: readonly string[]): string[] {
  if (publication?.hasNewCa !== true) return [];
  const workersText =
    workers.length === 0
      ? 'its workers need new credentials: name them in --ssh, or run the commands that are printed at the end'
      : `${workers.join(', ')} will get new credentials`;
  return [
    `the snapshot and this control plane have different CAs, so the snapshot's other control-plane Nodes are removed, and ${workersText}`,
    newTokensEffect,
  ];
}

/**
 * Warns if the snapshot lacks the role binding that the API server's kubelet client certificate needs. This happens if
 * the nodes' certificates come from a newer kubeadm than the snapshot's cluster had.
 */
export function missingGrantWarnings(
  { bindsKubeletClient, clusterUid }: Pick<SnapshotFacts, 'bindsKubeletClient' | 'clusterUid'>,
  nodeStates: readonly Pick<NodeState, 'node' | 'needsKubeletClientGrant'>[],
) {
  const nodeNeedingGrant = nodeStates.find(({ needsKubeletClientGrant }) => needsKubeletClientGrant);
  if (nodeNeedingGrant === undefined || clusterUid === undefined || bindsKubeletClient !== false) return [];
  const { binding, role, subject } = kubeletClientGrant;
  return [
    {
      what: `the snapshot lacks the ClusterRoleBinding ${binding}, which this control plane needs for kubectl logs and exec`,
      next: advise`after the restore, create it on ${nodeNeedingGrant.node}: $ kubectl --kubeconfig /etc/kubernetes/admin.conf create clusterrolebinding ${binding} --clusterrole ${role} --user ${subject.name}`,
    },
  ];
}
