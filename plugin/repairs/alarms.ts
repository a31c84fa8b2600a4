import { distinctMessages, joinAdvice, type Message } from '../../core/base/errors/advice.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { maintenanceApi } from '../../core/api/routes/maintenance.ts';
import { advise, exitCode, refusalFailure, type ExitCode } from '../../core/base/errors/failure.ts';
import { parseAlarms, type RaisedAlarm } from '../../core/base/protocol/alarm-text.ts';
import {
  isDatabaseNearQuota,
  memberDisplayName,
  quotaBytesOf,
  type MemberObservation,
  type Cluster,
} from '../cluster/cluster.ts';
import { findHashDifferences } from '../cluster/data-differences.ts';
import { findWritableMemberNode } from '../cluster/inspect-cluster.ts';
import { assertAnyMemberAnswers, healthFacts, inspect } from '../cluster/inspect.ts';
import { withEtcdFlag } from '../cluster/other-etcd.ts';
import { askAgent, askAnyAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../connect/context.ts';
import { type Draft, type Propose, defineRepair, type RunContext, type RepairSources } from '../operation/propose.ts';
import { printResult, parseOutputFormat, type OutputFormat } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import { renderTable } from '../report/table.ts';
import { formatSize } from '../report/units.ts';

/** `alarm list` */
export async function runAlarmList({ flags, context, open }: CommandInput): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  const { connection, alarms, quorum } = await inspectAlarms({ ...context, open, progress });
  progress.end();
  if (quorum !== 'kept') {
    context.terminal.doubt('no quorum was confirmed, so these are only the alarms that the answering members know');
  }
  printAlarms(
    { connection, alarms, context, format },
    alarms.length === 0 ? 'no alarms' : `${formatAlarmCount(alarms)} raised`,
  );
  return alarms.length === 0 ? exitCode.done : exitCode.degraded;
}

/**
 * `alarm disarm`: clears the alarms whose cause is gone. Any other alarm would return with the next write, or clearing
 * it would hide damaged data.
 */
export const proposeDisarm: Propose<object> = defineRepair(draftDisarm);

async function draftDisarm(_: object, sources: RepairSources): Promise<Draft> {
  const { connection, alarms } = await inspectAlarms(sources);
  const resolvedAlarms = alarms.filter(({ isOver }) => isOver);
  const activeAlarms = alarms.filter(({ isOver }) => !isOver);
  if (resolvedAlarms.length === 0 && activeAlarms[0] !== undefined) {
    throw refusalFailure({
      reason: 'alarm-not-over',
      what: `the cause of alarm ${activeAlarms[0].alarm} has not been fixed`,
      node: activeAlarms[0].node ?? undefined,
      why: activeAlarms[0].why,
      next: activeAlarms[0].next ?? undefined,
    });
  }
  const run = async ({ context, format }: RunContext) => {
    if (resolvedAlarms.length > 0) {
      // This filter only narrows the type: NOSPACE and CORRUPT are the only alarms that we ever consider resolved.
      const request = maintenanceApi.disarm.request({
        body: {
          alarms: resolvedAlarms.flatMap(({ memberId, alarm }) =>
            alarm === 'NOSPACE' || alarm === 'CORRUPT' ? { memberId, alarm } : [],
          ),
        },
      });
      await askAgent(connection, await findWritableMemberNode(connection, context.signal), request, context.signal);
    }
    const headline = alarms.length === 0 ? 'no alarms' : `${formatAlarmCount(resolvedAlarms)} cleared`;
    printAlarms(
      { connection, alarms: activeAlarms, context, format },
      activeAlarms.length === 0 ? headline : `${headline}, ${activeAlarms.length} left`,
    );
    return activeAlarms.length === 0 ? exitCode.done : exitCode.degraded;
  };
  return { is: 'action', lines: `Clear ${formatAlarmCount(resolvedAlarms)}\n`, run };
}

/** Reads the alarms. Hashing takes a second per 200 MB, so data is compared only for a CORRUPT alarm. */
async function inspectAlarms({ open, progress, signal }: Pick<RepairSources, 'open' | 'progress' | 'signal'>) {
  const connection = await open();
  progress.wait('looking for alarms');
  if (connection.hiddenMembers !== undefined) {
    const { what, advice = null } = connection.hiddenMembers;
    const { status } = (await askAnyAgent(connection, inspectionApi.details.request(), signal)).member ?? {};
    const verdict = { node: null, why: `cannot tell whether its cause is gone: ${what}`, isOver: false, next: advice };
    const alarms = parseAlarms(status?.errors ?? []).map((alarm): AlarmAssessment => ({ ...alarm, ...verdict }));
    return { connection, quorum: status?.readMs === undefined ? 'unknown' : 'kept', alarms };
  }
  const cluster = await inspect(connection, healthFacts, { signal });
  assertAnyMemberAnswers(cluster);
  const alarms = assessAlarms(cluster);
  const needsHashComparison = alarms.some(({ alarm, isOver }) => alarm === 'CORRUPT' && !isOver);
  if (needsHashComparison) progress.wait("comparing the members' data");
  const assessments = needsHashComparison
    ? assessAlarms(await inspect(connection, [...healthFacts, 'fullHash'], { signal }))
    : alarms;
  return {
    connection,
    quorum: cluster.quorum,
    alarms: assessments.map((assessment) => ({
      ...assessment,
      next: assessment.next && withEtcdFlag(assessment.next, connection.etcd),
    })),
  };
}

