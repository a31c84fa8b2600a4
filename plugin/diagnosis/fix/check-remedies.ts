/**
 * Checks doctor's remedies and advice with the repair planners, so that doctor never offers a repair that would be
 * refused.
 */
import {
  asAlternative,
  otherwise,
  stepCommand,
  splitLines,
  stepsOf,
  joinAdvice,
  adviceText,
  withCondition,
} from '../../../core/base/errors/advice.ts';
import { type Failure, isOneOf } from '../../../core/base/errors/failure.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { withAdvice, type ReportedFinding } from '../finding.ts';
import {
  describeUncheckedRemedy,
  isUnanswered,
  joinWithSemicolons,
  runnableRemedies,
  whyWithheld,
} from '../offered-remedies.ts';
import { sortByDataLoss, formatRemedyCommand, isSameRepair, type Remedy } from '../remedy.ts';
import { weighRemedy } from '../weigh-remedy.ts';
import { justifiedBy, isDrastic } from '../../repairs/justification.ts';
import {
  needsNoConfirmation,
  type Repair,
  repairArguments,
  repairStep,
  type RepairStep,
  type JustifiedRepair,
} from '../../repairs/repair.ts';
import { rulesOutCopy } from '../../repairs/unusable-data.ts';
import type { PlannerAnswer, Repairer } from './repairer.ts';

/**
 * Asks the repair's planner whether it is possible. Non-destructive repairs are accepted without asking, since trying
 * them does no harm. Asks a second time if an agent doesn't answer.
 */
export async function askPlanner(repair: Repair, cluster: Cluster, repairer: Repairer): Promise<PlannerAnswer> {
  if (needsNoConfirmation(repair)) return { effects: [] };
  const answer = await repairer.ask(repair, cluster);
  return isUnanswered(answer.failure, cluster) ? await repairer.ask(repair, cluster) : answer;
}

/**
 * Keeps the remedies and steps that their planners accept, and records what data each remedy loses. A refused remedy or
 * step is replaced by the refusal's reason and advice. If a remedy couldn't be checked, only its step stays. A remedy
 * that must wait for a better one (see `whyWithheld`) stays only as the last resort.
 * @param isForCaller if true, also reports refusals caused by this user's permissions or access, to explain why `--fix`
 * didn't act.
 */
export async function checkRemedies(
  findings: readonly ReportedFinding[],
  cluster: Cluster,
  { repairer, isForCaller = false }: { readonly repairer: Repairer; readonly isForCaller?: boolean },
): Promise<ReportedFinding[]> {
  const advisedRepairs = findings.flatMap(({ severity, advice }) =>
    severity === 'info' ? [] : advice.flatMap(repairToCheck),
  );
  const pendingAnswers = [...indexByCommand([...advisedRepairs, ...runnableRemedies(findings)])].map(
    async ([command, repair]) => {
      const { failure, effects } = await askPlanner(repair, cluster, repairer);
      // These refusals apply only to this user. Someone with more permissions, or with an access file, could run the
      // remedy.
      const isCallerSpecific = isOneOf(
        failure?.reason,
        'role-forbids',
        'forbidden',
        'no-way-past-api-server',
        'access-file-expired',
      );
      return [command, { effects, failure: isCallerSpecific && !isForCaller ? undefined : failure }] as const;
    },
  );
  const answers = new Map(await Promise.all(pendingAnswers));
  const answerTo = (repair: Repair): PlannerAnswer => answers.get(formatRemedyCommand(repair)) ?? {};
  const isUnchecked = (repair: Repair) => isUnanswered(answerTo(repair).failure, cluster);
  const outcomeOf = (remedy: Remedy) => ({ remedy, failure: answerTo(remedy).failure });
  const outcomes = runnableRemedies(findings).map(outcomeOf);
  const objectionTo = (remedy: Remedy) =>
    whyWithheld(remedy, outcomes, cluster) ??
    (isUnchecked(remedy) ? describeUncheckedRemedy(outcomeOf(remedy)) : undefined);
  return findings.map((finding) => {
    const checkedFinding = applyPlannerAnswers(finding, cluster, (repair) =>
      isUnchecked(repair) ? {} : answerTo(repair),
    );
    const { remedies = [], evidence, cautions = [], advice } = checkedFinding;
    const [note] = remedies.flatMap((remedy) => objectionTo(remedy) ?? []);
    if (note === undefined) return checkedFinding;
    const lastResorts = remedies.filter((remedy) => whyWithheld(remedy, outcomes, cluster) !== undefined);
    const heldFinding = {
      ...checkedFinding,
      evidence: [...evidence, note],
      cautions: [...cautions, note],
      remedies: remedies.filter((remedy) => objectionTo(remedy) === undefined),
    };
    return withAdvice(heldFinding, [
      ...advice.filter(({ repair }) => !lastResorts.some((remedy) => repair && isSameRepair(repair, remedy))),
      ...lastResorts.map((remedy) =>
        withCondition(`only if that cannot be fixed, and you accept losing ${remedy.loses ?? ''}`, repairStep(remedy)),
      ),
    ]);
  });
}

