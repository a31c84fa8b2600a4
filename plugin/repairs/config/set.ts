import { exitCode, Failure, advise } from '../../../core/errors/failure.ts';
import { operationStateOf } from '../../../core/operation/state.ts';
import type { Reason } from '../../../core/errors/reasons.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import {
  type Propose,
  defineRepair,
  type RepairSources,
  type Draft,
  type RunContext,
} from '../../operation/propose.ts';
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
 * Failures that mean the member didn't restart. Only these trigger an automatic rollback: after any other failure, a
 * rollback could stop a second member.
 */
const restartFailureReasons = new Set<Reason>(['settings-rejected', 'not-started']);

/** `config set`: changes etcd's settings, one member at a time. */
export const proposeConfigSet: Propose<ConfigSetRequest> = defineRepair(draftConfigSet);

async function draftConfigSet(request: ConfigSetRequest, sources: RepairSources): Promise<Draft> {
  const changes = parseChanges('settings' in request ? request.settings : [`${request.setting}=${request.value}`]);
  const connection = await connectToInspect(sources);
  const cluster = await inspect(connection, [...healthFacts, 'state'], sources);
  const configPlan = planConfigChange({ ...newPlanOrigin('config-set', connection), ...cluster, changes });
  const { plan } = configPlan;
  if (plan.phases.length === 0) return nothingToDo('Nothing to do: all members have these settings.\n');
  const afterFailure = async (failure: Failure, runContext: RunContext) => {
    const { exit, cause } = failure;
    const hasRestartFailed =
      exit === exitCode.resumable && cause instanceof Failure && restartFailureReasons.has(cause.reason);
    return hasRestartFailed ? await rollBack({ ...runContext, connection, plan }, cause) : failure;
  };
  return {
    is: 'operation',
    connection,
    plan,
    cluster,
    lines: formatConfigPlan(configPlan, changes, connection),
    afterFailure,
  };
}

/** Rolls back without asking. That is safe because, unlike other operations, this one changes no data. */
async function rollBack(options: RunOperationOptions, cause: Failure): Promise<Failure> {
  const { connection, plan, context } = options;
  const { terminal, signal } = context;
  terminal.note(`${cause.message}\nRolling back to the old settings.`);
  await startRollback(connection, plan, { nodes: plan.nodes, by: plan.by, force: false, signal });
  const { records, unreached: unreachableNodes } = await fetchOperationRecords(connection, plan.id, signal);
  const { reason, what, node, why } = cause;
  // Don't roll back while a node is unreachable. Without its journal, its steps would look as if they had never
  // started, and the node would keep the new settings.
  if (unreachableNodes.size > 0) {
    const next = advise`once ${[...unreachableNodes.keys()].join(', ')} answers: $ kubectl etcd operation rollback ${plan.id}`;
    return new Failure({ reason, what, node, why, next, exit: exitCode.resumable, cause });
  }
  const { steps } = operationStateOf(plan, new Map([...records].map(([name, { journal }]) => [name, journal])));
  await rollBackAndCloseOperation({ ...options, states: steps }, 'rolled-back');
  const next = advise`${plan.id} was rolled back, and all members have their old settings; to check them: $ kubectl etcd status`;
  return new Failure({ reason, what, node, why, next, cause });
}

function formatConfigPlan(
  { plan, members, warnings }: ConfigPlan,
  changes: SettingChanges,
  { hasOnlyApiServer }: ClusterConnection,
): string {
  // The automatic rollback is started by this command, so it can't happen if we lose our only route to the nodes.
  const failureNote =
    hasOnlyApiServer === true
      ? 'if a member does not come back and your API server stays down with it, nothing rolls back until you do so on a node'
      : 'if a member does not come back, all get their old settings again';
  const rows = members.flatMap(({ node, currentValues, differingSettings, status: { version } }) =>
    differingSettings.map((name) => ({
      node,
      setting: name,
      now: formatSettingValue(name, currentValues[name], version),
      new: formatSettingValue(name, changes[name], version),
    })),
  );
  const columns = (['node', 'setting', 'now', 'new'] as const).map((header) => ({
    header,
    cell: (row: (typeof rows)[number]) => row[header],
  }));
  const indent = (lines: readonly string[]) => [...lines.map((line) => `  ${line}`), ''];
  const warningLines = warnings.map((warning) => `warning: ${warning}`);
  return joinWithNewlines([
    ...(rows.length === 0
      ? [`All members of ${plan.cluster.name} have these settings; nothing is restarted`, ...indent(warningLines)]
      : [
          `Change etcd's settings in ${plan.cluster.name}, one member at a time`,
          ...indent([failureNote, ...warningLines]),
          ...indent(renderTable(columns, rows)),
        ]),
    ...indent(renderPhaseTable(plan)),
  ]);
}
