import { schedulesReply } from '../../../core/backup/messages.ts';
import { backupPath } from '../../../core/backup/paths.ts';
import { advise, exitCode, Failure, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { requestBackupWithProgress } from '../save/ask-for-backup.ts';
import { saveFromUndamagedMember } from '../save/from-sound-member.ts';
import { warnIfSnapshotUnconfirmed } from '../save/unconfirmed.ts';

/** `schedule run`: takes the schedule's backup now and shows its progress. */
export async function runScheduledBackupNow({
  name,
  flags,
  context,
  open,
}: CommandInput & { readonly name: string }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const begunMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  const { schedules } = await askAnyAgent(connection, { target: backupPath.schedules, schema: schedulesReply }, signal);
  const schedule = schedules.find((one) => one.name === name);
  if (schedule === undefined)
    throw unknownScheduleFailure(
      name,
      schedules.map((one) => one.name),
    );
  progress.wait('choosing a member');
  const json = { schedule: name, by: defaultAccessFileOwner() };
  const take = () =>
    saveFromUndamagedMember({ connection, withPki: schedule.withPki, context }, (node) =>
      requestBackupWithProgress({ connection, node, target: backupPath.run, json, progress, signal }),
    );
  // After a change of key, an agent takes a backup by itself, and may pick the same name in the same second.
  const done = await take().catch((thrown: unknown) => {
    if (thrown instanceof Failure && thrown.reason === 'store-file-exists') return take();
    throw thrown;
  });
  progress.end();
  const { manifest, storedBytes } = done;
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ schedule: name, store: schedule.store, name: done.name, ...manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [done.name]));
  else
    terminal.print(
      `Saved ${done.name} to ${schedule.store}   ${formatSize(storedBytes)} stored, revision ${manifest.revision}   ${formatDuration(performance.now() - begunMs)}\n`,
    );
  warnIfSnapshotUnconfirmed(terminal, manifest);
  return exitCode.done;
}

export function unknownScheduleFailure(name: string, known: readonly string[]): Failure {
  return wrongUsageFailure({
    reason: 'unknown-schedule',
    what: `there is no schedule named ${name}`,
    why: known.length === 0 ? 'no schedule is defined' : `defined: ${known.join(', ')}`,
    next: advise`$ kubectl etcd schedule list`,
  });
}
