import type { DrillReport } from '../../../core/backups/drill-messages.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { drillSnapshot } from '../../backups/drill.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatDuration } from '../../report/units.ts';
import type { DrillFlags } from './flags.ts';

/** `drill` */
export async function runDrill(
  options: CommandInput<DrillFlags> & { readonly snapshotRef: string },
): Promise<ExitCode> {
  const { snapshotRef, flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const report = await drillSnapshot(snapshotRef, { flags, context, open: once(options.open) }, progress);
  progress.end();
  for (const resource of report.listed?.unchecked ?? []) {
    terminal.doubt(`${resource} was not checked: it needs its conversion webhook`);
  }
  if (format === 'json' || format === 'yaml') printResult(terminal, report, format);
  else terminal.print(renderReport(report, report.node, context));
  return exitCode.done;
}

function renderReport(report: DrillReport, node: string, { terminal }: CommandContext): string {
  const { snapshot, from, revision, keys, sampledObjects, parts, tookMs, etcdVersion, listed: apiListing } = report;
  const columns = [
    { header: 'part', cell: ({ part }: DrillReport['parts'][number]) => part },
    { header: 'took', cell: (phase: DrillReport['parts'][number]) => formatDuration(phase.tookMs) },
  ];
  return joinWithNewlines([
    `${snapshot} restores: revision ${revision}, ${keys} keys, ${sampledObjects} objects read   ${formatDuration(tookMs)} on ${node}, etcd ${etcdVersion}`,
    ...(apiListing === undefined
      ? []
      : [
          `The API server lists ${apiListing.objects} objects of ${apiListing.resources} resources, including ${apiListing.secrets} Secrets.`,
        ]),
    ...(from === 'uploaded' ? ['It was opened and checked on this machine, then sent to the node.'] : []),
    '',
    ...renderTable(columns, parts, { paint: terminal.paint }),
  ]);
}
