/** Rechecks the steps' requirements just before they run, because conditions may have changed since planning. */
import { operationApi } from '../../core/api/routes/operations.ts';
import { readReply } from '../../core/api/routes/read-reply.ts';
import { exitCode } from '../../core/base/errors/failure.ts';
import type { StoredOperation } from '../../core/cluster/operation/messages.ts';
import { preflightRequestFor } from '../../core/cluster/operation/needs-of.ts';
import type { PreflightReply } from '../../core/cluster/operation/needs.ts';
import type { NodeStep, Plan } from '../../core/cluster/operation/plan.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import type { NodeOperationContext } from './node-operations.ts';

const peerTimeoutMs = 10_000;

/**
 * Checks what these steps need on these nodes. Agents that don't answer are skipped.
 * @throws {Failure} the first unmet need.
 */
export async function assertStepRequirements(
  operations: NodeOperationContext,
  plan: Plan,
  {
    steps,
    nodes,
    timeoutMs = peerTimeoutMs,
  }: { readonly steps: readonly NodeStep[]; readonly nodes: readonly string[]; readonly timeoutMs?: number },
): Promise<void> {
  const checkNode = async (node: string): Promise<PreflightReply | undefined> => {
    const request = preflightRequestFor(plan, node, steps);
    const signal = AbortSignal.timeout(timeoutMs);
    if (node === operations.node) return await operations.checkNeeds(request, signal);
    try {
      const peerRequest = operationApi.preflight.request({ body: request });
      return await readReply(peerRequest, operations.dependencies.requestPeer(node, peerRequest, signal), { node });
    } catch {
      return undefined;
    }
  };
  const [unmetNeed] = (await Promise.all(nodes.map(checkNode))).flatMap((reply) => reply?.unmet ?? []);
  if (unmetNeed !== undefined) {
    throw failureFromRecord({ ...unmetNeed, exit: exitCode.refused }, unmetNeed.node ?? operations.node);
  }
}

/**
 * Rechecks the requirements of a step that writes a whole database while etcd is running, because etcd exits if its
 * disk fills up.
 */
export async function checkDatabaseCopyRequirements(
  operations: NodeOperationContext,
  { plan, journal }: StoredOperation,
  step: NodeStep,
): Promise<void> {
  const { does: action } = step;
  const copiesDatabase =
    action.kind === 'build' || action.kind === 'safeguard' || (action.kind === 'receive' && 'from' in action);
  // Skip the check on a retry, which reuses the disk space that the first attempt took.
  const isRetry = journal.some((record) => 'step' in record && record.step === step.id);
  if (copiesDatabase && !isRetry) await assertStepRequirements(operations, plan, { steps: [step], nodes: [step.node] });
}
