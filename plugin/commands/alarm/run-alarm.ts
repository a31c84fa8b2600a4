import { distinctMessages, joinAdvice } from '../../../core/advice.ts';
import { advise, exitCode, refusalFailure, type ExitCode } from '../../../core/failure.ts';
import { alarmsReply, maintenancePath } from '../../../core/protocol/maintenance.ts';
import { findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { assertAnyMemberAnswers, healthFacts, inspect } from '../../cluster/inspect.ts';
import { withEtcdFlag } from '../../cluster/other-etcd.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat, type OutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { assessAlarms, type AlarmAssessment } from './judge-alarms.ts';

/** `alarm list` */
export async function runAlarmList({ flags, context, open }: CommandInput): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { connection, alarms } = await inspectAlarms({ context, open });
  show({ connection, alarms, context, format }, alarms.length === 0 ? 'no alarms' : `${count(alarms)} raised`);
  return alarms.length === 0 ? exitCode.done : exitCode.degraded;
}

/**
 * `alarm disarm`: clears the alarms whose cause is gone. Any other alarm would return with the next write, or clearing
 * it would hide damaged data.
 */
export async function runAlarmDisarm({ flags, context, open }: CommandInput): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { connection, alarms } = await inspectAlarms({ context, open });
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
}

/** Reads the alarms. Hashing takes a second per 200 MB, so data is compared only for a CORRUPT alarm. */
async function inspectAlarms({ context, open }: Pick<CommandInput, 'context' | 'open'>) {
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait('looking for alarms');
  const inspection = await inspect(connection, healthFacts, { signal: context.signal });
  assertAnyMemberAnswers(inspection);
  const alarms = assessAlarms(inspection);
  const isUnclear = alarms.some(({ alarm, isOver }) => alarm === 'CORRUPT' && !isOver);
  if (isUnclear) progress.wait("comparing the members' data");
  const judged = isUnclear
    ? assessAlarms(await inspect(connection, [...healthFacts, 'fullHash'], { signal: context.signal }))
    : alarms;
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
  const lines = [
    `${name}: ${headline}`,
    ...table,
    ...[...distinctMessages(nexts)].map((next) => advise`Next: ${next ?? ''}`),
  ];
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
