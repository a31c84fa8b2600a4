import * as v from 'valibot';
import { backupApi, scheduleApi } from '../../../core/api/routes/backups.ts';
import {
  refusalFailure,
  advise,
  exitCode,
  Failure,
  wrongUsageFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { answerIds } from '../../../core/data/snapshot/answers.ts';
import { shareBackupHistory } from '../../cluster/backup-states.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askEachAgent, askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { requestBackupWithProgress, warnIfUnrecorded } from '../save/request-backup.ts';
import { saveFromUndamagedMember } from '../save/from-undamaged-member.ts';
import { warnIfSnapshotUnconfirmed } from '../save/unconfirmed.ts';

/** `schedule run`: takes the schedule's backup now and shows its progress. */
export async function runScheduledBackupNow({
  name,
  accept = [],
  flags,
  context,
  open,
}: CommandInput & { readonly name: string; readonly accept?: readonly string[] | undefined }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const idsToAccept = parseAnswerIds(accept);
  const startedMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
  const schedule = schedules.find((schedule) => schedule.name === name);
  if (schedule === undefined) {
    throw unknownScheduleFailure(
      name,
      schedules.map((schedule) => schedule.name),
    );
  }
  await shareBackupHistory(connection, signal);
  if (idsToAccept.length > 0) {
    progress.wait(`looking at the backups in ${schedule.store}`);
    await sendAnswers(connection, { schedule: name, ids: idsToAccept }, signal);
    const retentionText = idsToAccept.some((id) => id.startsWith('ours-'))
      ? 'The existing backups stay for a week; then the retention rules apply to them.'
      : 'Nothing is deleted now; the retention rules apply again from the next backup on.';
    terminal.note(`Accepted ${idsToAccept.join(', ')}. ${retentionText}`);
  }
  progress.wait('choosing a member');
  const request = scheduleApi.run.request({
    body: { schedule: name, keepsAll: idsToAccept.length > 0, by: defaultAccessFileOwner() },
  });
  const deleted: string[] = [];
  const onDeleted = (names: readonly string[]) => {
    deleted.push(...names);
    terminal.note([`Retention deleted from ${schedule.store}:`, ...names].join('\n  '));
  };
  const takeBackup = () =>
    saveFromUndamagedMember({ connection, withPki: schedule.withPki, context }, (node) =>
      requestBackupWithProgress({ connection, node, request, progress, onDeleted, signal }),
    );
  // Retry once if the file name is taken. After a key change, an agent starts its own backup, which gets the same name
  // if it starts in the same second.
  const result = await takeBackup().catch((error: unknown) => {
    if (error instanceof Failure && error.reason === 'store-file-exists') return takeBackup();
    throw error;
  });
  progress.end();
  const { manifest, storedBytes } = result;
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { schedule: name, store: schedule.store, name: result.name, ...manifest, deleted }, format);
  } else if (format === 'name') terminal.print(formatNames('snapshot', [result.name]));
  else {
    terminal.print(
      `Saved ${result.name} to ${schedule.store}   ${formatSize(storedBytes)} stored, revision ${manifest.revision}   ${formatDuration(performance.now() - startedMs)}\n`,
    );
  }
  warnIfSnapshotUnconfirmed(terminal, manifest);
  warnIfUnrecorded(terminal, result);
  return exitCode.done;
}

/** @throws {Failure} `wrong-usage`, exit code 2. */
function parseAnswerIds(values: readonly string[]): string[] {
  const parseResult = v.safeParse(answerIds, [...new Set(values)]);
  if (parseResult.success) return parseResult.output;
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `invalid value for --accept: "${values.join(',')}"`,
    why: parseResult.issues[0].message,
    next: advise`copy the ID from: $ kubectl etcd schedule status`,
  });
}

/** This timeout is long because an agent may have to read thousands of manifests. */
const acceptTimeoutMs = 300_000;

/**
 * Sends the IDs from `--accept` to every agent, because each node may have a store of its own.
 * @throws {Failure} `unknown-answer`, exit code 5, if an ID matches no question.
 */
export async function sendAnswers(
  connection: ClusterConnection,
  body: { readonly schedule: string; readonly ids: readonly string[] },
  signal: AbortSignal,
): Promise<void> {
  const request = { ...backupApi.accept.request({ body }), timeoutMs: acceptTimeoutMs };
  const replies = [...(await askEachAgent(connection, request, signal)).values()];
  const failures = replies.filter((reply) => reply instanceof Failure);
  if (failures.length === replies.length) for (const failure of failures) throw failure;
  await shareBackupHistory(connection, signal);
  const acceptedIds = new Set(replies.flatMap((reply) => (reply instanceof Failure ? [] : reply.accepted)));
  const unknownIds = body.ids.filter((id) => !acceptedIds.has(id));
  if (unknownIds.length === 0) return;
  throw refusalFailure({
    reason: 'unknown-answer',
    what: `schedule ${body.schedule} has no question that ${unknownIds.join(' or ')} answers`,
    why: [
      'an ID covers only the backups that it was printed for, and they may have changed since',
      ...failures.map(({ message }) => message),
      ...[...acceptedIds].map((id) => `${id} was accepted`),
    ].join('\n'),
    next: advise`see the current questions: $ kubectl etcd schedule status ${body.schedule}`,
  });
}

export function unknownScheduleFailure(name: string, scheduleNames: readonly string[]): Failure {
  return wrongUsageFailure({
    reason: 'unknown-schedule',
    what: `there is no schedule named ${name}`,
    why: scheduleNames.length === 0 ? 'no schedule is defined' : `defined: ${scheduleNames.join(', ')}`,
    next: advise`$ kubectl etcd schedule list`,
  });
}