function printAlarms(
  {
    connection,
    alarms,
    context: { terminal },
    format,
  }: {
    readonly connection: ClusterConnection;
    readonly alarms: readonly AlarmAssessment[];
    readonly context: CommandContext;
    readonly format: OutputFormat;
  },
  headline: string,
): void {
  const { name } = connection.cluster;
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { cluster: name, alarms }, format);
    return;
  }
  const columns = [
    { header: 'node', cell: ({ node }: AlarmAssessment) => node ?? '' },
    { header: 'member', cell: ({ memberId }: AlarmAssessment) => memberId },
    { header: 'alarm', cell: ({ alarm }: AlarmAssessment) => alarm },
    { header: 'why', cell: ({ why }: AlarmAssessment) => why, canShrink: true },
  ];
  const nextSteps = alarms.map(({ next, isOver }) => (isOver ? advise`$ kubectl etcd alarm disarm` : next));
  const table = alarms.length === 0 ? [] : ['', ...renderTable(columns, alarms, terminal), ''];
  const lines = [`${name}: ${headline}`, ...table, ...distinctMessages(nextSteps).map((next) => advise`Next: ${next}`)];
  terminal.printAdvice(
    joinAdvice(
      lines.map((line) => advise`${line}\n`),
      '',
    ),
  );
}

function formatAlarmCount({ length }: readonly unknown[]): string {
  return length === 1 ? '1 alarm' : `${length} alarms`;
}

/** Scripts rely on this format, so fields may be added but never changed or removed. */
interface AlarmAssessment extends RaisedAlarm {
  /** Null if the member is on no known node, or has left. */
  readonly node: string | null;
  /** Why the alarm still applies, or why it can be cleared. */
  readonly why: string;
  /** Whether the alarm's cause is known to be gone. */
  readonly isOver: boolean;
  /** The command that fixes the cause; null if the cause is gone. */
  readonly next: Message | null;
}

export function assessAlarms(cluster: Cluster): AlarmAssessment[] {
  return parseAlarms(cluster.members.flatMap(({ status }) => status?.errors ?? [])).map(
    (raisedAlarm): AlarmAssessment => {
      const member = cluster.members.find(({ id }) => id === raisedAlarm.memberId);
      const node = member === undefined ? null : memberDisplayName(member);
      return { ...raisedAlarm, node, ...assessAlarm(raisedAlarm, member, cluster) };
    },
  );
}

type AlarmVerdict = Pick<AlarmAssessment, 'why' | 'isOver' | 'next'>;

function assessAlarm({ alarm }: RaisedAlarm, member: MemberObservation | undefined, cluster: Cluster): AlarmVerdict {
  switch (alarm) {
    case 'NOSPACE':
      return member === undefined
        ? resolvedVerdict('its member has left the cluster')
        : assessNoSpaceAlarm(member, cluster);
    case 'CORRUPT':
      return assessCorruptAlarm(member, cluster);
    default:
      return { why: 'this version does not know this alarm', isOver: false, next: advise`$ etcdctl alarm list` };
  }
}

/**
 * Judges a NOSPACE alarm. It still applies while the member is near its quota, because the next write would raise it
 * again.
 */
function assessNoSpaceAlarm(member: MemberObservation, { respondingNodes }: Cluster): AlarmVerdict {
  const memberNode = respondingNodes.find(({ details }) => details.member?.memberId === member.id);
  const next = advise`$ kubectl etcd defrag`;
  const quotaBytes = memberNode && quotaBytesOf(memberNode);
  if (memberNode === undefined || quotaBytes === undefined) {
    return { why: 'its database has reached its quota; its current size is unknown', isOver: false, next };
  }
  const usageText = `${formatSize(memberNode.details.member?.status.dbSizeBytes ?? 0)} of ${formatSize(quotaBytes)}`;
  return !isDatabaseNearQuota(memberNode)
    ? resolvedVerdict(`the database is well below its quota again: ${usageText}`)
    : { why: `the database has reached its quota: ${usageText}`, isOver: false, next };
}

/** Judges a CORRUPT alarm. The data is proven identical only if all members have the same hash at the same revision. */
function assessCorruptAlarm(member: MemberObservation | undefined, cluster: Cluster): AlarmVerdict {
  const { members, respondingNodes } = cluster;
  if (members.length === 1) return resolvedVerdict('there is no other member to compare it with');
  const hashes = respondingNodes.flatMap(({ hash }) => (hash === undefined ? [] : [hash]));
  const hasDifferences = findHashDifferences(cluster).length > 0;
  const hashedRanges = new Set(hashes.map(({ revision, compactRevision }) => `${revision} ${compactRevision}`));
  if (!hasDifferences && hashes.length === members.length && hashedRanges.size === 1) {
    return resolvedVerdict(`all members hold the same data at revision ${hashes[0]?.revision ?? ''}`);
  }
  const node = member?.node;
  return {
    why: hasDifferences ? "the members' data differs" : 'cannot tell whether the members have the same data',
    isOver: false,
    next:
      hasDifferences && node !== undefined
        ? advise`$ kubectl etcd member rejoin ${node}`
        : advise`$ kubectl etcd doctor`,
  };
}

function resolvedVerdict(why: string): AlarmVerdict {
  return { why, isOver: true, next: null };
}
