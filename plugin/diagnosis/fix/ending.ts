/** The last lines of `doctor --fix`. Pure. */
import { adviceText, joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { assessWholeness, findGaps } from '../../cluster/whole.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { type Ending, nextCommand } from '../../operation/ending.ts';
import { formatCount } from '../../report/format-count.ts';
import { toSingleLine, toSingleLineMessage } from '../../report/text.ts';
import type { DiagnosisResult } from '../offered-remedies.ts';
import { isRule } from '../parts.ts';
import { arrangeProblems, type Problem } from '../problems.ts';
import type { AttemptedRemedy } from './fix.ts';

export function describeEnding(
  { inspection, findings }: DiagnosisResult,
  attempts: readonly AttemptedRemedy[],
  connection: Pick<ClusterConnection, 'route'>,
): Ending {
  const problems = arrangeProblems(findings, { offersFix: false }).filter(({ severity }) => severity !== 'info');
  const { gaps, summary } = assessWholeness(inspection);
  // A cluster can have all its members, and still serve the wrong data, or have controllers that can't take over.
  const problemTexts = problems.flatMap(({ severity, cause }) =>
    severity === 'critical' || isRule(cause.rule, 'login-fails', 'api-server-names') ? cause.what : [],
  );
  const memberGaps = findGaps(inspection, []);
  const lacksOnlyMachines =
    inspection.quorum === 'kept' && memberGaps.length > 0 && memberGaps.every(({ kind }) => kind === 'silent');
  return {
    done: describeAttempts(attempts),
    hasChangedNothing: attempts.every(({ failure }) => failure !== undefined),
    wholeness: {
      gaps: gaps.length > 0 ? gaps : problemTexts.slice(0, 1).map(toSingleLine),
      summary:
        problems.length === 0 ? summary : `${summary}; the report has ${formatCount(problems.length, 'warning')}`,
    },
    next:
      lacksOnlyMachines && problems[0]?.cause.rule !== 'kubeconfig-server-down'
        ? nextCommand(memberGaps, inspection, { connection })
        : firstStep(problems),
  };
}

function describeAttempts(attempts: readonly AttemptedRemedy[]): string {
  const failedCount = attempts.filter(({ failure }) => failure !== undefined).length;
  const doneCount = attempts.length - failedCount;
  const failedText = failedCount === 0 ? '' : ` (${formatCount(failedCount, 'attempt')} failed)`;
  return (doneCount === 0 ? '--fix has repaired nothing' : `Made ${formatCount(doneCount, 'repair')}`) + failedText;
}

function firstStep([problem]: readonly Problem[]): Message | undefined {
  const [step, ...laterSteps] = problem?.cause.advice ?? [];
  if (step === undefined) return undefined;
  // A command for a node must not get the user's connection flags.
  const text = toSingleLineMessage(joinAdvice([step.on === undefined ? step : adviceText(step)]));
  return laterSteps.length === 0 ? text : joinAdvice([text, 'the report above has the other steps']);
}
