import { advise, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { operationStateOf } from '../../../core/operation/state.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { inspectNodes, busyAgentTimeoutMs } from '../../cluster/inspect-nodes.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { CommandInput } from '../../connect/context.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { rollBackAndCloseOperation, type RunOperationOptions } from '../../operation/run-operation.ts';
import { fetchOperationRecords, startRollback } from '../../operation/session.ts';
import { planConfigChange, type ConfigPlan } from '../../repairs/config/plan-config.ts';
import { parseChanges, formatSettingValue, type SettingChanges } from '../../repairs/config/settings.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';

export interface SetFlags extends PlanFlags {
  readonly output?: string;
}

/**
 * Failures that mean the member didn't restart. Only these trigger a rollback: after any other failure, it could stop a
 * second member.
 */
const notBack = new Set(['settings-rejected', 'not-started']);

/** `config set`: inspects the members, shows the plan, asks for confirmation and runs it. */
export async function runSet({
  words,
  flags,
  context,
  open,
}: CommandInput<SetFlags> & { readonly words: readonly string[] }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const changes = parseChanges(words);
  validateConfirmationFlags(flags);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const [inspection, inspected] = await Promise.all([
    inspectNodes(connection, signal, { reachWithinMs: busyAgentTimeoutMs }),
    inspectForOperation(connection, signal),
  ]);
  progress.end();
  const id = newOperationId('config-set');
  const planned = planConfigChange({
    id,
    now: new Date(),
    by: defaultAccessFileOwner(),
    inspection,
    ...inspected,
    changes,
  });
  const { plan } = planned;
  if (plan.phases.length === 0) {
    const nothing = 'Nothing to do: all members have these settings.\n';
    terminal.print(format === 'table' ? nothing : formatValue({ outcome: 'nothing-to-do' }, format));
    return exitCode.done;
  }
  const run = { connection, plan, context, format };
  try {
    return await confirmAndRun({ ...run, flags, cluster: inspected, lines: planLines(planned, changes) });
  } catch (thrown) {
    const { cause } = thrown instanceof Failure && thrown.exit === exitCode.resumable ? thrown : { cause: undefined };
    throw cause instanceof Failure && notBack.has(cause.reason) ? await rollBack(run, cause) : thrown;
  }
}

/** Rolls back without asking. That is safe because, unlike other operations, this one changes no data. */
async function rollBack(run: RunOperationOptions, cause: Failure): Promise<Failure> {
  const { connection, plan, context } = run;
  const { terminal, signal } = context;
  terminal.note(`${cause.message}\nRolling back to the old settings.`);
  await startRollback(connection, plan, { nodes: plan.nodes, by: plan.by, force: false, signal });
  const { kept, unreached } = await fetchOperationRecords(connection, plan.id, signal);
  const { reason, what, node, why } = cause;
  // Stop if a node is unreachable. Its steps would look as if they had never started, so it would keep the new
  // settings.
  if (unreached.size > 0) {
    const next = advise`once ${[...unreached.keys()].join(', ')} answers: $ kubectl etcd operation rollback ${plan.id}`;
    return new Failure({ reason, what, node, why, next, exit: exitCode.resumable, cause });
  }
  const { steps } = operationStateOf(plan, new Map([...kept].map(([name, { journal }]) => [name, journal])));
  await rollBackAndCloseOperation({ ...run, states: steps }, 'rolled-back');
  const next = advise`${plan.id} was rolled back, and all members have their old settings; to check them: $ kubectl etcd status`;
  return new Failure({ reason, what, node, why, next, cause });
}

function planLines({ plan, members, warnings }: ConfigPlan, changes: SettingChanges): string {
  const rows = members.flatMap(({ node, before, differing, status: { version } }) =>
    differing.map((name) => ({
      node,
      setting: name,
      now: formatSettingValue(name, before[name], version),
      new: formatSettingValue(name, changes[name], version),
    })),
  );
  const columns = (['node', 'setting', 'now', 'new'] as const).map((header) => ({
    header,
    cell: (row: (typeof rows)[number]) => row[header],
  }));
  const indented = (lines: readonly string[]) => [...lines.map((line) => `  ${line}`), ''];
  const warned = warnings.map((warning) => `warning: ${warning}`);
  return joinWithNewlines([
    ...(rows.length === 0
      ? [`All members of ${plan.cluster.name} have these settings; nothing is restarted`, ...indented(warned)]
      : [
          `Change etcd's settings in ${plan.cluster.name}, one member at a time`,
          ...indented(['if a member does not come back, all get their old settings again', ...warned]),
          ...indented(renderTable(columns, rows)),
        ]),
    ...indented(renderPhaseTable(plan)),
  ]);
}
