/** Chooses the nodes to renew and their order, or refuses. */
import { type Cluster, reachableNodes, type ReachableNode } from '../../cluster/cluster.ts';
import { advise, exitCode, Failure, refusalFailure, wrongUsageFailure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { failureFromRecord, adviceToRecord } from '../../../core/protocol/failure-record.ts';
import { isFatalCertificateProblem, certificateProblems } from '../../cluster/judge-certificates.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { kubeletDownReasons } from '../../safety/start-guard.ts';
import { hasDamagedData } from '../unusable-data.ts';
import type { ExtendedCaCertificate } from './extended-authorities.ts';
import { apiServerNodes, findIssuingEtcdNode } from './external-etcd.ts';
import { keyCopyFor, withCopiedKeys } from './lost-keys.ts';
import { controlPlaneRenewalFiles, type ControlPlaneRenewalFiles } from './renewed-control-plane.ts';
import { keyPairsToRenew, type KeyPairsToRenew } from './renewed-pairs.ts';

export interface RenewPlanInput extends Cluster, RenewScope {
  readonly id: string;
  readonly now: Date;
  readonly by: string;
  /** The same nodes by their health. It differs for an etcd that runs but rejects the agent, which the states show as stopped. */
  readonly inspection: Cluster;
  /** The result of `planCaValidityExtensions`, with each new certificate. */
  readonly extended?: readonly ExtendedCaCertificate[];
  /** A control-plane machine from --ssh. The advice names it, because the user's access file may have expired too. */
  readonly sshMachine?: string | undefined;
}

export interface NodeRenewal extends KeyPairsToRenew {
  readonly node: ReachableNode;
  readonly nodeState: NodeState;
  readonly authorities: StepOfKind<'stage-authorities'>['authorities'];
  /** Set if the node has lost shared keys, and gets them from another node. */
  readonly keyCopy: StepOfKind<'fetch-authority'> | undefined;
  /** Set if etcd needs this repair too before it can serve. The renewal then neither restarts it nor waits for it. */
  readonly alsoNeeds: 'address' | 'data' | undefined;
  /** Set for `--all`. */
  readonly controlPlane: ControlPlaneRenewalFiles | undefined;
}

/** Returns the nodes in renewal order. @throws {Failure} */
export function planNodeRenewals(facts: RenewPlanInput): NodeRenewal[] {
  const { inspection, nodeStates, only } = facts;
  const wanted = inspection.nodes.filter(({ name }) => only === undefined || name === only);
  if (wanted.length === 0)
    throw wrongUsageFailure({
      reason: 'unknown-node',
      what: `there is no control-plane node "${only ?? ''}"`,
      next: `use one of: ${inspection.nodes.map(({ name }) => name).join(', ')}`,
    });
  const found = wanted.flatMap(({ name }): NodeRenewal[] => {
    const node = reachableNodes(inspection).find((each) => each.name === name);
    const nodeState = nodeStates.find((each) => each.node === name);
    if (node === undefined || nodeState === undefined) {
      // Without a quorum, renew the reachable nodes now and the others when they come back.
      if (only === undefined && facts.inspection.quorum !== 'kept') return [];
      throw notReached(name, facts);
    }
    return [renewedNode(node, nodeState, facts)];
  });
  if (found.length === 0) throw notReached(wanted[0]?.name ?? '', facts);
  return found.sort((one, other) => rank(one, facts.inspection) - rank(other, facts.inspection));
}

/**
 * The node's position in the renewal order. Members that are down go first, since stopping them costs nothing. The
 * leader is the last member, to avoid repeated elections. Nodes without etcd follow it.
 */
function rank({ node }: NodeRenewal, { members }: Cluster): number {
  if (node.details.etcd === undefined) return 3;
  const member = members.find((each) => each.node === node.name);
  if (member?.status === undefined) return 0;
  return member.status.leader === member.id ? 2 : 1;
}

function renewedNode(
  node: ReachableNode,
  nodeState: NodeState,
  { all, extended = [], inspection }: RenewPlanInput,
): NodeRenewal {
  const { details, name } = node;
  const { etcd, noEtcd, fencedBy } = details;
  if (fencedBy !== undefined)
    throw refusalFailure({
      reason: 'node-fenced',
      what: `fenced by operation ${fencedBy}: its etcd must not run`,
      node: name,
      next: advise`it gets new certificates when it rejoins: $ kubectl etcd member rejoin ${name}; renew the other nodes one by one: $ kubectl etcd certs renew NODE`,
    });
  if (etcd === undefined && !apiServerNodes(inspection).includes(name))
    throw refusalFailure({
      reason: noEtcd?.reason ?? 'etcd-not-found',
      what: noEtcd?.what ?? 'no etcd here',
      node: name,
      why: noEtcd?.why,
    });
  const controlPlane = all === true ? controlPlaneRenewalFiles(node, inspection) : undefined;
  assertRestartable(node, nodeState, {
    startsKubelet: (controlPlane?.kubeletFiles.length ?? 0) > 0,
    nowMs: inspection.nowMs,
  });
  const authorities = extended.flatMap(({ files, certificate }) =>
    files.filter((each) => each.node === name).map(({ file }) => ({ file, certificate })),
  );
  // Renew only the control plane's other certificates if etcd doesn't use TLS, or if no node can issue this API
  // server's etcd client certificate.
  const hasIssuer =
    etcd !== undefined || findIssuingEtcdNode('apiserver-etcd-client', undefined, inspection) !== undefined;
  const hasOnlyOthers = (details.certificates.length === 0 || !hasIssuer) && (controlPlane?.pairs.length ?? 0) > 0;
  const pairs = hasOnlyOthers
    ? { pairs: [], exchanged: [] }
    : keyPairsToRenew(withCopiedKeys(node, inspection, all === true), inspection);
  const keyCopy = keyCopyFor(node, inspection, all === true);
  const alsoNeeds =
    details.lostAddresses?.isListenedOn === true ? 'address' : hasDamagedData(nodeState) ? 'data' : undefined;
  return { node, nodeState, keyCopy, alsoNeeds, authorities, controlPlane, ...pairs };
}

/**
 * Refuses if the node's workloads can't be restarted, ignoring obstacles that the renewal itself removes. With
 * `startsKubelet`, a stopped kubelet is ignored too, because the plan checks the kubelet before it stops anything.
 */
function assertRestartable(
  { name, details }: ReachableNode,
  { obstacles }: NodeState,
  { startsKubelet, nowMs }: { readonly startsKubelet: boolean; readonly nowMs: number },
): void {
  const obstacle = obstacles.find(
    ({ reason }) => !reason.startsWith('certificate-') && !(startsKubelet && kubeletDownReasons.includes(reason)),
  );
  if (obstacle === undefined) return;
  const kubelet = details.controlPlane?.find(({ role }) => role === 'kubelet-client');
  const broken =
    kubelet && certificateProblems(kubelet, nowMs).find(({ trouble }) => isFatalCertificateProblem(trouble));
  const cause =
    broken !== undefined && kubeletDownReasons.includes(obstacle.reason)
      ? { why: `its client certificate ${broken.text}`, ...adviceToRecord(advise`$ kubectl etcd certs renew --all`) }
      : {};
  throw failureFromRecord({ ...obstacle, ...cause, exit: exitCode.refused }, name);
}

/** Refuses if stopping a member would lose quorum. Clusters of one or two are exempt, since they always lose it. */
export function assertFaultTolerance(nodes: readonly NodeRenewal[], { voters, needed, members }: Cluster): void {
  if (voters < 3) return;
  let alive = members.filter(({ learner, status }) => !learner && status !== undefined).length;
  for (const { node, alsoNeeds } of nodes) {
    const member = members.find((each) => each.node === node.name);
    // A member that is down counts as alive once renewed, because the plan waits for it before stopping the next
    // member.
    if (member === undefined || member.learner || alsoNeeds !== undefined) continue;
    if (member.status === undefined) alive += 1;
    else if (alive - 1 < needed)
      throw refusalFailure({
        reason: 'no-member-to-spare',
        what: `renewal restarts etcd, and without ${node.name} quorum would be lost: ${alive} of ${voters} members answer, ${needed} needed`,
        node: node.name,
        next: advise`first bring back the member that is down: $ kubectl etcd doctor`,
      });
  }
}

function notReached(node: string, { inspection, unreached, only }: RenewPlanInput): Failure {
  return refusalFailure({
    reason: 'node-not-reached',
    what: 'its agent does not answer',
    node,
    why: (inspection.unreached.get(node) ?? unreached.get(node))?.message,
    next:
      only === undefined
        ? advise`bring the node back, or renew node by node: $ kubectl etcd certs renew NODE`
        : advise`$ kubectl etcd doctor`,
  });
}
