import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { describeOpenOperation, operationToJsonOutput } from '../../operation/report.ts';
import {
  connectAndReadOperation,
  describeFencedNode,
  fetchMergedOperations,
  listFences,
  describeOperationState,
  type MergedOperation,
} from '../../operation/resume/find-operation.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge } from '../../report/units.ts';

/** `operation list` */
export async function runList({ context, open, flags }: CommandInput): Promise<ExitCode> {
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const { operations, fences, connection } = await fetchOperationsAndFences(context, open);
  if (format === 'json' || format === 'yaml') {
    printResult(
      terminal,
      { operations: operations.map(operationToJsonOutput), fences: fences.map(({ fence }) => fence) },
      format,
    );
  } else if (format === 'name') {
    terminal.print(
      formatNames(
        'operation',
        operations.map(({ plan }) => plan.id),
      ),
    );
  } else if (operations.length === 0) terminal.note('No operations.');
  else {
    const lines = renderTable(
      [
        { header: 'operation', cell: ({ plan }: MergedOperation) => plan.id },
        { header: 'what', cell: ({ plan }) => plan.title, canShrink: true },
        { header: 'state', cell: describeOperationState },
        {
          header: 'started',
          cell: ({ plan }) => `${formatAge(Date.now() - Date.parse(plan.createdAt))} ago, by ${plan.by}`,
        },
      ],
      operations,
      { widthColumns: terminal.widthColumns, paint: terminal.paint },
    );
    terminal.print(joinWithNewlines(lines));
    for (const operation of operations.filter((operation) => operation.open)) {
      terminal.note(await describeOpenOperation(operation, connection, context.signal));
    }
  }
  if (format === 'table') for (const fence of fences) terminal.note(describeFencedNode(fence));
  return exitCode.done;
}

async function fetchOperationsAndFences(context: CommandContext, open: () => Promise<ClusterConnection>) {
  const { signal } = context;
  const { result, connection } = await connectAndReadOperation(context, open, async (connection) => {
    const [operations, fences] = await Promise.all([
      fetchMergedOperations(connection, signal),
      listFences(connection, signal),
    ]);
    return { operations, fences };
  });
  return { ...result, connection };
}
