/** Words the verdicts of doctor's rules as problems, and adds what the rows and the list of agents show. Pure. */
import { joinAdvice, type Message } from '../../core/base/errors/advice.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { hostOf } from '../../core/base/network/url.ts';
import { etcdAuthHint, authRequiredText } from '../../core/base/protocol/auth-required.ts';
import { quotaWarningRatio } from '../../core/base/versions/etcd-versions.ts';
import { guessSshDestination } from '../connect/ssh/guess-destinations.ts';
import type { Problem } from '../diagnosis/access.ts';
import type { Verdict } from '../diagnosis/quick-look.ts';
import { formatPercent, formatSize } from '../report/units.ts';
import type { MemberRow, StatusDocument } from './document.ts';
import type { StatusInspection } from './inspect-status.ts';

export type StatusSummary = Omit<StatusDocument, 'problems'>;

/** Where the members run. With --endpoints, we know no nodes. */
export type MemberPlacement = 'on-nodes' | 'external' | 'unknown';

interface ProblemContext extends Pick<StatusInspection, 'reply' | 'stoppedApiServers' | 'nodes'> {
  readonly verdicts: readonly Verdict[];
  readonly placement: MemberPlacement;
}

export const askDoctor = advise`$ kubectl etcd doctor`;

const setBackTexts = {
  nothing: 'it has since caught up from the others',
  something: 'acknowledged writes are lost',
  unknown: 'acknowledged writes may be lost',
};

const stepsWithoutNodes: Partial<Record<Verdict['rule'], Message>> = {
  'alarm-nospace': advise`$ kubectl etcd snapshot save FILE; then: $ kubectl etcd defrag`,
  'alarm-corrupt': advise`$ kubectl etcd snapshot save FILE`,
};

/** Lists the problems that need action, most urgent first, each with its next step. */
export function findProblems(summary: StatusSummary, context: ProblemContext): Problem[] {
  const { reply, verdicts, placement } = context;
  const { members } = summary;
  // For an unsupported cluster, report nothing else. The other problems would advise `install`, which would be refused.
  if (reply instanceof Failure && reply.reason === 'unsupported-cluster') return [noMemberListProblem(reply, 0)];
  const isFailureTheAnswer = reply instanceof Failure && (members.length === 0 || reply.reason === 'etcd-wants-user');
  const applies = ({ rule }: Verdict) =>
    (rule !== 'member-on-no-node' || placement === 'on-nodes') && (rule !== 'quorum-unknown' || !isFailureTheAnswer);
  const problemsOf = (isUrgent: boolean) =>
    verdicts
      .filter((verdict) => applies(verdict) && (verdict.rule !== 'agent-version') === isUrgent)
      .flatMap((verdict) => problemsOfVerdict(verdict, summary, context));
  return [
    ...problemsOf(true),
    ...(reply instanceof Failure ? [noMemberListProblem(reply, members.length)] : []),
    ...members.filter((row) => row.healthy === false && !isExplained(row, summary, verdicts)).map(rowProblem),
    ...members.flatMap(quotaProblems),
    ...(placement === 'external' ? missingAgentProblems(members) : []),
    ...summary.nodesWithoutMember.map((node) => ({ node, what: 'this node has no etcd member', next: null })),
    ...agentProblems(summary),
    ...problemsOf(false),
  ];
}

