/** Keeps the report that follows `doctor --fix` from advising what has just failed. Pure. */
import { stepRunsAnyCommand } from '../../../core/errors/advice.ts';
import { type ReportedFinding, withAdvice } from '../../diagnosis/finding.ts';
import type { Remedy } from '../../diagnosis/remedy.ts';
import { continuesOperation, repairArguments } from '../../repairs/repair.ts';

/**
 * Drops the steps that have just failed, and a start after which the member is down again. The steps that end an open
 * operation stay, because there is no other way to end it.
 */
export function withoutFailedSteps(
  finding: ReportedFinding,
  attempts: readonly { readonly remedy: Remedy; readonly failure: Error | undefined }[],
): ReportedFinding {
  const failedCommands = attempts
    .filter(({ remedy, failure }) => (failure !== undefined || remedy.kind === 'start') && !continuesOperation(remedy))
    .map(({ remedy }) => repairArguments(remedy).join(' '));
  const steps = finding.advice.filter(({ args = [] }) => !failedCommands.includes(args.join(' ')));
  if (steps.length === finding.advice.length) return finding;
  const retryStep = { when: 'once the cause is fixed', args: ['doctor', '--fix'] };
  const hasRetryStep = steps.some((step) => stepRunsAnyCommand(step, 'doctor --fix'));
  return withAdvice(finding, hasRetryStep ? steps : [...steps, retryStep]);
}
