/** Rules for a cluster that may still have a quorum, although none is seen. Their advice risks no data. */
import { type Advice, withCondition } from '../../../core/base/errors/advice.ts';
import { unreachablePeerUrls } from '../../../core/cluster/view/hazards.ts';
import { isClusterAmbiguous } from '../../../core/cluster/view/view.ts';
import { isUnresolved } from '../../../core/base/protocol/node-data.ts';
import { memberDisplayName, snapshotSourceNodes, type InspectedNode, type Cluster } from '../../cluster/cluster.ts';
import { isAgentMissing } from '../../connect/agent/link-failure.ts';
import { guessSshDestination, guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import {
  drasticStep,
  justifiedBy,
  type Justification,
  type JustificationByCommand,
} from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { type Finding, provenBy, type Rule } from '../finding.ts';
import { safetySnapshotAdvice, powerOnOrMarkDeadAdvice } from '../first-steps.ts';
import {
  apiServerEvidenceLines,
  describeMembers,
  findUnresponsiveVoters,
  type UnresponsiveVoter,
  findDivergence,
  proveQuorumLoss,
} from '../quorum-evidence.ts';
import { canRestartWithData } from '../why-stopped.ts';

const describeVoter = ({ node, text }: UnresponsiveVoter) => `${node}: ${text}`;

/**
 * Enough members respond, but there is no leader. That points to the network or overload, and recovery wouldn't help.
 */
export const noLeaderRule: Rule = (cluster) => {
  if (cluster.quorum !== 'leaderless') return [];
  if (cluster.voters === 1) return soleMemberFinding(cluster);
  const peerUrlList = [...new Set(cluster.members.flatMap(({ peerUrls }) => peerUrls))].join(', ');
  const unresponsiveVoters = findUnresponsiveVoters(cluster);
  const isNetworkHealthy =
    cluster.nodes.every(({ data }) => data !== undefined) && unreachablePeerUrls(cluster.view).length === 0;
  const [justification] =
    cluster.voters === 1 ? [] : cluster.respondingNodes.flatMap(({ name }) => findDivergence(name, cluster) ?? []);
  return {
    severity: 'critical',
    rule: 'no-leader',
    ...provenBy(justification?.seen),
    what: `etcd cannot accept writes: ${cluster.aliveVoters} of ${cluster.voters} voting members answer, but too few know a leader`,
    where: [],
    evidence: [
      ...describeMembers(cluster),
      ...unresponsiveVoters.map(describeVoter),
      'they cannot reach each other at their peer URLs, or an election is in progress, which takes seconds',
      ...(justification === undefined
        ? ['no recovery or restore is needed: enough members are up, with their data']
        : []),
    ],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster)),
      { note: 'a leader election may be in progress, so wait a few seconds', args: ['doctor'] },
      `on each control-plane node: check that the others can be reached, and open the firewall if not: ${peerUrlList}`,
      ...cluster.respondingNodes.slice(0, 1).map(({ name }) => ({ args: ['logs', name] })),
      ...reinspectionAdvice(unresponsiveVoters, cluster),
      ...(isNetworkHealthy && justification !== undefined
        ? [
            {
              when: 'if they still elect no leader after a minute',
              ...repairStep({ kind: 'recover', because: justification }),
            },
          ]
        : []),
    ],
  };
};

/**
 * The no-leader finding for a single-member cluster. The member has no peers, so neither the network nor an election
 * can be the cause.
 */
function soleMemberFinding(cluster: Cluster): Finding {
  const nodeNames = cluster.members.flatMap(({ node, standing }) => (standing === undefined ? [] : (node ?? [])));
  return {
    severity: 'critical',
    rule: 'no-leader',
    what: 'etcd cannot accept writes: its only member is running, but does not serve requests',
    where: [],
    evidence: findUnresponsiveVoters(cluster).map(describeVoter),
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster)),
      { note: 'it may be starting or overloaded, so wait a few seconds', args: ['doctor'] },
      ...nodeNames.map((node) => ({ args: ['logs', node] })),
    ],
  };
}

/** Whether no voter can connect to enough of its peers to form a quorum. */
export function doLinksPreventQuorum(cluster: Cluster, brokenLinks = unreachablePeerUrls(cluster.view)): boolean {
  const { members, voters, quorumSize } = cluster;
  const nodes = members.filter(({ standing }) => standing !== undefined).map(({ node }) => node);
  const lostPeersOf = (node: string | undefined) =>
    nodes.filter((other) => brokenLinks.some(({ from, to }) => from === node && to === other));
  return brokenLinks.length > 0 && nodes.every((node) => voters - lostPeersOf(node).length < quorumSize);
}

/**
 * The members we can reach have no quorum, but the unreachable members might: from here, a machine that is off looks
 * the same as one behind a network partition.
 */