/** `status` lacks the facts to choose a repair, so it leaves that to `doctor`. */
function problemsOfVerdict(verdict: Verdict, summary: StatusSummary, context: ProblemContext): Problem[] {
  const { rule, what, where, commands } = verdict;
  const problem = (next: Message, text = what) => ({ node: null, what: text, next });
  switch (rule) {
    case 'operation-open': {
      const { stoppedApiServers = [] } = context;
      const effect =
        stoppedApiServers === 'unknown' || stoppedApiServers.length === 0
          ? 'it may be why something is stopped'
          : `it has not brought back the API server on ${stoppedApiServers.join(', ')}`;
      return [problem(advise`$ kubectl etcd operation list`, `${what}; ${effect}`)];
    }
    case 'member-set-back': {
      const { name: node = null, selfCheck } = context.nodes.find(({ name }) => name === where[0]) ?? {};
      return [{ node, what: `${what}: ${setBackTexts[selfCheck?.setBack?.missing ?? 'unknown']}`, next: askDoctor }];
    }
    case 'no-leader':
    case 'reads-unconfirmed':
      return [problem(advise`unless an election ends it within seconds: $ kubectl etcd doctor`)];
    case 'quorum-lost':
    case 'quorum-unseen': {
      if (summary.health === 'unknown' && summary.quorum?.unknown !== undefined) {
        return [problem('add their client URLs to --endpoints')];
      }
      const [newest] = summary.members
        .filter(({ learner, version, node }) => !learner && version !== null && node !== null)
        .sort((a, b) => (b.raftAppliedIndex ?? 0) - (a.raftAppliedIndex ?? 0));
      if (!newest?.node) return [problem(askDoctor)];
      return [
        problem(advise`$ kubectl etcd snapshot save --node ${newest.node}`, `${what}; save a snapshot first`),
        problem(askDoctor, 'the right fix depends on which members still have their data'),
      ];
    }
    default: {
      const node = where.length === 1 ? (where[0] ?? null) : null;
      // `doctor` doesn't work with --endpoints.
      const next = context.placement === 'unknown' ? (stepsWithoutNodes[rule] ?? askDoctor) : askDoctor;
      return [{ node, what, next: commands === undefined ? next : joinAdvice(commands) }];
    }
  }
}

/** Whether a verdict, or the line about the member list, already says why this member is unhealthy. */
function isExplained(row: MemberRow, { health }: StatusSummary, verdicts: readonly Verdict[]): boolean {
  if (row.authRequired === true || row.alarms.length > 0 || !row.started) return true;
  if (row.version === null) return false;
  return (
    health !== 'degraded' ||
    verdicts.some(({ rule, where }) => rule === 'reads-unconfirmed' && where.includes(row.node ?? row.name))
  );
}

/** Repeats the row's status, which the table may have cut. Finding its cause takes the facts that `doctor` asks for. */
function rowProblem({ node, name, status, agent }: MemberRow): Problem {
  // A member usually has its node's name, so don't repeat it.
  const what = name === node ? status : `member ${name}: ${status}`;
  if (node === null) return { node, what, next: null };
  // `logs` needs the node's agent.
  return { node, what, next: agent?.ready === false ? askDoctor : advise`$ kubectl etcd logs ${node}` };
}

/** Points out a row whose database is nearly full. Only `doctor` can tell whether `defrag` would help. */
function quotaProblems({ dbSizeBytes, quotaBytes, node, name, alarms }: MemberRow): Problem[] {
  if (dbSizeBytes === null || quotaBytes === null || alarms.includes('NOSPACE')) return [];
  if (dbSizeBytes < quotaWarningRatio * quotaBytes) return [];
  const what = `member ${name}'s database uses ${formatPercent(dbSizeBytes, quotaBytes)} of its ${formatSize(quotaBytes)} quota; at the quota etcd refuses writes`;
  return [{ node, what, next: askDoctor }];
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

/** Reports members of an external etcd whose machines have no agent yet. */
function missingAgentProblems(members: readonly MemberRow[]): Problem[] {
  const externalMembers = members
    .filter(({ node, started }) => node === null && started)
    .toSorted((a, b) => a.name.localeCompare(b.name));
  if (externalMembers.length === 0) return [];
  const hosts = externalMembers.flatMap(({ peerUrls: [url = ''] }) =>
    URL.canParse(url) ? [guessSshDestination(hostOf(url))] : [],
  );
  const what = `etcd is external, and ${externalMembers.map(({ name }) => name).join(', ')} have no agent that this machine knows. Backups work, but restores and repairs do not`;
  return [{ node: null, what, next: advise`$ kubectl etcd install --ssh ${hosts.join()}` }];
}

function agentProblems({ nodes, agents }: StatusSummary): Problem[] {
  return [
    ...agents.missing.map((node) => ({ node, what: 'no agent on this node', next: advise`$ kubectl etcd install` })),
    ...nodes.flatMap(({ name: node, agent }) =>
      agent === null || agent.ready
        ? []
        : { node, what: `the agent is not ready${agent.reason === null ? '' : `: ${agent.reason}`}`, next: null },
    ),
  ];
}
