import { distinctMessages, joinAdvice, type Message } from '../../core/advice.ts';
import { advise, exitCode, refusalFailure, type ExitCode } from '../../core/failure.ts';
import { parseAlarms, type RaisedAlarm } from '../../core/protocol/alarm-text.ts';
import { alarmsReply, maintenancePath } from '../../core/protocol/maintenance.ts';
import { isDatabaseNearQuota, memberDisplayName, type MemberObservation, type Cluster } from '../cluster/cluster.ts';
import { findHashDifferences } from '../cluster/data-differences.ts';
import { findWritableMemberNode } from '../cluster/inspect-cluster.ts';
import { assertAnyMemberAnswers, healthFacts, inspect } from '../cluster/inspect.ts';
import { withEtcdFlag } from '../cluster/other-etcd.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../connect/context.ts';
import { type Draft, type Propose, proposing, type RunContext, type Sources } from '../operation/propose.ts';
import { formatValue, parseOutputFormat, type OutputFormat } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import { renderTable } from '../report/table.ts';
import { formatSize } from '../report/units.ts';

/** `alarm list` */
export async function runAlarmList({ flags, context, open }: CommandInput): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  const { connection, alarms } = await inspectAlarms({ ...context, open, progress });
  progress.end();
  show({ connection, alarms, context, format }, alarms.length === 0 ? 'no alarms' : `${count(alarms)} raised`);
  return alarms.length === 0 ? exitCode.done : exitCode.degraded;
}

/**
 * `alarm disarm`: clears the alarms whose cause is gone. Any other alarm would return with the next write, or clearing
 * it would hide damaged data.
 */
export const proposeDisarm: Propose<object> = proposing(draftDisarm);

async function draftDisarm(_: object, sources: Sources): Promise<Draft> {
  const { connection, alarms } = await inspectAlarms(sources);
  const over = alarms.filter(({ isOver }) => isOver);
  const left = alarms.filter(({ isOver }) => !isOver);
  if (over.length === 0 && left[0] !== undefined)
    throw refusalFailure({
      reason: 'alarm-not-over',
      what: `the cause of alarm ${left[0].alarm} has not been fixed`,
      node: left[0].node ?? undefined,
      why: left[0].why,
      next: left[0].next ?? undefined,
    });
  const run = async ({ context, format }: RunContext) => {
    if (over.length > 0) {
      const send = {
        method: 'POST',
        json: { alarms: over.map(({ memberId, alarm }) => ({ memberId, alarm })) },
      } as const;
      const request = { target: maintenancePath.disarm, schema: alarmsReply, send };
      await askAgent(connection, await findWritableMemberNode(connection, context.signal), request, context.signal);
    }
    const what = alarms.length === 0 ? 'no alarms' : `${count(over)} cleared`;
    show({ connection, alarms: left, context, format }, left.length === 0 ? what : `${what}, ${left.length} left`);
    return left.length === 0 ? exitCode.done : exitCode.degraded;
  };
  return { is: 'action', lines: `Clear ${count(over)}\n`, run };
}

/** Reads the alarms. Hashing takes a second per 200 MB, so data is compared only for a CORRUPT alarm. */
async function inspectAlarms({ open, progress, signal }: Pick<Sources, 'open' | 'progress' | 'signal'>) {
  const connection = await open();
  progress.wait('looking for alarms');
  const cluster = await inspect(connection, healthFacts, { signal });
  assertAnyMemberAnswers(cluster);
  const alarms = assessAlarms(cluster);
  const isUnclear = alarms.some(({ alarm, isOver }) => alarm === 'CORRUPT' && !isOver);
  if (isUnclear) progress.wait("comparing the members' data");
  const judged = isUnclear ? assessAlarms(await inspect(connection, [...healthFacts, 'fullHash'], { signal })) : alarms;
  return {
    connection,
    alarms: judged.map((each) => ({ ...each, next: each.next && withEtcdFlag(each.next, connection.etcd) })),
  };
}

