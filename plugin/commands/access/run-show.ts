import { exitCode, Failure, formatFailureSummary, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { AgentReport } from '../../../core/base/protocol/messages.ts';
import { fetchAgentReports } from '../../cluster/ask-agent.ts';
import { isAgentReport } from '../../cluster/inspect-cluster.ts';
import type { LoadedAccessFile } from '../../connect/agent/access-directory.ts';
import { connectByAccessFile } from '../../connect/agent/access-file.ts';
import type { ClusterNodeInfo } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { publicAccessFields, accessSummary } from './run-save.ts';

/** Shows an access file's holder and expiry, and which nodes respond. Exits with 3 if one doesn't. */
export async function runAccessShow(options: {
  readonly find: () => Promise<LoadedAccessFile>;
  readonly flags: { readonly output?: string };
  readonly context: CommandContext;
}): Promise<ExitCode> {
  const { find: findAccessFile, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { path, access } = await findAccessFile();
  using progress = new Progress(terminal, 'connecting to the agents');
  const connection = await connectByAccessFile(path, signal);
  const reports = await fetchAgentReports(connection, connection.nodes, signal);
  progress.end();
  const rows = connection.nodes.map((node) => ({ node, report: reports.get(node.name) }));
  if (format === 'json' || format === 'yaml') {
    const agents = rows.map(({ node, report }) => ({
      node: node.name,
      addresses: node.addresses,
      answers: isAgentReport(report),
      problem: report instanceof Failure ? report.message : null,
    }));
    printResult(terminal, { file: path, ...publicAccessFields(access), agents }, format);
  } else {
    const columns = [
      { header: 'NODE', cell: ({ node }: Row) => node.name },
      { header: 'ADDRESSES', cell: ({ node }: Row) => node.addresses.join(','), canShrink: true },
      { header: 'AGENT', cell: ({ report }: Row) => agentCell(report), canShrink: true },
    ];
    const lines = renderTable(columns, rows, { widthColumns: terminal.widthColumns, paint: terminal.paint });
    terminal.print(joinWithNewlines([`${path}: ${accessSummary(access)}`, '', ...lines]));
  }
  return rows.every(({ report }) => isAgentReport(report)) ? exitCode.done : exitCode.degraded;
}

interface Row {
  readonly node: ClusterNodeInfo;
  readonly report: AgentReport | Failure | undefined;
}

function agentCell(report: AgentReport | Failure | undefined): string {
  if (isAgentReport(report)) return `answers (${report.version})`;
  return report === undefined ? 'was not asked' : formatFailureSummary(report);
}
