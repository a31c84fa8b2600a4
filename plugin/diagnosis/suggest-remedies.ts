/** Suggests remedies for findings about members, quorum and operations. Pure. */
import { isOperationIdOfKind } from '../../core/cluster/operation/kinds.ts';
import { isMisconfigured } from '../../core/base/protocol/control-plane.ts';
import {
  reachableNodes,
  unreachableNodesNotMarkedDead,
  type ReachableNode,
  type MemberObservation,
  type Cluster,
} from '../cluster/cluster.ts';
import { detectEtcdInstaller } from '../distributions/servers.ts';
import { justifiedBy } from '../repairs/justification.ts';
import { objectionsTo } from '../safety/review.ts';
import { nodesWithBlockingDisk } from './disk-trouble.ts';
import { causeOutsideData } from './evidence.ts';
import { type Finding, isCause, type ReportedFinding, withAdvice } from './finding.ts';
import { clusterRecreationRemedies } from './new-cluster.ts';
import type { RuleName } from './parts.ts';
import { canRegainQuorum, justifyNewCluster } from './quorum-evidence.ts';
import type { Remedy } from './remedy.ts';
import { unlessOversized } from './repair-sizes.ts';
import { repairStep } from '../repairs/repair.ts';
import { remediesFromBackups } from './rules/found-backups.ts';
import { dataHashMismatchRule } from './rules/same-data.ts';
import { joinFlags, needsChoiceOfData, needsEtcdToStartOn } from './weigh-remedy.ts';
import { diagnoseDownMember } from './why-down.ts';

/**
 * Proposes remedies for one finding.
 * @param deadNodes the nodes that the user has declared dead.
 */
type Proposer = (finding: ReportedFinding, cluster: Cluster, deadNodes: readonly string[]) => readonly Remedy[];

const disarmRemedy: Remedy = { kind: 'disarm' };

/**
 * Proposes a rejoin only where the finding already advises a rejoin. Rules give that advice only if another member is
 * known to have correct data.
 */
const rejoinAsAdvised = ({ where: nodeNames, advice }: ReportedFinding) =>
  advice.flatMap(({ when, repair }) =>
    when === undefined && repair?.kind === 'rejoin' && nodeNames.includes(repair.node)
      ? ({ kind: 'rejoin', node: repair.node, because: repair.because } as const)
      : [],
  );

const moveLeaderAsAdvised = ({ advice }: ReportedFinding) =>
  advice.flatMap(({ repair }) => (repair?.kind === 'move-leader' ? repair : []));

/**
 * Proposes a rejoin for members that differ from the majority. That needs consent, because the majority may be wrong:
 * two members may have been restored from an old snapshot, or one may have copied the other's damage.
 */
const rejoinOutvoted: Proposer = (finding) => [
  ...moveLeaderAsAdvised(finding),
  ...rejoinAsAdvised(finding).map((remedy) => ({
    ...remedy,
    loses: `the data in which ${remedy.node} differs from the others`,
  })),
];

/**
 * Proposes a plain rejoin for a fenced node, and then a rejoin that allows data loss. The planner may refuse the plain
 * rejoin after comparing the node's data with the data that the cluster was rebuilt from.
 */
const rejoinFenced: Proposer = (finding) =>
  rejoinAsAdvised(finding).flatMap((remedy) => [
    remedy,
    { ...remedy, allowDataLoss: true, loses: `any writes that only the old data on ${remedy.node} has` },
  ]);

/**
 * Proposes removing dead members. They still count towards quorum, and so block every repair that pauses another
 * member.
 */
const removeDeadMembers: Proposer = ({ what, where: nodeNames }, cluster, deadNodes) => {
  const unreachableNodes = cluster.nodes
    .filter(({ name, details }) => nodeNames.includes(name) && deadNodes.includes(name) && details === undefined)
    .map(({ name }) => name);
  // A machine that died before the agents were installed is known only as a member, so its finding names no node.
  const idsWithoutNode = (nodeNames.length === 0 ? cluster.members : [])
    .filter(({ name, node, status }) => node === undefined && status === undefined && deadNodes.includes(name))
    .map(({ id }) => id);
  return [...unreachableNodes, ...idsWithoutNode].map((member) => ({
    kind: 'remove',
    member,
    because: justifiedBy('machine-silent', what),
  }));
};

/**
 * The remedy proposer for each rule. We propose nothing for a learner or a member that never started, because someone
 * may be adding that member.
 */
