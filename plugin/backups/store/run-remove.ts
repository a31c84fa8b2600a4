import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { advise, exitCode, refusalFailure, type Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { validateStoreName } from '../../../core/backups/store/store-name.ts';
import type { StoreFlags } from './run-add.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { findStore } from '../../stores/store-connections.ts';

/** `store remove`: removes the definition and its credentials, but not the snapshots. */
export async function runStoreRemove(
  options: CommandInput<StoreFlags<ConfirmationFlags>> & { readonly name: string },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const name = validateStoreName(options.name);
  const open = once(options.open);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  const { config } = await findStore({ kind: 'name', name }, { flags, context, open });
  const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
  const dependentSchedules = schedules.filter(({ store }) => store === name).map((schedule) => schedule.name);
  if (dependentSchedules.length > 0) throw storeInUseFailure(name, dependentSchedules);
  progress.end();
  terminal.note(`This removes store ${name} (${config.url}) and its credentials from all nodes; its snapshots stay.`);
  await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });
  const request = storeApi.remove.request({ body: { name, by: defaultAccessFileOwner() } });
  const reply = await askAnyAgent(connection, request, signal);
  // Reload the store list for its side effect: it drops the removed store's credentials from the access file.
  await loadKnownStores({ flags, context, open }).catch(() => undefined);
  if (format === 'json' || format === 'yaml') printResult(terminal, { name, ...reply }, format);
  else terminal.print(`Removed store ${name} on ${reply.told.join(', ')}\n`);
  warnOfUnreachableNodes(terminal, reply.unreached, 'is not updated yet; it catches up when it is back');
  return exitCode.done;
}

function storeInUseFailure(name: string, schedules: readonly string[]): Failure {
  return refusalFailure({
    reason: 'store-in-use',
    what: `a schedule saves to ${name}: ${schedules.join(', ')}`,
    next: advise`nothing was removed; remove the schedule first: $ kubectl etcd schedule remove ${schedules[0] ?? 'NAME'}`,
  });
}
