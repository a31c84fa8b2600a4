import { exitCode } from '../../../core/base/errors/failure.ts';
import { assertWorkersAnswer } from '../../cluster/inspect-workers.ts';
import { inspect } from '../../cluster/inspect.ts';
import {
  type Propose,
  defineRepair,
  type RepairSources,
  type Draft,
  type RunContext,
} from '../../operation/propose.ts';
import { fetchPublicationReport } from '../../workers/publication.ts';
import { reconnectWorkers } from '../../workers/reconnect.ts';
import { nothingToDo, newPlanOrigin } from '../drafts.ts';
import { planPublish } from './plan-publish.ts';

/**
 * `certs publish`: updates the cluster's objects for a new control plane. A restore normally does this in its last
 * steps; this command is for restores that didn't.
 */
export const proposePublish: Propose<object> = defineRepair(draftPublish);

async function draftPublish(_: object, sources: RepairSources): Promise<Draft> {
  const { open, signal } = sources;
  const connection = await open();
  assertWorkersAnswer(connection);
  const [report, cluster] = await Promise.all([
    fetchPublicationReport(connection, signal),
    inspect(connection, ['state'], sources),
  ]);
  const afterSuccess = async ({ context }: RunContext) =>
    (await reconnectWorkers(connection, context)) === 'done' ? exitCode.done : exitCode.degraded;
  if (report.outdated.length === 0) {
    const noOpDraft = nothingToDo("Nothing to do: no object has a former control plane's CA or address\n");
    return report.cutOff.length === 0
      ? noOpDraft
      : { ...noOpDraft, run: (runContext) => noOpDraft.run(runContext).then(() => afterSuccess(runContext)) };
  }
  const { plan, lines } = planPublish({
    ...newPlanOrigin('certs-publish', connection),
    workers: (connection.ssh?.workers ?? []).map(({ machine }) => machine),
    report,
    nodeStates: cluster.nodeStates,
  });
  return { is: 'operation', connection, plan, cluster, lines, afterSuccess };
}