export const noReachableQuorumRule: Rule = (cluster) => {
  if (cluster.quorum !== 'unseen') return [];
  const unresponsiveVoters = findUnresponsiveVoters(cluster).filter(({ stopped }) => stopped?.cause !== 'waiting');
  const respondingNames = cluster.members
    .filter(({ status, standing }) => status !== undefined || standing === 'leaderless')
    .map(memberDisplayName);
  return {
    severity: 'critical',
    rule: 'quorum-unseen',
    ...proveQuorumLoss(cluster),
    what: `etcd cannot accept writes on ${respondingNames.join(', ')}; cannot tell whether ${unresponsiveVoters.map(({ node }) => node).join(', ')} ${unresponsiveVoters.length === 1 ? 'still has' : 'still have'} quorum`,
    where: unresponsiveVoters.map(({ node }) => node),
    // The user may declare these machines dead, so even a short report must say why each of them is listed.
    cautions: unresponsiveVoters.filter(({ mayBeOff }) => mayBeOff).map(describeVoter),
    evidence: [
      `${cluster.aliveVoters} of ${cluster.voters} voting members answer, ${cluster.quorumSize} needed`,
      ...describeMembers(cluster),
      ...unresponsiveVoters.map(describeVoter),
      ...apiServerEvidenceLines(cluster),
    ],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster)),
      ...reinspectionAdvice(unresponsiveVoters, cluster),
    ],
  };
};

/** Quorum is unknown: too few agents respond, or they can't read how etcd is run. */
export const quorumUnknownRule: Rule = (cluster) => {
  // `ambiguousClusterRule` covers the case where the responding members may not be the real cluster.
  if (cluster.quorum !== 'unknown' || isClusterAmbiguous(cluster.view)) return [];
  const unresponsiveVoters = findUnresponsiveVoters(cluster);
  const unresolvedLinks = unreachablePeerUrls(cluster.view).filter(({ probe }) => isUnresolved(probe));
  if (doLinksPreventQuorum(cluster, unresolvedLinks)) {
    return {
      severity: 'critical',
      rule: 'quorum-unseen',
      what: 'etcd has no quorum: its members cannot find each other',
      where: unresponsiveVoters.map(({ node }) => node),
      evidence: unresponsiveVoters.map(describeVoter),
      commands: reinspectionAdvice(unresponsiveVoters, cluster),
    };
  }
  const isExternal = cluster.voters === 0;
  return {
    severity: 'critical',
    rule: 'quorum-unknown',
    ...proveQuorumLoss(cluster),
    what: isExternal
      ? 'cannot tell whether etcd works: it runs on other machines, which have no agent'
      : `cannot tell whether etcd works: its state on ${unresponsiveVoters.map(({ node }) => node).join(', ')} is unknown`,
    where: isExternal ? [] : unresponsiveVoters.map(({ node }) => node),
    evidence: [...unresponsiveVoters.map(describeVoter), ...apiServerEvidenceLines(cluster)],
    commands: isExternal
      ? [
          { args: ['status'] },
          {
            note: 'install agents on the etcd machines that status lists',
            args: ['install', '--ssh', guessSshDestination('HOST,...')],
          },
        ]
      : (lostControlPlaneAdvice(cluster) ?? reinspectionAdvice(unresponsiveVoters, cluster)),
  };
};

/**
 * Advice for when no agent answers, or when none of the machines has etcd or an API server. Undefined in any other
 * case.
 */
function lostControlPlaneAdvice({ nodes }: Cluster): Advice[] | undefined {
  const machines = guessSshDestinations(nodes);
  const rebuildStep = (justification: Justification<JustificationByCommand['rebuild']>) => ({
    note: 'set up the control plane from a backup',
    ...drasticStep('rebuild', ['--snapshot', 'BACKUP', '--ssh', machines], justification),
  });
  if (nodes.every(({ details }) => details === undefined)) {
    return [
      ...(nodes.some(({ unread }) => isAgentMissing(unread.details)) ? [{ args: ['install'] }] : []),
      'switch the machines on, or reconnect them, if they are off',
      {
        when: 'if they are up',
        note: 'inspect them without their agents, at their current addresses',
        args: ['doctor', '--ssh', machines],
      },
      withCondition(
        'if they are lost or were reinstalled',
        rebuildStep(justifiedBy('machine-silent', 'no agent answers')),
      ),
    ];
  }
  const hasNoControlPlane = ({ details }: InspectedNode) =>
    details?.noEtcd?.reason === 'etcd-not-found' &&
    details.apiServer === undefined &&
    (details.manifests?.unreadable ?? []).length === 0 &&
    details.openOperation === undefined &&
    details.fencedBy === undefined;
  if (!nodes.every(hasNoControlPlane)) return undefined;
  return [
    'if the manifests of etcd and the API server were moved, put them back into /etc/kubernetes/manifests',
    withCondition(
      'if the machines were reinstalled',
      rebuildStep(justifiedBy('data-missing', 'no machine has etcd or an API server')),
    ),
  ];
}

/** Advice that gathers more information without risking data. */
function reinspectionAdvice(voters: readonly UnresponsiveVoter[], cluster: Cluster): Advice[] {
  const offlineNodes = voters.filter(({ mayBeOff }) => mayBeOff).map(({ node }) => node);
  return [
    // Skip repairs that would set a member's data aside.
    ...voters
      .filter(({ stopped }) => stopped === undefined || canRestartWithData(stopped.cause))
      .flatMap(({ repairs }) => repairs),
    ...(offlineNodes.length === 0 ? [] : powerOnOrMarkDeadAdvice(offlineNodes, cluster)),
  ];
}