const proposers: Partial<Record<RuleName, Proposer>> = {
  'quorum-lost': quorumRemedies,
  'quorum-unseen': quorumRemedies,
  'backups-found': (_, cluster, deadNodes) => remediesFromBackups(cluster, deadNodes),
  'quorum-unknown': quorumRemedies,
  'no-leader': (_, cluster) =>
    startRemedies(
      cluster.nodes.map(({ name }) => name),
      cluster,
    ),
  'member-down': (finding, cluster, deadNodes) => [
    ...startRemedies(finding.where, cluster),
    ...rejoinAsAdvised(finding),
    ...removeDeadMembers(finding, cluster, deadNodes),
  ],
  'member-damaged': (finding) => [...moveLeaderAsAdvised(finding), ...rejoinAsAdvised(finding)],
  'member-stays-behind': rejoinAsAdvised,
  'hashes-differ': rejoinOutvoted,
  'revisions-differ': rejoinOutvoted,
  fenced: rejoinFenced,
  'cluster-of-its-own': (finding, cluster) =>
    rejoinAsAdvised(finding).map((remedy) => {
      const [node] = reachableNodesNamed([remedy.node], cluster);
      // If the node's data couldn't be read, we can't compare it with the cluster's. Assume that the rejoin loses
      // writes, unless the member is still at revision 1.
      const canCompareData = node?.data !== undefined || node?.details.member?.status.revision === 1;
      return canCompareData
        ? remedy
        : { ...remedy, loses: `what was written to the separate cluster on ${node?.name ?? ''}` };
    }),
  // The member that raised the alarm may not be the corrupt one. If the hashes differ, the finding about the hashes
  // carries the remedy.
  'alarm-corrupt': (_, cluster) => (dataHashMismatchRule(cluster).length > 0 ? [] : [disarmRemedy]),
  'alarm-nospace': () => [{ kind: 'defrag' }, disarmRemedy],

  // `--dead` is accepted only for nodes that take part in the operation, so propose the command with and without it.
  'operation-open': (finding, cluster, deadNodes) =>
    operationRemedies(finding, cluster).flatMap((remedy) =>
      deadNodes.length === 0 ? [remedy] : [remedy, { ...remedy, dead: deadNodes }],
    ),
};

/** Adds remedies to a finding if its rule didn't provide any. */
export function withRemedies(finding: ReportedFinding, cluster: Cluster): ReportedFinding {
  // We never modify an etcd that an installer manages, or one that the API server doesn't use.
  const installer = detectEtcdInstaller(reachableNodes(cluster).map(({ details }) => details.etcd));
  if (installer !== undefined || cluster.etcd !== undefined) return { ...finding, remedies: [] };
  const remedies = finding.remedies ?? proposers[finding.rule]?.(finding, cluster, cluster.deadNodes ?? []) ?? [];
  const candidates = remedies
    // Without a proven cause, only a restart is allowed. It changes nothing, and shows whether the failure lasts.
    .filter(({ kind }) => isCause(finding) || kind === 'start' || kind === 'config-repair')
    .flatMap((remedy) => unlessOversized(remedy, cluster))
    .filter((remedy) => nodesWithBlockingDisk(repairStep(remedy), cluster).length === 0)
    .filter(
      (remedy) =>
        !reachableNodes(cluster).some(
          (node) => lacksImageForEtcd(node) && needsEtcdToStartOn(node.name, remedy, cluster),
        ),
    )
    .filter((remedy) => !needsChoiceOfData(remedy, cluster))
    .map((remedy) => (remedy.kind === 'rejoin' ? { ...remedy, ...joinFlags(remedy.node, cluster) } : remedy));
  // Offer no remedies if a guard objects even to an empty plan, for example because kubeadm is still running.
  const allowedRemedies = objectionsTo([], cluster).length === 0 ? candidates : [];
  const revivedNodes = reachableNodesNamed(cluster.deadNodes ?? [], cluster)
    .map(({ name }) => name)
    .filter((node) => allowedRemedies.some((remedy) => startsSomethingOn(node, remedy)));
  const offeredRemedies = allowedRemedies.filter(
    (remedy) => !revivedNodes.some((node) => startsSomethingOn(node, remedy)),
  );
  return withAdvice({ ...finding, remedies: offeredRemedies }, [
    ...finding.advice,
    ...offeredRemedies.filter(({ kind }) => kind === 'start').map(repairStep),
    ...revivedNodes.map(
      (node) =>
        `--dead names ${node}, but its agent answers: to repair ${node}, leave it out of --dead; to go on without it, switch it off`,
    ),
  ]);
}

/**
 * Whether etcd's image is missing on the node. We check this here because the planners check only the kubelet and the
 * runtime, and assume that a missing image can be pulled.
 */
function lacksImageForEtcd({ controlPlane }: ReachableNode): boolean {
  return (controlPlane?.components ?? []).some(
    ({ role, faults }) => role === 'etcd' && faults.some(({ kind }) => kind === 'image-missing'),
  );
}

