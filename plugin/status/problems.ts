import type { RevisionMismatch } from '../../core/cluster-view/same-data.ts';
import { advise, Failure } from '../../core/errors/failure.ts';
import type {
  AgentReport,
  MemberWithStatus,
  MembersReply,
  UnfinishedOperation,
  MemberDataRegression,
} from '../../core/protocol/messages.ts';
import { etcdAuthHint, authRequiredText } from '../../core/protocol/auth-required.ts';
import { buildOrderText, upgradeAgentsAdvice, upgradePluginAdvice } from '../../core/versions/upgrade-advice.ts';
import { hostOf } from '../../core/network/url.ts';
import { type BuildOrder } from '../../core/versions/version.ts';
import { guessSshDestination } from '../connect/ssh/guess-destinations.ts';
import type { Problem } from '../diagnosis/access.ts';
import { formatPercent, formatSize } from '../report/units.ts';
import type { MemberRow, StatusDocument } from './document.ts';
import type { DataRegressions } from './data-loss-reports.ts';

/** Warn when a database reaches this share of its quota. At the quota, etcd refuses every write. */
const quotaWarningRatio = 0.8;

export type StatusSummary = Omit<StatusDocument, 'problems'>;

/** Where the members run. With --endpoints, we know no nodes. */
export type MemberPlacement = 'on-nodes' | 'external' | 'unknown';

/** Lists the problems that need action, most urgent first, each with its next step. */
export function findProblems(
  summary: StatusSummary,
  reply: MembersReply | Failure,
  buildProblems: readonly Problem[],
  placement: MemberPlacement = 'on-nodes',
): Problem[] {
  // For an unsupported cluster, report nothing else. The other problems would advise `install`, which would be refused.
  if (reply instanceof Failure && reply.reason === 'unsupported-cluster') return [noMemberListProblem(reply, 0)];
  const membersRequiringAuth =
    reply instanceof Failure ? [] : reply.members.filter(({ status }) => status?.wantsUser !== undefined);
  const isAlreadyReported = ({ authRequired }: MemberRow) => authRequired === true;
  return [
    ...lostQuorumProblems(summary),
    ...failedReadProblems(summary, reply),
    ...authProblems(membersRequiringAuth),
    ...(reply instanceof Failure
      ? [noMemberListProblem(reply, summary.members.length)]
      : alarmProblems(reply, summary.members)),
    ...summary.members.flatMap((member) => (isAlreadyReported(member) ? [] : memberProblem(member, summary, reply))),
    ...summary.members.flatMap(quotaProblems),
    ...(placement === 'external' ? missingAgentProblems(summary.members) : []),
    ...(placement === 'on-nodes' ? summary.members.flatMap(memberWithoutNodeProblems) : []),
    ...summary.nodesWithoutMember.map((node) => ({
      node,
      what: 'this control-plane node has no etcd member',
      next: null,
    })),
    ...agentProblems(summary),
    ...buildProblems,
  ];
}

/** Reports members whose data has diverged. They keep serving their own keys as if nothing were wrong. */
export function dataMismatchProblems(mismatch: RevisionMismatch | undefined, members: readonly MemberRow[]): Problem[] {
  if (mismatch === undefined) return [];
  const revisions = mismatch.members.map(({ id, revision }) => {
    const member = members.find((candidate) => candidate.id === id);
    return `${member?.node ?? id} is at revision ${revision}`;
  });
  const what = `the members' data differs: with the same log applied, ${revisions.sort().join(', ')}`;
  return [{ node: null, what, next: advise`$ kubectl etcd doctor` }];
}

function lostQuorumProblems({ health, quorum, members }: StatusSummary): Problem[] {
  if (health !== 'quorum-lost' || quorum === null) return [];
  const respondingVoters = members.filter(({ learner, version }) => !learner && version !== null);
  if (respondingVoters.length >= quorum.needed) {
    const what = `${respondingVoters.length} of ${quorum.members} voting members answer but too few know a leader: an election is in progress, or they cannot reach each other`;
    return [{ node: null, what, next: advise`$ kubectl etcd status --watch` }];
  }
  const [mostCurrentVoter] = respondingVoters
    .filter(({ node }) => node !== null)
    .sort((a, b) => (b.raftAppliedIndex ?? 0) - (a.raftAppliedIndex ?? 0));
  const voterCountText = quorum.isEstimate
    ? 'no member answers'
    : `${quorum.voting} of ${quorum.members} voting members take part, ${quorum.needed} are needed`;
  const what = `etcd cannot accept writes: ${voterCountText}${mostCurrentVoter?.node ? '; save a snapshot before anything else' : ''}`;
  const next = mostCurrentVoter?.node ? advise`$ kubectl etcd snapshot save --node ${mostCurrentVoter.node}` : null;
  return [
    { node: null, what, next },
    {
      node: null,
      what: 'the right fix depends on which members still have their data',
      next: advise`$ kubectl etcd doctor`,
    },
  ];
}

