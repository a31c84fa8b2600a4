import { exitCode, Failure, advise } from '../../../core/failure.ts';
import { operationStateOf } from '../../../core/operation/state.ts';
import type { Reason } from '../../../core/reasons.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { type Propose, proposing, type Sources, type Draft, type RunContext } from '../../operation/propose.ts';
import { rollBackAndCloseOperation, type RunOperationOptions } from '../../operation/run-operation.ts';
import { fetchOperationRecords, startRollback } from '../../operation/session.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { planConfigChange, type ConfigPlan } from './plan-config.ts';
import { parseChanges, formatSettingValue, type SettingChanges } from './settings.ts';

/** One setting, or several as NAME=VALUE. */
export type ConfigSetRequest = Readonly<{ setting: string; value: string } | { settings: readonly string[] }>;

/**
 * Failures that mean the member didn't restart. Only these trigger a rollback: after any other failure, it could stop a
 * second member.
 */
const notBack = new Set<Reason>(['settings-rejected', 'not-started']);

/** `config set`: changes etcd's settings, one member at a time. */
export const proposeConfigSet: Propose<ConfigSetRequest> = proposing(draftConfigSet);

async function draftConfigSet(request: ConfigSetRequest, sources: Sources): Promise<Draft> {
  const changes = parseChanges('settings' in request ? request.settings : [`${request.setting}=${request.value}`]);
  const connection = await connectToInspect(sources);
  const cluster = await inspect(connection, [...healthFacts, 'state'], sources);
  const planned = planConfigChange({ ...newPlanOrigin('config-set', connection), ...cluster, changes });
  const { plan } = planned;
  if (plan.phases.length === 0) return nothingToDo('Nothing to do: all members have these settings.\n');
  const afterFailure = async (failure: Failure, run: RunContext) => {
    const { exit, cause } = failure;
    const isNotBack = exit === exitCode.resumable && cause instanceof Failure && notBack.has(cause.reason);
    return isNotBack ? await rollBack({ ...run, connection, plan }, cause) : failure;
  };
  return { is: 'operation', connection, plan, cluster, lines: planLines(planned, changes, connection), afterFailure };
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

function planLines(
  { plan, members, warnings }: ConfigPlan,
  changes: SettingChanges,
  { hasOnlyApiServer }: ClusterConnection,
): string {
  // It is this command that starts the rollback.
  const ifNotBack =
    hasOnlyApiServer === true
      ? 'if a member does not come back and your API server stays down with it, nothing rolls back until you do so on a node'
      : 'if a member does not come back, all get their old settings again';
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
          ...indented([ifNotBack, ...warned]),
          ...indented(renderTable(columns, rows)),
        ]),
    ...indented(renderPhaseTable(plan)),
  ]);
}