function applyPlannerAnswers(
  finding: ReportedFinding,
  cluster: Cluster,
  getPlannerAnswer: (repair: Repair) => PlannerAnswer,
): ReportedFinding {
  const { remedies = [], evidence, advice } = finding;
  const assessedRemedies = remedies.flatMap(
    (remedy) => weighRemedy(remedy, getPlannerAnswer(remedy).effects, cluster) ?? [],
  );
  const refusedRepairs = [...indexByCommand([...advice.flatMap(repairToCheck), ...assessedRemedies])].flatMap(
    ([command, repair]) => {
      const { failure } = getPlannerAnswer(repair);
      return failure === undefined ? [] : { command, repair, failure };
    },
  );
  const refusals = refusedRepairs.map(({ command, repair, failure: { reason, message } }) => ({
    args: repairArguments(repair),
    reason,
    evidence: `not possible now: ${command}: ${joinWithSemicolons(message)}`,
  }));
  const alternativeSteps = (repair: JustifiedRepair | undefined) => {
    const failure = repair && getPlannerAnswer(repair).failure;
    return repair && failure && refusalToSteps(failure, repair);
  };
  // A step that can't be planned, such as one with a placeholder, meets the same obstacle as a refused one of its kind.
  const obstacleTo = (step: RepairStep) =>
    step.when === undefined && repairToCheck(step).length === 0
      ? refusedRepairs.find(({ repair, failure }) => repair.kind === step.repair?.kind && !rulesOutCopy(failure))
      : undefined;
  return {
    ...withAdvice(finding, [
      ...advice.flatMap((step) => {
        const obstacle = alternativeSteps(step.repair) === undefined ? obstacleTo(step) : undefined;
        if (obstacle !== undefined) {
          return [...refusalToSteps(obstacle.failure, obstacle.repair), withCondition('once that is done', step)];
        }
        if (step.when === otherwise) return asAlternative(alternativeSteps(step.repair) ?? [step]);
        return step.when === undefined ? (alternativeSteps(step.repair) ?? step) : step;
      }),
      ...refusedRepairs
        .filter(({ command }) => !advice.some((step) => step.when === otherwise && stepCommand(step) === command))
        .flatMap(({ failure, repair }) => refusalToSteps(failure, repair)),
    ]),
    evidence: [
      ...evidence.filter((line) => !refusedRepairs.some(({ failure }) => failure.message === line)),
      ...refusals.map((refusal) => refusal.evidence),
    ],
    ...(refusals.length > 0 && { refusals }),
    remedies: sortByDataLoss(assessedRemedies.filter((remedy) => getPlannerAnswer(remedy).failure === undefined)),
  };
}

function indexByCommand(repairs: readonly JustifiedRepair[]): Map<string, JustifiedRepair> {
  return new Map(repairs.map((repair) => [formatRemedyCommand(repair), repair]));
}

/**
 * Returns the step's repair if it should be checked with its planner. Skips steps with a condition or a placeholder,
 * and repairs that are too slow to plan just to check advice.
 */
function repairToCheck({ when, args = [], repair }: RepairStep): JustifiedRepair[] {
  if (repair === undefined || when !== undefined || args.some((word) => /[A-Z]{4}/.test(word))) return [];
  // Planning a replacement needs a login, which doctor has only if the repair is also a remedy.
  if (repair.kind === 'replace') return [];
  const isSlow =
    repair.kind === 'restore'
      ? repair.snapshot !== 'latest'
      : ['salvage', 'publish', 'config-set'].includes(repair.kind);
  return isSlow ? [] : [repair];
}

/**
 * Converts a refusal's advice to steps. Drops "run doctor", which would send the user in a circle. Advice to add a flag
 * becomes a complete command, because the user never typed the refused command.
 */
function refusalToSteps({ advice = '', overrule, reason, message }: Failure, repair: JustifiedRepair): RepairStep[] {
  // Drastic steps need a justification. If the refused repair has none, the refusal itself can serve, but only if the
  // planner found a problem with the data.
  const justification =
    repair.because ??
    (isOneOf(reason, 'not-a-survivor', 'member-not-startable')
      ? justifiedBy('data-differs', joinWithSemicolons(message))
      : undefined);
  const offeredSteps = splitLines(advice).flatMap((line): RepairStep[] => {
    const steps = stepsOf(line).filter(({ role }) => role !== 'untouched');
    if (steps.some((step) => stepCommand(step) === 'kubectl etcd doctor')) return [];
    if (overrule !== undefined && steps.some(({ role }) => role === 'flags')) {
      return [{ when: overrule.when, args: [...repairArguments(repair), ...overrule.flags] }];
    }
    if (steps.length === 1 && steps[0]?.run !== undefined) return steps;
    // Keep the line as a single step. Its clauses may be alternatives or asides, which shouldn't be numbered as a
    // sequence.
    return steps.length === 0 ? [] : [{ note: joinAdvice(steps) }];
  });
  return joinLeadIns(offeredSteps).map((step) => (isDrastic(step) ? { ...step, because: justification } : step));
}

/** Merges each line that ends with a colon into the command that follows it. */
function joinLeadIns(steps: readonly RepairStep[]): RepairStep[] {
  const joinedSteps: RepairStep[] = [];
  for (const step of steps) {
    const leadIn = adviceText(joinedSteps.at(-1) ?? '');
    if (step.run === undefined || step.note !== undefined || !leadIn.endsWith(':')) joinedSteps.push(step);
    else joinedSteps[joinedSteps.length - 1] = { ...step, note: leadIn.slice(0, -1) };
  }
  return joinedSteps;
}
