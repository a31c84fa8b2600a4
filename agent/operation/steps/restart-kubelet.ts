import { setTimeout as sleep } from 'node:timers/promises';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { startUnit } from '../../control/start-unit.ts';
import { findWorkloadStopBlockers } from '../../control/stop-blockers.ts';
import { readJournal } from '../../control-plane/journal.ts';
import { exitReasonFromLog } from '../../control-plane/log-errors.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

/**
 * How long the kubelet must stay up. One that can't start exits within about a second, and systemd retries ten seconds
 * later.
 */
const minUptimeMs = scaledDelayMs(3_000);
const readyTimeoutMs = scaledDelayMs(90_000);
const pollIntervalMs = 250;

/** Restarts the kubelet so that it reloads its credentials and drops its cache. Its containers keep running. */
export const restartKubeletStep: StepDriverWithoutUndo<'restart-kubelet'> = {
  apply: async ({ readyFor }, context) => {
    context.progress('restarting the kubelet');
    await startUnit('kubelet', ['restart'], context.run);
    if (readyFor !== undefined) await waitUntilReady(readyFor, context);
  },
};

/** Waits until the kubelet stays up and is able to restart these workloads. @throws {Failure} with the obstacle. */
async function waitUntilReady(workloads: readonly Workload[], context: StepContext): Promise<void> {
  context.progress('waiting for the kubelet');
  const startMs = performance.now();
  for (let steadySinceMs = startMs; performance.now() - steadySinceMs < minUptimeMs;) {
    await sleep(pollIntervalMs, undefined, { signal: context.signal });
    const [obstacle] = await findWorkloadStopBlockers(workloads, context);
    if (obstacle === undefined) continue;
    if (performance.now() - startMs > readyTimeoutMs) throw await withExitReason(obstacle, context);
    steadySinceMs = performance.now();
  }
}

/** We have just started the kubelet, so if it isn't running, only its log says what to do. */
async function withExitReason(obstacle: Failure, context: StepContext): Promise<Failure> {
  if (obstacle.reason !== 'kubelet-not-running') return obstacle;
  const journal = await readJournal(['--unit', 'kubelet.service'], context);
  return new Failure({
    reason: obstacle.reason,
    what: 'the kubelet keeps exiting',
    node: obstacle.node,
    why: exitReasonFromLog(journal.map(({ text }) => text)),
    next: advise`repair that first; for its whole log, on the node: $ journalctl -u kubelet`,
  });
}