function show(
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
    terminal.print(formatValue({ cluster: name, alarms }, format));
    return;
  }
  const columns = [
    { header: 'node', cell: ({ node }: AlarmAssessment) => node ?? '' },
    { header: 'member', cell: ({ memberId }: AlarmAssessment) => memberId },
    { header: 'alarm', cell: ({ alarm }: AlarmAssessment) => alarm },
    { header: 'why', cell: ({ why }: AlarmAssessment) => why, givesWay: true },
  ];
  const nexts = alarms.map(({ next, isOver }) => (isOver ? advise`$ kubectl etcd alarm disarm` : next));
  const table = alarms.length === 0 ? [] : ['', ...renderTable(columns, alarms, terminal), ''];
  const lines = [`${name}: ${headline}`, ...table, ...distinctMessages(nexts).map((next) => advise`Next: ${next}`)];
  terminal.printAdvice(
    joinAdvice(
      lines.map((line) => advise`${line}\n`),
      '',
    ),
  );
}

function count({ length }: readonly unknown[]): string {
  return length === 1 ? '1 alarm' : `${length} alarms`;
}

// Lists the raised alarms and whether their cause is gone. Pure.

/** Scripts rely on this format, so fields may be added but never changed or removed. */
interface AlarmAssessment extends RaisedAlarm {
  /** Null if the member is on no known node, or has left. */
  readonly node: string | null;
  /** Why the alarm still applies, or why it can be cleared. */
  readonly why: string;
  /** Whether its cause is known to be gone. */
  readonly isOver: boolean;
  /** The command that fixes the cause; null if the cause is gone. */
  readonly next: Message | null;
}

export function assessAlarms(cluster: Cluster): AlarmAssessment[] {
  return parseAlarms(cluster.members.flatMap(({ status }) => status?.errors ?? [])).map((raised): AlarmAssessment => {
    const member = cluster.members.find(({ id }) => id === raised.memberId);
    const node = member === undefined ? null : memberDisplayName(member);
    return { ...raised, node, ...judge(raised, member, cluster) };
  });
}

type Judgement = Pick<AlarmAssessment, 'why' | 'isOver' | 'next'>;

function judge({ alarm }: RaisedAlarm, member: MemberObservation | undefined, cluster: Cluster): Judgement {
  switch (alarm) {
    case 'NOSPACE':
      return member === undefined ? over('its member has left the cluster') : noSpace(member, cluster);
    case 'CORRUPT':
      return corrupt(member, cluster);
    default:
      return { why: 'this version does not know this alarm', isOver: false, next: advise`$ etcdctl alarm list` };
  }
}

/**
 * Judges a NOSPACE alarm. It still applies while the member is near its quota, because the next write would raise it
 * again.
 */
function noSpace(member: MemberObservation, { answering }: Cluster): Judgement {
  const on = answering.find(({ details }) => details.member?.memberId === member.id);
  const next = advise`$ kubectl etcd defrag`;
  if (on?.details.etcd === undefined)
    return { why: 'its database has reached its quota; its current size is unknown', isOver: false, next };
  const sizes = `${formatSize(on.details.member?.status.dbSizeBytes ?? 0)} of ${formatSize(on.details.etcd.quotaBytes)}`;
  return !isDatabaseNearQuota(on)
    ? over(`the database is well below its quota again: ${sizes}`)
    : { why: `the database has reached its quota: ${sizes}`, isOver: false, next };
}

/** Judges a CORRUPT alarm. The data is proven identical only if all members have the same hash at the same revision. */
function corrupt(member: MemberObservation | undefined, cluster: Cluster): Judgement {
  const { members, answering } = cluster;
  if (members.length === 1) return over('there is no other member to compare it with');
  const hashes = answering.flatMap(({ hash }) => (hash === undefined ? [] : [hash]));
  const different = findHashDifferences(cluster).length > 0;
  const compared = new Set(hashes.map(({ revision, compactRevision }) => `${revision} ${compactRevision}`));
  if (!different && hashes.length === members.length && compared.size === 1)
    return over(`all members hold the same data at revision ${hashes[0]?.revision ?? ''}`);
  const node = member?.node;
  return {
    why: different ? "the members' data differs" : 'cannot tell whether the members have the same data',
    isOver: false,
    next:
      different && node !== undefined ? advise`$ kubectl etcd member rejoin ${node}` : advise`$ kubectl etcd doctor`,
  };
}

function over(why: string): Judgement {
  return { why, isOver: true, next: null };
}
