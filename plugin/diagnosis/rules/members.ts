/** Rules for single members while the cluster has quorum. Without quorum, quorum-lost.ts reports them in one finding. */
import { type Advice, withCondition } from '../../../core/base/errors/advice.ts';
import { nodeByAddress } from '../../../core/cluster/view/node-of-member.ts';
import { etcdAuthHint, authRequiredText } from '../../../core/base/protocol/auth-required.ts';
import { canAddMemberWithVotersDown, quorumSize } from '../../../core/cluster/view/majority.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import {
  memberDisplayName,
  reachableNode,
  reachableNodes,
  snapshotSourceNodes,
  type MemberObservation,
  type Cluster,
  type InspectedNode,
  type ReachableNode,
} from '../../cluster/cluster.ts';
import { guessSshDestination, guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { type DescribedFence, fencesOfMissingNodes } from '../../operation/fences.ts';
import { drasticStep, justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { evenMemberCountWarning } from '../../report/even-count.ts';
import { type Finding, provenBy, type Rule } from '../finding.ts';
import { votersDownAdvice, safetySnapshotAdvice, powerOnAdvice, stuckMemberAdvice } from '../first-steps.ts';
import { findPreviousClusterEvidence, faultToleranceText } from '../older-cluster.ts';
import { diagnoseDownMember, proofOfStop } from '../why-down.ts';
import { canRestartWithData, type StoppedMember } from '../why-stopped.ts';
import { unexplainedExitLines } from './control-plane/broken-components.ts';

/** A member that has run before but doesn't respond. */
export const memberDownRule: Rule = (cluster) => {
  // If the running members have lost their data, the member that is down may hold the real data, so don't advise
  // repairing it.
  if (cluster.quorum !== 'kept' || findPreviousClusterEvidence(cluster).length > 0) return [];
  // A member that formed its own cluster gets a separate finding.
  const splitNodes = new Set(cluster.view.verdict === 'found' ? cluster.view.others.flatMap(({ nodes }) => nodes) : []);
  return cluster.members
    .filter(({ started, status, node }) => started && status === undefined && !splitNodes.has(node ?? ''))
    .map((member) => memberDownFinding(member, cluster));
};

function memberDownFinding(member: MemberObservation, cluster: Cluster): Finding {
  const { what, evidence, commands } = explainDownMember(member, cluster);
  const node = reachableNode(cluster, member.node);
  const diagnosis = node && diagnoseDownMember(node, cluster);
  const faultTolerance = faultToleranceText(cluster);
  const hasSpareVoter = cluster.activeVoters > cluster.quorumSize;
  // If one more failure would lose quorum, save a snapshot first.
  const snapshotSteps = hasSpareVoter ? [] : safetySnapshotAdvice(snapshotSourceNodes(cluster).slice(0, 1));
  return {
    severity: hasSpareVoter || member.learner ? 'warning' : 'critical',
    rule: 'member-down',
    // A machine that doesn't answer, or that runs another member, is the cause as far as etcd is concerned.
    ...(diagnosis === undefined ? provenBy([what]) : omitUndefined({ proof: proofOfStop(diagnosis) })),
    cautions: [faultTolerance],
    where: member.node === undefined ? [] : [member.node],
    what,
    evidence: [...evidence, faultTolerance],
    commands: [...snapshotSteps, ...commands],
  };
}

type Explanation = Pick<Finding, 'what' | 'evidence' | 'commands'>;

function explainDownMember(member: MemberObservation, cluster: Cluster): Explanation {
  const node = cluster.nodes.find(({ name }) => name === member.node);
  if (node === undefined) return explainUnknownNode(member, cluster);
  if (node.details === undefined) return explainUnreachableNode(member, node, cluster);
  return explainFromNodeReport(member, { ...node, details: node.details }, cluster);
}

function explainUnknownNode(member: MemberObservation, cluster: Cluster): Explanation {
  const name = memberDisplayName(member);
  const noNodeText = `member ${name} is not on any node of this cluster, and does not answer`;
  return {
    what: noNodeText,
    evidence: [`its URLs: ${[...member.clientUrls, ...member.peerUrls].join(', ')}`],
    commands: [
      `switch ${name} on or reconnect it: its etcd rejoins by itself`,
      {
        when: 'if it was reinstalled',
        args: [
          'doctor',
          '--ssh',
          guessSshDestinations([...cluster.nodes.slice(0, 1), { name, addresses: member.peerUrls.map(hostOf) }]),
        ],
      },
      removalStep(member, noNodeText),
    ],
  };
}

function explainUnreachableNode(member: MemberObservation, node: InspectedNode, cluster: Cluster): Explanation {
  const name = memberDisplayName(member);
  const failure = node.unread.details;
  if (failure?.reason === 'no-pod') {
    return {
      what: `etcd on ${name} does not answer, and no pod starts there to find out why`,
      evidence: [failure.message, "the machine may be up: a kubelet often depends on its own node's etcd"],
      commands: [{ args: ['doctor', '--ssh', guessSshDestinations(cluster.nodes)] }],
    };
  }
  const noAnswerText = `${name} does not answer: neither etcd nor the agent`;
  const replaceStep = (...flags: string[]) =>
    drasticStep('replace', [name, ...flags], justifiedBy('machine-silent', noAnswerText));
  return {
    what: noAnswerText,
    evidence: failure === undefined ? [] : [failure.message],
    commands: [
      ...powerOnAdvice([name], cluster),
      { when: 'if it was reinstalled', args: ['doctor', '--ssh', guessSshDestinations(cluster.nodes)] },
      // Perhaps only the agent is down. Suggest replacement only if other nodes can't reach its etcd either.
      ...(isUnreachableFromPeers(member, cluster)
        ? [
            { when: 'if it is gone for good', ...replaceStep('--with', 'NEWNODE', '--dead', name) },
            { when: 'or once a new machine has that name', ...replaceStep() },
          ]
        : []),
    ],
  };
}

function explainFromNodeReport(member: MemberObservation, node: ReachableNode, cluster: Cluster): Explanation {
  const name = memberDisplayName(member);
  const diagnosis = diagnoseDownMember(node, cluster);
  const localMember = node.details.member;
  // The node reuses the name or address of a dead member, and runs a healthy member itself.
  if (diagnosis === undefined && localMember !== undefined && cluster.main?.nodes.includes(node.name) === true) {
    return {
      what: `member ${member.id} does not answer, and ${name} now runs a different member`,
      evidence: [
        `its URLs: ${[...member.clientUrls, ...member.peerUrls].join(', ')}; ${name} runs ${localMember.memberId}`,
      ],
      commands: [removalStep(member, `${name} now runs a different member`)],
    };
  }
  const notMemberText = `etcd on ${name} is no longer a member of this cluster`;
  if (diagnosis === undefined) {
    return {
      what: notMemberText,
      evidence: [
        `it is in a cluster of its own, ${localMember?.etcdClusterId ?? ''}; the others are in ${cluster.main?.clusterId ?? ''}`,
      ],
      commands: [repairStep({ kind: 'rejoin', node: name, because: justifiedBy('data-differs', notMemberText) })],
    };
  }
  // If the diagnosis suggests no repairs, another finding names the cause, and we use the general explanation below.
  if ((diagnosis.cause === 'unread' || diagnosis.cause === 'no-manifest') && diagnosis.repairs.length > 0) {
    return {
      what: `the member on ${name} does not answer, and its etcd configuration cannot be read`,
      evidence: [diagnosis.text],
      commands: diagnosis.repairs,
    };
  }
  const loopSuffix = (node.details.process?.restarts ?? 0) > 2 ? ', repeatedly' : '';
  return {
    what: `the member on ${name} is down${loopSuffix}: ${diagnosis.text}`,
    evidence: diagnosis.cause === 'stopped' ? unexplainedExitLines(node.name, cluster) : [],
    commands: [
      ...otherVotersFirstAdvice(member, diagnosis, cluster),
      ...diagnosis.repairs,
      ...(diagnosis.cause === 'waiting' ? stuckMemberAdvice([name], cluster) : []),
    ],
  };
}

function removalStep({ id }: MemberObservation, observation: string): Advice {
  return {
    when: 'if it is gone for good',
    ...repairStep({ kind: 'remove', member: id, because: justifiedBy('stray-member', observation) }),
  };
}

/** Whether another node's agent tried to reach the member and failed. */
function isUnreachableFromPeers({ id }: MemberObservation, cluster: Cluster): boolean {
  return reachableNodes(cluster).some(
    ({ memberList }) => memberList?.members.some((member) => member.id === id && member.error !== undefined) === true,
  );
}

/**
 * Advises bringing the other voters back before this member rejoins. A rejoin adds a new member, which most etcd
 * versions refuse while another voter is down.
 */
function otherVotersFirstAdvice(member: MemberObservation, { cause }: StoppedMember, cluster: Cluster): Advice[] {
  const otherMembers = cluster.members.filter((other) => other !== member);
  const voters = otherMembers.filter(({ learner }) => !learner);
  const runningVersions = voters.flatMap(({ status }) => status?.version ?? []);
  const counts = { voters: voters.length, healthyVoters: runningVersions.length };
  if (
    canRestartWithData(cause) ||
    runningVersions.every((version) => canAddMemberWithVotersDown({ ...counts, version }))
  ) {
    return [];
  }
  return votersDownAdvice(otherMembers, cluster);
}

/**
 * Whether the member is a learner on a node with an open operation. We don't report such a learner: the operation
 * promotes or removes it, and is reported separately.
 */
function isBeingJoined({ learner, peerUrls, node }: MemberObservation, cluster: Cluster): boolean {
  const hosts = peerUrls.map(hostOf);
  return (
    learner &&
    reachableNodes(cluster).some(
      ({ name, addresses, details: { openOperation, etcd } }) =>
        openOperation !== undefined &&
        (name === node || [...addresses, ...(etcd?.peerUrls ?? []).map(hostOf)].some((host) => hosts.includes(host))),
    )
  );
}

/** A member that was added but never started, as left by a failed join. */
export const neverStartedRule: Rule = (cluster) => {
  // Collect the API servers' addresses, to match members to nodes. If we reached a node by name and it has no etcd
  // manifest, we have no other source for its address.
  const servers = reachableNodes(cluster).map(({ name, details: { apiServer } }) => ({
    name,
    addresses: apiServer !== undefined && URL.canParse(apiServer.url) ? [hostOf(apiServer.url)] : [],
  }));
  return cluster.members
    .filter((member) => !member.started && !isBeingJoined(member, cluster))
    .map((member) => ({ ...member, node: member.node ?? nodeByAddress(member, servers) }))
    .map((member) => ({
      severity: member.learner ? ('warning' as const) : ('critical' as const),
      rule: 'member-never-started',
      what: member.learner
        ? `a learner was added but never started: no other can join until it is removed`
        : `a voting member was added but never started: it still counts towards quorum`,
      where: [],
      evidence: [
        `member ${member.id}${member.node === undefined ? '' : ` for ${member.node}`} at ${member.peerUrls.join(', ')}, unnamed: a failed join leaves one behind`,
        ...(member.learner ? [] : [`${cluster.activeVoters} of ${cluster.voters} vote, ${cluster.quorumSize} needed`]),
      ],
      commands: [
        {
          when: 'unless this member is still being added',
          ...repairStep({
            kind: 'remove',
            member: member.id,
            because: justifiedBy('stray-member', 'added but never started'),
          }),
        },
      ],
    }));
};

/** A running learner that needs to be promoted. */
export const stillLearnerRule: Rule = (cluster) =>
  cluster.members
    .filter((member) => member.learner && member.status !== undefined && !isBeingJoined(member, cluster))
    .map((member) => ({
      severity: 'warning',
      rule: 'learner',
      what: `${memberDisplayName(member)} is a learner: it cannot vote or serve requests`,
      where: member.node === undefined ? [] : [member.node],
      evidence: [`it has applied the Raft log up to entry ${member.status?.raftAppliedIndex ?? 0}`],
      commands: [
        {
          note: 'unless this member is still being added, make it a voter',
          args: ['member', 'promote', memberDisplayName(member)],
        },
      ],
    }));

/** An even number of voters adds a member that can fail, but no fault tolerance. */
export const evenVoterCountRule: Rule = (cluster) => {
  const { voters, main: mainGroup } = cluster;
  if (mainGroup === undefined || mainGroup.nodes.length === 0 || voters % 2 === 1) return [];
  const isExternal = reachableNodes(cluster).some(({ details }) => details.noEtcd?.reason === 'etcd-external');
  const addSteps: Advice[] = isExternal
    ? [{ note: 'add an etcd machine', args: ['member', 'add', 'NAME', '--ssh', guessSshDestination('NAME')] }]
    : [
        { note: 'add a control-plane node, and install its agent', args: ['install'] },
        repairStep({ kind: 'add', node: 'NODE' }),
      ];
  const finding: Finding = {
    severity: voters === 2 ? 'warning' : 'info',
    rule: 'even-number',
    what: evenMemberCountWarning(voters),
    where: [],
    evidence: [`quorum needs ${quorumSize(voters)} of ${voters}`],
    commands: addSteps,
  };
  const leftOut = findSilentLeftOutNode(cluster);
  if (leftOut === undefined) return finding;
  const { node, operation } = leftOut.fence;
  return {
    ...finding,
    evidence: [...finding.evidence, `operation ${operation} left ${node} out, and ${node} has not rejoined`],
    commands: [leftOut.rejoin, ...addSteps.map((step) => withCondition(`if ${node} is gone for good`, step))],
  };
};

function findSilentLeftOutNode(cluster: Cluster): DescribedFence | undefined {
  const states = cluster.nodes.flatMap(({ access }) => access ?? []);
  const memberNodes = cluster.members.map(memberDisplayName);
  return states
    .flatMap((state) => fencesOfMissingNodes(state, states, memberNodes))
    .find(({ fence: { node } }) => !memberNodes.includes(node) && reachableNode(cluster, node) === undefined);
}

/** etcd's authentication rejects the agents. The setting is cluster-wide, so there is one finding. */
export const authRequiredRule: Rule = (cluster) => {
  const memberErrors = cluster.members.flatMap((member) =>
    member.status?.wantsUser === undefined
      ? []
      : [{ name: memberDisplayName(member), message: member.status.wantsUser }],
  );
  const agentErrors = reachableNodes(cluster).flatMap(({ name, details: { silent: responseFailure } }) =>
    responseFailure?.reason === 'etcd-wants-user'
      ? [{ name, message: responseFailure.why ?? responseFailure.what }]
      : [],
  );
  const [firstError] = [...memberErrors, ...agentErrors];
  if (firstError === undefined) return [];
  return {
    severity: 'critical',
    rule: 'etcd-wants-user',
    what: authRequiredText(firstError.message),
    where: [...memberErrors, ...agentErrors].map(({ name }) => name),
    evidence: [
      'API servers and agents have only a certificate: unless its name is an etcd user, they cannot read or write, and no backup works',
    ],
    commands: [etcdAuthHint],
  };
};