/** Reports the missing member list. The failure's details are shown only if there are no member rows to explain it. */
function noMemberListProblem({ reason, what, why, advice: next, node }: Failure, rowCount: number): Problem {
  if (reason === 'etcd-wants-user') return { node: null, what: authRequiredText(why ?? what), next: etcdAuthHint };
  if (rowCount > 0) {
    return {
      node: null,
      what: 'no member returned the member list: the rows show what the agents found on their nodes',
      next: null,
    };
  }
  return { node: node ?? null, what: `${what}${why === undefined ? '' : `: ${why}`}`, next: next ?? null };
}

/**
 * Reports that no member serves consistent reads. This happens when the leader has just failed: its followers still
 * report it as leader until they elect another, a second or two later.
 */
function failedReadProblems({ health, quorum, members }: StatusSummary, reply: MembersReply | Failure): Problem[] {
  if (quorum === null || health === 'quorum-lost' || members.some(({ readMs }) => readMs !== null)) return [];
  // Alarms are reported separately, and a CORRUPT alarm blocks reads on every member.
  if (reply instanceof Failure || reply.alarms.length > 0) return [];
  if (health === 'unknown' && quorum.unknown !== undefined) {
    const what = 'the members that were reached have no quorum, and the others may or may not have one';
    return [{ node: null, what, next: 'add their client URLs to --endpoints' }];
  }
  const what = 'no member serves consistent reads: an election may be in progress, which takes seconds';
  return [{ node: null, what, next: advise`$ kubectl etcd status --watch` }];
}

/** Authentication applies to the whole cluster, so report it once. */
function authProblems([first]: readonly MemberWithStatus[]): Problem[] {
  if (first?.status?.wantsUser === undefined) return [];
  return [{ node: null, what: authRequiredText(first.status.wantsUser), next: etcdAuthHint }];
}

function alarmProblems(reply: MembersReply, members: readonly MemberRow[]): Problem[] {
  return reply.alarms.map(({ memberId, alarm }) => {
    const node = members.find(({ id }) => id === memberId)?.node ?? null;
    const memberSuffix = node === null ? ` of member ${memberId}` : '';
    switch (alarm) {
      case 'NOSPACE':
        return {
          node,
          what: `alarm NOSPACE${memberSuffix}: a database has reached its quota, and the whole cluster refuses writes`,
          next: advise`$ kubectl etcd defrag`,
        };
      case 'CORRUPT': {
        const healthyMember = members.find(
          ({ alarms: memberAlarms, version, node: memberNode }) =>
            version !== null && memberAlarms.length === 0 && memberNode !== null,
        );
        return {
          node,
          what: `alarm CORRUPT${memberSuffix}: its data differs from the other members', and the cluster refuses requests`,
          next: healthyMember?.node ? advise`$ kubectl etcd snapshot save --node ${healthyMember.node}` : null,
        };
      }
      default:
        return { node, what: `alarm ${alarm}${memberSuffix}`, next: advise`$ kubectl etcd alarm list` };
    }
  });
}

function memberProblem(member: MemberRow, { quorum }: StatusSummary, reply: MembersReply | Failure): Problem[] {
  const { healthy, started, learner, id, node, status, alarms: memberAlarms, knowsLeader, version } = member;
  // Alarms have their own lines, and the quorum line covers members that only lack a leader.
  if (healthy !== false || memberAlarms.length > 0 || (version !== null && !knowsLeader)) return [];
  // If it is unclear which members form the cluster, a single line covers all members that answer.
  if (quorum === null && version !== null) return [];
  const name = nameOf(member);
  if (!started) {
    const kind = learner ? 'learner' : 'voting member';
    const what = `the ${kind} ${name} was added but never started${learner ? '; it blocks the next one' : ': it still counts towards quorum'}`;
    // Give no advice if an operation is open, because finishing that operation starts the learner.
    if (learner && !(reply instanceof Failure) && reply.openOperation !== undefined) {
      return [{ node, what, next: null }];
    }
    return [{ node, what, next: advise`start that member, or remove it: $ kubectl etcd member remove ${id ?? ''}` }];
  }
  // A member usually has its node's name, so don't repeat it.
  const what = name === node ? status : `member ${name}: ${status}`;
  return [{ node, what, next: node === null ? null : advise`$ kubectl etcd logs ${node}` }];
}

