import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { CommandInput } from '../../connect/context.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { planPublish } from '../../repairs/certs/plan-publish.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { fetchPublicationReport, reconnectWorkers } from '../../workers/reconnect.ts';

export interface PublishFlags extends PlanFlags {
  readonly output?: string;
}

/** `certs publish`: the last steps of a restore onto a new control plane, for a restore that lacked them. */
export async function runPublish({ flags, context, open }: CommandInput<PublishFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  validateConfirmationFlags(flags);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  const [report, cluster] = await Promise.all([
    fetchPublicationReport(connection, signal),
    inspectForOperation(connection, signal),
  ]);
  progress.end();
  if (report.outdated.length === 0) {
    const text = "Nothing to do: no object has a former control plane's CA or address\n";
    terminal.print(format === 'table' ? text : formatValue({ outcome: 'nothing-to-do' }, format));
    if (report.cutOff.length === 0) return exitCode.done;
  } else {
    const { plan, lines } = planPublish({
      id: newOperationId('certs-publish'),
      now: new Date(),
      by: defaultAccessFileOwner(),
      cluster: connection.cluster,
      workers: (connection.ssh?.workers ?? []).map(({ machine }) => machine),
      report,
      nodeStates: cluster.nodeStates,
    });
    await confirmAndRun({ connection, plan, cluster, context, format, flags, lines });
  }
  return flags.dryRun === true || (await reconnectWorkers(connection, context)) === 'done'
    ? exitCode.done
    : exitCode.degraded;
}
