/** Diagnoses the cluster for `doctor --fix`, once whatever is starting has had time to start. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, catchFailure, isOneOf } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { runnableRemedies } from './check-remedies.ts';
import type { DiagnosisResult } from './diagnosis-result.ts';

interface Inspector {
  readonly inspectAndDiagnose: () => Promise<DiagnosisResult>;
  readonly context: { readonly signal: AbortSignal };
}

/** Findings that go away on their own while members start, elect a leader or catch up. */
const passing = new Set([
  'no-leader',
  'reads-unconfirmed',
  'member-lists-differ',
  'member-cut-off',
  'peers-unreachable',
  'writes-unconfirmed',
  'data-unread',
]);
const componentStartsWithinMs = 45_000;
const settlesWithinMs = 12_000;
/** On a busy machine, a single inspection can take all of that time. */
const leastLooks = 3;

/** Waits for members that are starting, so that a slow start isn't taken for a failure. */
export async function onceSettled(fixing: Inspector, isAfterRemedy: boolean): Promise<DiagnosisResult> {
  const { signal } = fixing.context;
  const endMs = performance.now() + settlesWithinMs;
  for (let looks = 1; ; looks += 1) {
    const diagnosed = await (isAfterRemedy ? oncePermitted(fixing) : fixing.inspectAndDiagnose());
    const isStarting = diagnosed.inspection.nodes.some(({ details }) => {
      if (details === undefined || details.member !== undefined || details.process?.state !== 'running') return false;
      return Date.parse(details.answeredAt) - Date.parse(details.process.startedAt ?? '') < settlesWithinMs;
    });
    const hasStopped = diagnosed.findings.some(({ rule }) => rule === 'quorum-lost');
    const isMoving = (isStarting && !hasStopped) || diagnosed.findings.some(({ rule }) => passing.has(rule));
    // A new pod or an API server takes longer to start than a member.
    const isAwaited =
      diagnosed.findings.some(({ rule }) => rule === 'component-starting') &&
      runnableRemedies(diagnosed.findings).every((remedy) => remedy.kind === 'start');
    if (isAwaited && performance.now() < endMs + componentStartsWithinMs) await sleep(1_000, undefined, { signal });
    else if (!isMoving || (performance.now() > endMs && looks >= leastLooks)) return diagnosed;
    await sleep(500, undefined, { signal });
  }
}

/** A remedy may have restarted the API server, which answers 403 until it has loaded its roles. */
async function oncePermitted({ inspectAndDiagnose, context: { signal } }: Inspector): Promise<DiagnosisResult> {
  return await pollUntil({ timeoutMs: settlesWithinMs, intervalMs: 500, signal }, async (hasTimedOut) => {
    const diagnosed = await catchFailure(inspectAndDiagnose());
    if (!(diagnosed instanceof Failure)) return diagnosed;
    if (!isOneOf(diagnosed.reason, 'forbidden', 'api-starting') || hasTimedOut()) throw diagnosed;
    return keepPolling;
  });
}
