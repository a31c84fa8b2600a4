import type { Message } from '../../../core/advice.ts';
import { advise, exitCode, type ExitCode } from '../../../core/failure.ts';
import type { StepState } from '../../../core/operation/state.ts';
import {
  operationToJsonOutput,
  describeFencedNode,
  findOperation,
  listFences,
  nextStepLines,
  phaseTimes,
  describeOperationState,
  type MergedOperation,
  type OperationCommandInput,
} from '../../operation/resume/find-operation.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { renderTable } from '../../report/table.ts';
import { joinMessageLines } from '../../report/text.ts';
import { formatDuration } from '../../report/units.ts';

/** `operation show` */
export async function runShow(options: OperationCommandInput): Promise<ExitCode> {
  const { context, flags } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { found, connection } = await findOperation(options);
  const fences = (await listFences(connection, signal)).filter(({ fence }) => fence.operation === found.plan.id);
  if (format === 'json' || format === 'yaml') {
    const journals = Object.fromEntries(found.journals);
    terminal.print(
      formatValue(
        { ...operationToJsonOutput(found), plan: found.plan, journals, fences: fences.map(({ fence }) => fence) },
        format,
      ),
    );
    return exitCode.done;
  }
  terminal.printAdvice(showLines(found));
  if (found.open) terminal.note(nextStepLines(found));
  for (const fence of fences) terminal.note(describeFencedNode(fence));
  return exitCode.done;
}

function showLines(operation: MergedOperation): Message {
  const { plan, journals, state, open } = operation;
  const times = phaseTimes(plan, journals);
  // In a closed operation, show pending steps as "not started".
  const inWords = (step: StepState) => (step === 'open' && !open ? 'not started' : step);
  const rows = plan.phases.map((phase) => {
    const time = times.find((each) => each.phase === phase);
    const steps = phase.steps.map(({ id, node }) => ({ node, state: inWords(state.steps.get(id) ?? 'open') }));
    const [different] = steps.filter((step) => step.state !== steps[0]?.state);
    const whole =
      different === undefined ? (steps[0]?.state ?? '') : steps.map((step) => `${step.node} ${step.state}`).join(', ');
    const took = time?.endedMs === undefined ? '' : formatDuration(time.endedMs - time.begunMs);
    return { name: phase.name, on: [...new Set(phase.steps.map(({ node }) => node))].join(' '), whole, took };
  });
  const failures = [...journals].flatMap(([node, records]) =>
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
        { header: 'on', cell: ({ on }) => on },
        { header: 'state', cell: ({ whole }) => whole },
        { header: 'took', cell: ({ took }) => took },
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
    ...(failures.length === 0 ? [] : ['', 'What failed:', ...failures.map((line) => `  ${line}`)]),
  ]);
}
