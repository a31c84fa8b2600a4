import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { newestScheduleRecords, type ScheduleAssessment } from '../../../core/backups/assess.ts';
import { testKeyStep } from '../../../core/backups/key-use.ts';
import type { RunRecord } from '../../../core/backups/node-state.ts';
import { describeScope } from '../../../core/backups/scope.ts';
import {
  endangersBackups,
  judgeBackups,
  type BackupProblemKind,
  type BackupVerdict,
} from '../../../core/backups/verdict.ts';
import { exitCode, type ExitCode, advise } from '../../../core/base/errors/failure.ts';
import { unknownScheduleFailure } from '../../backups/schedule/run-run.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import type { ClusterAccessFlags, CommandInput } from '../../connect/context.ts';
import { reportedProblem, evidenceOf } from '../../diagnosis/restorable-text.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Cell } from '../../report/table.ts';
import type { Terminal } from '../../report/terminal.ts';
import { joinMessageLines } from '../../report/text.ts';
import { formatAge, formatDuration, formatSize } from '../../report/units.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';

/**
 * `schedule status`. Exits with 3 if the backups are at risk, or if a node is unreachable and so can't report on its
 * backups.
 */
export async function runScheduleStatus({
  name,
  flags,
  context,
  open,
}: CommandInput<ClusterAccessFlags & DecryptionKeyFlags & { readonly output?: string }> & {
  readonly name: string | undefined;
}): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  if (flags.identity !== undefined) {
    const { testKeyOfSchedules } = await import('../../backups/schedule/test-key.ts');
    const { schedules } = judgeBackups((await fetchBackupStates(connection, signal)).states, Date.now(), {
      only: name,
    });
    const storeContext = { flags, context, open: () => Promise.resolve(connection) };
    await testKeyOfSchedules(
      schedules.filter(({ paused }) => !paused || name !== undefined),
      { flags, storeContext, progress },
    );
  }
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const { states, unreached: failuresByNode } = await fetchBackupStates(connection, signal);
  if (states.length === 0) for (const failure of failuresByNode.values()) throw failure;
  progress.end();
  const nowMs = Date.now();
  const assessment = judgeBackups(states, nowMs, { only: name });
  const { verdict, problems, schedules, newest: newestBackup = null } = assessment;
  if (name !== undefined && schedules.length === 0) {
    throw unknownScheduleFailure(
      name,
      newestScheduleRecords(states).map((schedule) => schedule.name),
    );
  }
  // The agents see nothing wrong with such backups, but can't tell whether anybody could restore them.
  for (const { kind, what } of problems) if (kind === 'backup-key-untested') terminal.doubt(what);
  if (format === 'json' || format === 'yaml') {
    const unreachableNodes = [...failuresByNode].map(([node, { reason, message }]) => ({ node, reason, message }));
    const document = {
      verdict,
      problems: problems.map(reportedProblem),
      newestVerified: newestBackup,
      scope: assessment.scope ?? null,
      schedules,
      notReached: unreachableNodes,
    };
    printResult(terminal, document, format);
  } else terminal.printAdvice(formatScheduleStatus(assessment, nowMs, terminal));
  for (const [node, { message }] of failuresByNode) terminal.doubt(`${node} was not asked: ${message}`);
  return verdict === 'at-risk' ? exitCode.degraded : exitCode.done;
}

/** Renders a headline, one row per schedule, then any problems and their fixes. */
export function formatScheduleStatus(
  assessment: BackupVerdict,
  nowMs: number,
  terminal: Pick<Terminal, 'widthColumns' | 'paint'>,
): Message {
  const { schedules, newest: newestBackup } = assessment;
  const formatAgeOf = (time: string) => formatAge(nowMs - Date.parse(time));
  const timeUntil = (time: string | null) => (time === null ? '' : `in ${formatAge(Date.parse(time) - nowMs)}`);
  const columns = [
    { header: 'schedule', cell: ({ name }: ScheduleAssessment) => name },
    { header: 'state', cell: (schedule: ScheduleAssessment) => stateCell(schedule, assessment) },
    { header: 'next', cell: ({ nextTick, paused }: ScheduleAssessment) => (paused ? '' : timeUntil(nextTick)) },
    {
      header: 'last success',
      cell: ({ lastSuccess }: ScheduleAssessment) =>
        lastSuccess === null ? 'never' : `${formatAgeOf(lastSuccess.endedAt)} ago`,
    },
    {
      header: 'on',
      cell: ({ lastSuccess }: ScheduleAssessment) => (lastSuccess?.result === 'done' ? lastSuccess.node : ''),
    },
    { header: 'stored', cell: ({ lastSuccess }: ScheduleAssessment) => formatRunSize(lastSuccess) },
    { header: 'took', cell: ({ lastSuccess }: ScheduleAssessment) => formatRunDuration(lastSuccess) },
    { header: 'verified', cell: ({ lastSuccess }: ScheduleAssessment) => lastSuccess?.verified ?? '' },
    { header: 'drill', cell: ({ lastDrill }: ScheduleAssessment) => drillCell(lastDrill, formatAgeOf) },
  ];
  if (schedules.some(({ incrementMinutes }) => incrementMinutes !== null)) {
    columns.splice(4, 0, {
      header: 'restorable',
      cell: ({ restorable }) => (restorable === null ? '' : `${formatAgeOf(restorable.time)} ago`),
    });
  }
  const latestBackupText =
    newestBackup === undefined
      ? 'no known verified backup'
      : `latest verified backup ${formatAgeOf(newestBackup.time)} ago, in ${newestBackup.store}`;
  const table = schedules.length === 0 ? [] : renderTable(columns, schedules, terminal);
  const headline = `${terminal.paint(verdictStyles[assessment.verdict], verdictText(assessment))}; ${latestBackupText}`;
  const [scope, ...reasons] = assessment.scope === undefined ? [] : describeScope(assessment.scope);
  const scopeLines = scope === undefined ? [] : [`The backups are ${scope}`, ...reasons.map((why) => `  ${why}`)];
  const blocks = [
    [headline, ...firstBackupLines(assessment)],
    table,
    [...scopeLines, ...keyLines(assessment, formatAgeOf)],
    ...problemBlocks(assessment, nowMs),
    scheduleNotes(schedules),
  ];
  return inLines(blocks.filter((lines) => lines.length > 0).map(joinMessageLines));
}