function startsSomethingOn(node: string, remedy: Remedy): boolean {
  return (
    ['start', 'rejoin', 'replace', 'config-repair'].includes(remedy.kind) && 'node' in remedy && remedy.node === node
  );
}

function reachableNodesNamed(nodeNames: readonly string[], cluster: Cluster): ReachableNode[] {
  return reachableNodes(cluster).filter(({ name }) => nodeNames.includes(name));
}

/**
 * Proposes a separate start for each node, so that a problem on one node doesn't hold up the others. The member with
 * the newest data starts first, so that it wins the election.
 */
function startRemedies(nodeNames: readonly string[], cluster: Cluster): Remedy[] {
  return reachableNodesNamed(nodeNames, cluster)
    .filter(
      (node) =>
        diagnoseDownMember(node, cluster)?.mayStart === true &&
        causeOutsideData(node, cluster) === undefined &&
        node.details.lostAddresses?.isListenedOn !== true,
    )
    .toSorted(
      (a, b) =>
        Number(isRunning(a)) - Number(isRunning(b)) ||
        (b.data?.own?.newestRevision ?? 0) - (a.data?.own?.newestRevision ?? 0),
    )
    .map(({ name }) => ({ kind: 'start', node: name }));
}

function isRunning({ details }: ReachableNode): boolean {
  return details.process?.state === 'running';
}

function quorumRemedies(
  { where: nodeNames }: Finding,
  cluster: Cluster,
  deadNodes: readonly string[],
): readonly Remedy[] {
  const { quorum, view, members } = cluster;
  const isSilent = ({ node, name, standing }: MemberObservation) =>
    standing === 'unknown' && !deadNodes.includes(node ?? name);
  const isInDoubt = quorum !== 'lost' && (members.length === 0 || members.some(isSilent));
  // Start nothing while it is unclear which cluster is the real one. A stopped member that lists only itself may have
  // run with --force-new-cluster, and starting it would make the unreachable members exit.
  if (view.verdict === 'unknown' && view.stopped.length > 0) return [];
  if (canRegainQuorum(cluster) || (quorum === 'unknown' && isInDoubt && view.others.length === 0)) {
    return startRemedies(nodeNames, cluster);
  }
  const justification = justifyNewCluster(cluster);
  if (justification === undefined || isInDoubt || unreachableNodesNotMarkedDead(cluster).length > 0) return [];
  return clusterRecreationRemedies(cluster, { dead: deadNodes, because: justification });
}

function operationRemedies({ where: nodeNames }: Finding, cluster: Cluster): readonly Remedy[] {
  const operations = reachableNodesNamed(nodeNames, cluster).flatMap(({ details }) => details.openOperation ?? []);
  const [firstOperation] = operations;
  if (firstOperation === undefined) return [];
  const resume = { kind: 'resume', id: firstOperation.id } as const;
  const rollback = { kind: 'rollback', id: firstOperation.id } as const;
  if (operations.some(({ undoing }) => undoing)) return [rollback];
  // Resuming would fail in the same way until the component's files are corrected.
  const isBlocked = reachableNodesNamed(nodeNames, cluster).some(
    ({ controlPlane }) =>
      controlPlane?.stalledOperation !== undefined &&
      controlPlane.components.some(
        (component) => ['etcd', 'kube-apiserver'].includes(component.role) && isMisconfigured(component),
      ),
  );
  if (isBlocked && !isOperationIdOfKind('config-set', firstOperation.id)) return [];
  // The operation was already confirmed and is still running, so `resume` only follows its progress.
  if (operations.some(({ coordinates: isCoordinator }) => isCoordinator === true)) return [resume];
  if (operations.some(({ served }) => served === true)) return [resume];
  // Mark resuming a restore as a data loss, so that it needs consent. The restore may have been started by someone
  // else, who may no longer want it.
  if (isOperationIdOfKind('restore', firstOperation.id)) {
    return [{ ...resume, loses: `everything newer than the snapshot: ${firstOperation.title}` }];
  }
  // Without a quorum, `readdress` recovers the cluster from one survivor. In that case either no member is serving yet,
  // or only the survivor is.
  const { quorum, voters } = cluster;
  const isFromSurvivor = cluster.nodes.length > 1 && (quorum !== 'kept' || voters === 1);
  // The recovery may have begun from a member that is behind, so prefer a rollback. Doctor can then work out what a
  // recovery would lose.
  if (
    isOperationIdOfKind('recover', firstOperation.id) ||
    (isOperationIdOfKind('readdress', firstOperation.id) && isFromSurvivor)
  ) {
    return [rollback, { ...resume, loses: `any writes that its survivor lacks: ${firstOperation.title}` }];
  }
  return [resume, rollback];
}
