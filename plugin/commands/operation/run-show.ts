import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { describeOpenOperation, operationToJsonOutput } from '../../operation/report.ts';
import {
  describeFencedNode,
  findOperation,
  listFences,
  phaseTimes,
  describeOperationState,
  type MergedOperation,
  type OperationCommandInput,
} from '../../operation/resume/find-operation.ts';
import { inferProgress } from '../../operation/resume/merged-operation.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { renderTable } from '../../report/table.ts';
import { joinMessageLines } from '../../report/text.ts';
import { formatDuration } from '../../report/units.ts';

/** `operation show` */
export async function runShow(options: OperationCommandInput): Promise<ExitCode> {
  const { context, flags } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { operation, connection } = await findOperation(options);
  const fences = (await listFences(connection, signal)).filter(({ fence }) => fence.operation === operation.plan.id);
  if (format === 'json' || format === 'yaml') {
    const journals = Object.fromEntries(operation.journals);
    printResult(
      terminal,
      { ...operationToJsonOutput(operation), plan: operation.plan, journals, fences: fences.map(({ fence }) => fence) },
      format,
    );
    return exitCode.done;
  }
  terminal.printAdvice(renderOperation(operation));
  if (operation.open) terminal.note(await describeOpenOperation(operation, connection, signal));
  for (const fence of fences) terminal.note(describeFencedNode(fence));
  return exitCode.done;
}

function renderOperation(operation: MergedOperation): Message {
  const { plan, journals, open: isOpen } = operation;
  const { stateOf } = inferProgress(operation);
  const phaseTimings = phaseTimes(plan, journals);
  // In a closed operation, show pending steps as "not started".
  const stateText = (stepState: string) => (stepState === 'open' && !isOpen ? 'not started' : stepState);
  const rows = plan.phases.map((phase) => {
    const timing = phaseTimings.find((timing) => timing.phase === phase);
    const steps = phase.steps.map((step) => ({ node: step.node, state: stateText(stateOf(step)) }));
    const [differingStep] = steps.filter((step) => step.state !== steps[0]?.state);
    const summary =
      differingStep === undefined
        ? (steps[0]?.state ?? '')
        : [...new Set(steps.map((step) => `${step.node} ${step.state}`))].join(', ');
    const duration = timing?.endMs === undefined ? '' : formatDuration(timing.endMs - timing.startMs);
    return { name: phase.name, nodes: [...new Set(phase.steps.map(({ node }) => node))].join(' '), summary, duration };
  });
  const failureLines = [...journals].flatMap(([node, records]) =>
    records.flatMap((record) =>
      'failure' in record
        ? [
            `${record.at} ${node}: ${record.failure.what}${record.failure.why === undefined ? '' : `: ${record.failure.why}`}`,
          ]
        : [],
    ),
  );
  return joinMessageLines([
    `${plan.id}   ${plan.title}   ${describeOperationState(operation)}`,
    `by ${plan.by} at ${plan.createdAt}, cluster ${plan.cluster.name}`,
    '',
    ...renderTable(
      [
        { header: 'phase', cell: ({ name }: (typeof rows)[number]) => name },
        { header: 'on', cell: ({ nodes }) => nodes },
        { header: 'state', cell: ({ summary }) => summary },
        { header: 'took', cell: ({ duration }) => duration },
      ],
      rows,
    ),
    ...((plan.aftermath ?? []).length === 0
      ? []
      : [
          '',
          'Still to do:',
          ...(plan.aftermath ?? []).map(
            ({ what, next }) => advise`  ${what}${next === undefined ? '' : advise`: ${next}`}`,
          ),
        ]),
    ...(failureLines.length === 0 ? [] : ['', 'What failed:', ...failureLines.map((line) => `  ${line}`)]),
  ]);
}
