import { Failure, type ExitCode } from '../../../core/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { inspectNodes } from '../../inspect/inspect-nodes.ts';
import { withUnreadableObjects } from '../../inspect/unreadable-objects.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { diagnose } from './diagnose.ts';
import { renderDiagnosis } from './view.ts';

/** `doctor`: reports problems and their fixes, and changes nothing. The exit code gives the severity. */
export async function runDoctor(options: CommandInput): Promise<ExitCode> {
  const { terminal, signal } = options.context;
  const format = parseOutputFormat(options.flags.output, ['json', 'yaml']);
  const inspection = await inspectForStatus(options, signal);
  const { diagnosis, exit } = diagnose(inspection);
  terminal.print(renderDiagnosis(diagnosis, { format, paint: terminal.paint }));
  return exit;
}

async function inspectForStatus({ context, open }: Parameters<typeof runDoctor>[0], signal: AbortSignal) {
  using progress = new Progress(context.terminal, 'connecting to the cluster');
  const reach = await open();
  if (reach.nodes.length === 0)
    throw new Failure({
      reason: 'no-control-plane-nodes',
      what: 'Kubernetes lists no control-plane nodes in this cluster',
      next: 'in a managed cluster the provider runs etcd; otherwise label the nodes that run etcd',
    });
  progress.wait(`checking ${reach.nodes.length} ${reach.nodes.length === 1 ? 'node' : 'nodes'}`);
  return await withUnreadableObjects(await inspectNodes(reach, signal), reach, signal);
}
