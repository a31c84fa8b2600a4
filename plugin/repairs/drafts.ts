/** The parts that the drafts of all repairs share. */
import type { Message } from '../../core/base/errors/advice.ts';
import { exitCode, type ExitCode } from '../../core/base/errors/failure.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { defaultAccessFileOwner } from '../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { newOperationId } from '../operation/kinds.ts';
import type { PlanOrigin } from '../operation/plan-parts.ts';
import type { RepairSources, ActionDraft, RunContext } from '../operation/propose.ts';
import { formatCount } from '../report/format-count.ts';
import { printResult } from '../report/output.ts';

type WithCluster = Pick<ClusterConnection, 'cluster'>;

/** The ID, time, author and cluster of a plan that is made now. */
export function newPlanOrigin(kind: Plan['kind'], { cluster }: WithCluster): PlanOrigin & WithCluster {
  return { id: newOperationId(kind), now: new Date(), by: defaultAccessFileOwner(), cluster };
}

/** Connects to the cluster, and sets the progress message to "checking N nodes". */
export async function connectToInspect({
  open,
  progress,
}: Pick<RepairSources, 'open' | 'progress'>): Promise<ClusterConnection> {
  const connection = await open();
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  return connection;
}

/** The draft for a repair that turns out not to be needed. Its output is the same with and without `--dry-run`. */
export function nothingToDo(lines: Message, fields: object = {}): ActionDraft {
  const document = { outcome: 'nothing-to-do', ...fields };
  return {
    is: 'action',
    lines,
    document,
    run: (runContext) => Promise.resolve(printOutcome(lines, document, runContext)),
  };
}

/** Prints the result of an action in the requested format. */
export function printOutcome(lines: Message, document: object, { context, format }: RunContext): ExitCode {
  if (format === 'json' || format === 'yaml') printResult(context.terminal, document, format);
  else context.terminal.printAdvice(lines);
  return exitCode.done;
}