function quotaProblems(member: MemberRow): Problem[] {
  const { dbSizeBytes, quotaBytes, node, alarms: memberAlarms } = member;
  if (
    dbSizeBytes === null ||
    quotaBytes === null ||
    dbSizeBytes < quotaWarningRatio * quotaBytes ||
    memberAlarms.includes('NOSPACE')
  ) {
    return [];
  }
  const what = `member ${nameOf(member)}'s database uses ${formatPercent(dbSizeBytes, quotaBytes)} of its ${formatSize(quotaBytes)} quota; at the quota etcd refuses writes`;
  return [
    {
      node,
      what,
      next: advise`$ kubectl etcd defrag; to see what uses the space: $ kubectl etcd snapshot usage SNAPSHOT`,
    },
  ];
}

/** Reports members of an external etcd whose machines have no agent yet. */
function missingAgentProblems(members: readonly MemberRow[]): Problem[] {
  const externalMembers = members
    .filter(({ node, started }) => node === null && started)
    .toSorted((a, b) => a.name.localeCompare(b.name));
  if (externalMembers.length === 0) return [];
  const hosts = externalMembers.flatMap(({ peerUrls: [url = ''] }) =>
    URL.canParse(url) ? [guessSshDestination(hostOf(url))] : [],
  );
  const what = `etcd is external, and ${externalMembers.map(nameOf).join(', ')} have no agent that this machine knows. Backups work, but restores and repairs do not`;
  return [{ node: null, what, next: advise`$ kubectl etcd install --ssh ${hosts.join()}` }];
}

function memberWithoutNodeProblems(member: MemberRow): Problem[] {
  if (member.node !== null || !member.started) return [];
  const endpointSuffix = member.endpoint === null ? '' : ` (${member.endpoint})`;
  return [
    { node: null, what: `member ${nameOf(member)}${endpointSuffix} is not on any node of this cluster`, next: null },
  ];
}

function agentProblems({ nodes, agents }: StatusSummary): Problem[] {
  const installAdvice = advise`$ kubectl etcd install`;
  return [
    ...agents.missing.map((node) => ({ node, what: 'no agent on this node', next: installAdvice })),
    ...nodes.flatMap(({ name, agent }) =>
      agent === null || agent.ready
        ? []
        : [
            {
              node: name,
              what: `the agent is not ready${agent.reason === null ? '' : `: ${agent.reason}`}`,
              next: null,
            },
          ],
    ),
  ];
}

export function otherBuildProblems(
  agents: readonly { readonly node: string; readonly build: string; readonly order: BuildOrder }[],
  pluginBuild: string,
): Problem[] {
  const next = agents.some(({ order }) => order === 'newer') ? upgradePluginAdvice : upgradeAgentsAdvice;
  return agents.map(({ node, build, order }) => ({
    node,
    what: `the agent (${build}) is ${buildOrderText[order]} this plugin (${pluginBuild})`,
    next,
  }));
}

function nameOf({ name, id }: MemberRow): string {
  return name === '' ? (id ?? 'unnamed') : name;
}

/** Unfinished operations. They are reported first because they may explain why etcd is stopped. */
export function openOperationProblems(
  reply: MembersReply | Failure,
  reports: ReadonlyMap<string, AgentReport>,
  stoppedApiServers: readonly string[] | 'unknown' = [],
): Problem[] {
  const sources = [reply instanceof Failure ? undefined : reply, ...reports.values()];
  const operationsById = new Map<string, UnfinishedOperation>();
  for (const operation of sources.map((source) => source?.openOperation)) {
    if (operation !== undefined) operationsById.set(operation.id, operation);
  }
  const effect =
    stoppedApiServers === 'unknown' || stoppedApiServers.length === 0
      ? 'which may be why something is stopped'
      : `and has not brought back the API server on ${stoppedApiServers.join(', ')}`;
  return [...operationsById.values()].map(({ id, title, by }) => ({
    node: null,
    what: `operation ${id} is not finished (${title}, by ${by}), ${effect}`,
    next: advise`$ kubectl etcd operation show ${id}`,
  }));
}

export function dataRegressionProblems(regressions: DataRegressions = new Map()): Problem[] {
  return [...regressions].map(([node, { missing }]) => ({
    node,
    what: `its etcd restarted with data missing, but is still a voting member: ${regressionTexts[missing]}`,
    next: advise`$ kubectl etcd doctor`,
  }));
}

const regressionTexts: Readonly<Record<MemberDataRegression['missing'], string>> = {
  nothing: 'it has since caught up from the others',
  something: 'acknowledged writes are lost',
  unknown: 'acknowledged writes may be lost',
};
