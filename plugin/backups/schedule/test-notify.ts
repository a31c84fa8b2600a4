import type { Message } from '../../../core/advice.ts';
import { schedulesReply, testNotifyReply } from '../../../core/backup/messages.ts';
import { backupPath } from '../../../core/backup/paths.ts';
import { advise, exitCode, Failure, formatFailureSummary, type ExitCode } from '../../../core/failure.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';

/** An agent gives a notification program one minute. */
const withinMs = 75_000;

/**
 * Has every agent send a test message to the schedule's `--notify` targets. Any node may have to send a real one, and
 * their firewalls and programs can differ.
 * @returns exit code 3 unless every target has accepted every node's message.
 */
export async function testNotifications(
  connection: ClusterConnection,
  schedule: string,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<ExitCode> {
  const { schedules } = await askAnyAgent(connection, { target: backupPath.schedules, schema: schedulesReply }, signal);
  if ((schedules.find(({ name }) => name === schedule)?.notify ?? []).length === 0) {
    terminal.note(
      advise`warning: no test message was sent, because the schedule notifies nobody. To add a webhook: $ kubectl etcd schedule set ${schedule} --notify FILE --test-notify`,
    );
    return exitCode.degraded;
  }
  using progress = new Progress(terminal, 'sending a test message from each node');
  const send = { method: 'POST', json: { schedule } } as const;
  const request = { target: backupPath.testNotify, schema: testNotifyReply, send, withinMs };
  const answers = await askEachAgent(connection, request, signal);
  progress.end();
  const failures: Message[] = [];
  for (const [node, answer] of answers) {
    if (answer instanceof Failure) failures.push(advise`${node} sent no test message: ${whyNotSent(answer)}`);
    else if (answer.deliveries.length === 0) failures.push(`${node} sent no test message: it is not updated yet`);
    else
      for (const { to, why } of answer.deliveries)
        if (why === undefined) terminal.note(`${node}: ${to} accepted the test message`);
        else failures.push(`${node} cannot notify ${to}: ${why}`);
  }
  if (failures.length === 0) return exitCode.done;
  for (const failure of failures) terminal.note(advise`warning: ${failure}`);
  terminal.note(advise`Once that is fixed, test again: $ kubectl etcd schedule set ${schedule} --test-notify`);
  return exitCode.degraded;
}

function whyNotSent(failure: Failure): Message {
  return failure.reason === 'unknown-request'
    ? advise`its agent is older than this plugin. To update it: $ kubectl etcd install`
    : formatFailureSummary(failure);
}
