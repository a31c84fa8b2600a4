import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';

/** `schedule remove`. Needs no confirmation, because it deletes no backups. */
export async function runScheduleRemove({
  name,
  flags,
  context,
  open,
}: CommandInput & { readonly name: string }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const request = scheduleApi.remove.request({ body: { name, by: defaultAccessFileOwner() } });
  const reply = await askAnyAgent(await open(), request, signal);
  progress.end();
  if (format === 'json' || format === 'yaml') printResult(terminal, { name, ...reply }, format);
  else terminal.print(`Removed schedule ${name} on ${reply.told.join(', ')}; its snapshots stay\n`);
  warnOfUnreachableNodes(terminal, reply.unreached, 'is not updated yet; it catches up when it is back');
  return exitCode.done;
}