function firstBackupLines({ verdict, schedules }: BackupVerdict): Message[] {
  const schedule = verdict === 'pending' ? schedules.find(({ paused }) => !paused) : undefined;
  return schedule === undefined ? [] : [advise`  to take it now: $ kubectl etcd schedule run ${schedule.name}`];
}

/** Says when a key last opened a backup, unless a problem already does. */
function keyLines({ schedules, problems }: BackupVerdict, formatAgeOf: (time: string) => string): Message[] {
  return schedules.flatMap(({ name, key }) => {
    if (key === null || problems.some(({ kind, schedule }) => kind === 'backup-key-untested' && schedule === name)) {
      return [];
    }
    return key.openedAt === null
      ? [`No key has opened a backup of ${name} yet`, advise`  next: ${testKeyStep(name)}`]
      : `A key last opened a backup of ${name} ${formatAgeOf(key.openedAt)} ago`;
  });
}

const verdictStyles = { restorable: 'green', pending: 'yellow', 'at-risk': 'red' } as const;

/**
 * The label in the table's state column for each kind of problem, most serious first. Other problems are shown as "at
 * risk".
 */
const problemLabels: Readonly<Partial<Record<BackupProblemKind, string>>> = {
  'backup-overdue': 'overdue',
  'backup-chain-broken': 'broken',
  'backup-failed': 'failing',
};

function verdictText({ verdict, problems, schedules }: BackupVerdict): string {
  const totalText = `of ${schedules.length} schedules`;
  if (verdict === 'restorable') return `${schedules.filter(({ paused }) => !paused).length} ${totalText} on time`;
  if (verdict === 'pending') return 'The first scheduled backup is not due yet';
  if (problems.some(({ kind }) => kind === 'no-backup-schedule')) {
    return schedules.length === 0 ? 'NO SCHEDULE takes backups' : `${schedules.length} ${totalText} SUSPENDED`;
  }
  for (const [kind, state] of Object.entries(problemLabels)) {
    const count = problems.filter((problem) => problem.kind === kind).length;
    if (count > 0) return `${count} ${totalText} ${state.toUpperCase()}`;
  }
  return 'Backups are AT RISK';
}

function stateCell(
  { name, paused, underWay: activeRuns, recent }: ScheduleAssessment,
  assessment: BackupVerdict,
): Cell {
  const problems = assessment.problems.filter(endangersBackups);
  const problem =
    problems.find(({ schedule }) => schedule === name) ??
    (paused ? undefined : problems.find(({ schedule }) => schedule === null));
  if (problem !== undefined) return { text: problemLabels[problem.kind] ?? 'at risk', style: 'red' };
  if (paused) return { text: 'suspended', style: 'yellow' };
  const [activeRun] = activeRuns;
  if (activeRun !== undefined) return `${activeRun.kind} on ${activeRun.node}`;
  return recent ? 'on time' : { text: 'pending', style: 'yellow' };
}

function formatRunSize(run: RunRecord | null): string {
  const bytes = run?.storedBytes ?? run?.sizeBytes;
  return bytes === undefined ? '' : formatSize(bytes);
}

function formatRunDuration(run: RunRecord | null): string {
  return run?.result !== 'done' ? '' : formatDuration(Date.parse(run.endedAt) - Date.parse(run.startedAt));
}

function drillCell(run: RunRecord | null, formatAgeOf: (time: string) => string): Cell {
  if (run === null) return '';
  const ageText = `${formatAgeOf(run.endedAt)} ago`;
  return run.result === 'done' ? `restored ${ageText}` : { text: `FAILED ${ageText}`, style: 'red' };
}

function problemBlocks(assessment: BackupVerdict, nowMs: number): Message[][] {
  return assessment.problems.map((problem) => {
    const details = [...evidenceOf(problem, assessment, nowMs), ...problem.next.map((step) => advise`next: ${step}`)];
    return [problem.what, ...details.map((line) => advise`  ${line}`)];
  });
}

/** Notes about conditions that don't put the backups at risk. */
function scheduleNotes(schedules: readonly ScheduleAssessment[]): string[] {
  return schedules.flatMap(({ name, paused, held: blockers, unheard: failedNotifications, overSize, lastSuccess }) => [
    ...(lastSuccess?.compared?.result === 'unknown'
      ? [`${name}: the last backup was not compared with the other members: ${lastSuccess.compared.why}`]
      : []),
    ...(overSize === undefined ? [] : [`${name}: ${overSize}`]),
    ...failedNotifications.map(({ node, why }) => `${name}: ${node} could not notify ${why}`),
    ...(paused ? [] : blockers).map(({ node, why }) => `${name}: ${node} would reject the next one: ${why}`),
  ]);
}
