import { advise, Failure, refusalFailure, type ExitCode } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { nodeDetailsPath, nodeDetails } from '../../../core/protocol/inspection.ts';
import { clusterOf } from '../../cluster/cluster.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { confirmAndRun } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { planStart } from '../../repairs/member/plan-start.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { inspectAllMembers, type MemberFlags } from './run-join.ts';

/** `member start`: starts etcd on the data that the node has. */
export async function runStart(input: CommandInput<MemberFlags> & { readonly node: string }): Promise<ExitCode> {
  const { node, flags, context, open } = input;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { connection, inspection } = await inspectAllMembers(open, context, { node });
  const { nodeStates, unreached } = inspection;
  const own = nodeStates.find((each) => each.node === node);
  if (own === undefined) {
    const { message: why, next } = unreached.get(node) ?? {};
    throw refusalFailure({ reason: 'node-not-reached', node, what: 'its agent does not answer', why, next });
  }
  const { cluster } = connection;
  const id = newOperationId('member-start');
  // doctor has already weighed the silent nodes, and knows which of them are declared dead.
  const seen = context.isNested === true ? clusterOf({ nodeStates, unreached: new Map() }) : inspection;
  const plan = planStart({ id, now: new Date(), by: defaultAccessFileOwner(), cluster, own, ...seen });
  const table = renderPhaseTable(plan).map((line) => `  ${line}`);
  const lines = joinWithNewlines([
    `Start the member on ${node} in ${cluster.name}, with the data that it has`,
    '',
    ...table,
    '',
  ]);
  const exit = await confirmAndRun({ connection, plan, cluster: seen, context, format, flags, lines });
  if (flags.dryRun !== true) await assertStaysUp(connection, node, context.signal);
  return exit;
}

/** Without a quorum the member can't respond, so it counts as started if it is still running after this long. */
const staysUpMs = 4_000;

/**
 * Checks that etcd keeps running. This isn't a step of the operation, because a failure would leave the operation open
 * and block the next repair.
 */
async function assertStaysUp(connection: ClusterConnection, node: string, signal: AbortSignal): Promise<void> {
  await pollUntil({ timeoutMs: staysUpMs, intervalMs: 200, signal }, async (hasTimedOut) => {
    if (hasTimedOut()) return undefined;
    const request = { target: nodeDetailsPath, schema: nodeDetails };
    const { member, process } = await askAgent(connection, getNodeByName(connection, node), request, signal);
    if (member !== undefined) return undefined;
    if (process?.state === 'exited')
      throw new Failure({
        reason: 'not-started',
        node,
        what: 'etcd was started, but exited again',
        why: process.lastError,
        next: advise`$ kubectl etcd logs ${node}`,
      });
    return keepPolling;
  });
}
