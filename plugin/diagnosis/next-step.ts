/** Decides what `doctor --fix` does next, from the findings and from what it has already tried. Pure. */
import { stepRunsAnyCommand } from '../../core/base/errors/advice.ts';
import { Failure, isOneOf, refusalFailure } from '../../core/base/errors/failure.ts';
import { blamedEdit } from '../../core/base/protocol/blame.ts';
import { type Cluster, reachableNode } from '../cluster/cluster.ts';
import { continuesOperation, repairArguments } from '../repairs/repair.ts';
import type { Effect } from '../safety/effects.ts';
import { earlyRenewals, postponedRenewalNote } from './early-renewal.ts';
import { type Finding, type ReportedFinding, withAdvice } from './finding.ts';
import {
  type DiagnosisResult,
  isUnanswered,
  type RemedyOutcome,
  runnableRemedies,
  whyWithheld,
} from './offered-remedies.ts';
import { formatRemedyCommand, isSameRepair, type Remedy, sortByDataLoss, sortByRepairOrder } from './remedy.ts';
import { needsEtcdToStartOn, weighRemedy } from './weigh-remedy.ts';

/** One look at the cluster, and what the planners have answered since, oldest first. */
export interface Look extends DiagnosisResult {
  readonly answers: readonly {
    readonly remedy: Remedy;
    readonly failure?: Failure | undefined;
    readonly effects?: readonly Effect[] | undefined;
  }[];
}

export interface Attempt extends RemedyOutcome {
  /** A remedy that has timed out is never retried, because it would time out again. */
  readonly hasTimedOut: boolean;
}

/**
 * An earlier look, and how it ended. `outdated`: its remedy was called off, because the cluster had changed.
 * `changed`: a planner changed its answer. `recovering`: there was nothing to run, but components were coming back.
 */
export interface Round extends DiagnosisResult {
  readonly end: Attempt | 'outdated' | 'changed' | 'recovering';
}

interface Choice {
  readonly remedy: Remedy;
  /** The better remedies that their planners refuse. */
  readonly refused: readonly RemedyOutcome[];
}

export type Step =
  | { readonly does: 'plan'; readonly remedies: readonly Remedy[] }
  /** `savesFirst`: no snapshot was saved yet. */
  | ({ readonly does: 'run'; readonly savesFirst: boolean } & Choice)
  /** The best remedy loses data, and the user hasn't allowed that. */
  | ({ readonly does: 'refuse'; readonly failure: Failure } & Choice)
  | { readonly does: 'look-again'; readonly because: 'changed' | 'recovering' }
  /** `mayPass`: the cluster was changing, or an agent was late, so another run may find a remedy. */
  | { readonly does: 'stop'; readonly notes: readonly string[]; readonly mayPass?: true };

/** How many times to start over because the cluster has changed, or may have. */
const maxRetries = 3;

/**
 * Following the steps always ends: a successful remedy is never repeated, a failed one only after another has
 * succeeded or once for a missing answer, and only a few looks may end without a remedy.
 */
export function nextStep(
  look: Look,
  history: readonly Round[],
  { mayLoseData }: { readonly mayLoseData: boolean },
): Step {
  const diagnosis = withUnfinishedRepairs(look, history);
  const attempts = attemptsIn(history);
  const choice = chooseRemedy({ ...look, ...diagnosis }, attempts);
  if ('does' in choice) return choice;
  const { remedy, refused, objection } = choice;
  const mayRetry = history.filter(({ end }) => end === 'changed' || end === 'outdated').length < maxRetries;
  const notes = ['Stopped, because the cluster keeps changing. Once it has settled, run this again.'];
  const keepsChanging = { does: 'stop', notes, mayPass: true } as const;
  if (remedy !== undefined) {
    if (!mayRetry) return keepsChanging;
    const savesFirst = attempts.length === 0 && !history.some(({ end }) => end === 'outdated');
    if (remedy.loses === undefined || mayLoseData) return { does: 'run', remedy, refused, savesFirst };
    return { does: 'refuse', remedy, refused, failure: dataLossFailure(remedy, diagnosis, attempts) };
  }
  if (objection === undefined && mayBeRecovering(diagnosis, history)) {
    return { does: 'look-again', because: 'recovering' };
  }

  // Refusals can be brief, for example while a component restarts, so ask once more before giving up.
  const secondAnswers = refused.map((each) => answersTo(each.remedy, look)[1]);
  if (secondAnswers.includes(undefined)) return { does: 'plan', remedies: refused.map((each) => each.remedy) };
  if (secondAnswers.some((answer) => answer?.failure === undefined)) {
    return mayRetry ? { does: 'look-again', because: 'changed' } : keepsChanging;
  }
  const step = stop(objection && `Stopped: ${objection}`, postponedRenewalNote(diagnosis, attempts.length > 0));
  return refused.some(({ failure }) => isUnanswered(failure, look.inspection)) ? { ...step, mayPass: true } : step;
}

function stop(...notes: readonly (string | undefined)[]): Step & { does: 'stop' } {
  return { does: 'stop', notes: notes.filter((note) => note !== undefined) };
}

export function attemptsIn(history: readonly Round[]): (Attempt & { readonly inspection: Cluster })[] {
  return history.flatMap(({ end, inspection }) => (typeof end === 'string' ? [] : { ...end, inspection }));
}

type Attempts = ReturnType<typeof attemptsIn>;

function answersTo(remedy: Remedy, { answers }: Look): Look['answers'] {
  return answers.filter((answer) => isSameRepair(answer.remedy, remedy));
}

/**
 * Finds the best remedy that its planner accepts. There is none if it must wait for a better one, and `objection` then
 * says why.
 */
function chooseRemedy(
  look: Look,
  attempts: Attempts,
): (Step & { does: 'plan' }) | (Pick<Choice, 'refused'> & { readonly remedy?: Remedy; readonly objection?: string }) {
  const { findings, inspection } = look;
  // Renew certificates early only if this run has attempted no repair. A renewal would restart members, and the exit
  // code must reflect the result of the repair.
  const proposed = [
    ...[...Map.groupBy(findings, ({ severity }) => severity).values()].map(runnableRemedies).flatMap(sortByRepairOrder),
    ...(attempts.length === 0 ? earlyRenewals(look) : []),
  ];
  // While an operation is open, we may only resume it, roll it back, or repair a component that blocks it.
  const allowed = proposed.some(continuesOperation)
    ? [...proposed.filter(({ kind }) => kind === 'config-repair'), ...proposed.filter(continuesOperation)]
    : proposed;
  let candidates = allowed.filter(
    (remedy) => !wasTried(remedy, attempts, inspection) && !wouldFailToo(remedy, attempts, inspection),
  );
  const outcomes: RemedyOutcome[] = sinceLastSuccess(attempts)
    .filter(({ remedy }) => proposed.some((other) => isSameRepair(other, remedy)))
    .map((attempt) => ({ ...attempt, wasRun: true }));
  const refused: RemedyOutcome[] = [];
  // Plan one candidate at a time, best first, because planning may fetch a whole backup. Sort again after each plan,
  // which may show that the candidate loses more data than the next one.
  for (const accepted = new Set<Remedy>(); ;) {
    const [best] = sortByDataLoss(candidates);
    if (best === undefined) return { refused };
    const objection = whyWithheld(best, outcomes, inspection);
    if (objection !== undefined) return { refused, objection };
    if (accepted.has(best)) return { remedy: best, refused };
    const [answer] = answersTo(best, look);
    if (answer === undefined) return { does: 'plan', remedies: [best] };
    const outcome = { remedy: best, failure: answer.failure };
    const weighed = weighRemedy(best, answer.effects, inspection);
    outcomes.push(outcome);
    if (weighed !== undefined && outcome.failure !== undefined) refused.push(outcome);
    const replacement = weighed !== undefined && outcome.failure === undefined ? [weighed] : [];
    for (const remedy of replacement) accepted.add(remedy);
    candidates = candidates.flatMap((other) => {
      if (other === best) return replacement;
      return isSameRepair(other, best) ? [] : other;
    });
  }
}

/** The attempts made since a remedy last changed the cluster. */
function sinceLastSuccess(attempts: Attempts): Attempts {
  return attempts.slice(
    attempts.findLastIndex(({ remedy, failure }) => failure === undefined && !continuesOperation(remedy)) + 1,
  );
}

/**
 * A remedy that has failed gets another chance once another has changed the cluster. The first remedy after such a
 * change also gets one if it has missed an agent, which that change may have restarted.
 */
function wasTried(remedy: Remedy, attempts: Attempts, cluster: Cluster): boolean {
  const finalAttempts = attempts.filter(({ failure, hasTimedOut }) => failure === undefined || hasTimedOut);
  const recentAttempts = sinceLastSuccess(attempts);
  const isExcused = recentAttempts.length < attempts.length && hasMissedAgent(recentAttempts[0]);
  return [...finalAttempts, ...recentAttempts.slice(isExcused ? 1 : 0)].some(
    (attempt) =>
      isSameRepair(attempt.remedy, remedy) &&
      filesPutBack(remedy, attempt.inspection) === filesPutBack(remedy, cluster),
  );
}

function hasMissedAgent(attempt: Attempts[number] | undefined): boolean {
  return (
    attempt?.failure?.reason === 'ssh-command-failed' ||
    (attempt !== undefined && isUnanswered(attempt.failure, attempt.inspection))
  );
}

/**
 * Identifies the files that `config repair` would write. Each edit that it undoes counts as another remedy, because a
 * component's error may name only the first of two bad flags.
 */
function filesPutBack(remedy: Remedy, { nodes }: Cluster): string {
  if (remedy.kind !== 'config-repair') return '';
  const { components = [] } = nodes.find(({ name }) => name === remedy.node)?.controlPlane ?? {};
  return components
    .flatMap((component) => (component.name === remedy.component ? (blamedEdit(component)?.changes ?? []) : []))
    .map(({ path, before }) => `${path} ${before?.sha256 ?? ''}`)
    .join();
}

/** Whether the cause of an earlier attempt's failure would make this remedy fail too. */
function wouldFailToo(remedy: Remedy, attempts: Attempts, cluster: Cluster): boolean {
  return sinceLastSuccess(attempts).some(({ failure, hasTimedOut }) => {
    const { reason, node = '' } = failure?.cause instanceof Failure ? failure.cause : (failure ?? {});
    const isNodeProblem = isOneOf(
      reason,
      'settings-rejected',
      'kubelet-not-running',
      'runtime-unavailable',
      'not-stopped',
    );
    // Resuming repeats the step that has just failed.
    if (remedy.kind === 'resume') return hasTimedOut || isNodeProblem || reason === 'not-started';
    // If etcd started and exited, a remedy with different data might help. If its pod never started, the data isn't the
    // cause.
    const podNeverStarted =
      reason === 'not-started' && hasTimedOut && reachableNode(cluster, node)?.details.etcd?.host === 'static-pod';
    return (isNodeProblem || podNeverStarted) && needsEtcdToStartOn(node, remedy, cluster);
  });
}

/**
 * A repaired component brings the others back one after another, so what is down may have changed during the planning.
 * We give up only once the same outage has been seen twice.
 */
function mayBeRecovering(diagnosis: DiagnosisResult, history: readonly Round[]): boolean {
  const { remedy, failure } = attemptsIn(history).at(-1) ?? {};
  if (remedy?.kind !== 'config-repair' || failure !== undefined) return false;
  const earlierOutages = history
    .slice(history.findLastIndex(({ end }) => typeof end !== 'string'))
    .filter(({ end }) => end === 'recovering')
    .map(outageOf);
  return earlierOutages.length < maxRetries && !['', ...earlierOutages].includes(outageOf(diagnosis));
}

/** Identifies the critical findings, and those about a component. Empty if there are none. */
function outageOf({ findings }: DiagnosisResult): string {
  return findings
    .filter(({ severity, component }) => severity === 'critical' || (severity !== 'info' && component !== undefined))
    .map(({ rule, where, component = '' }) => `${rule} ${where.join()} ${component}`)
    .join('\n');
}

/**
 * Once a remedy has been needed as a repair in this run, keeps it runnable even if a later diagnosis marks it as
 * preventive. For example, `defrag` clears the NOSPACE alarm even if it frees almost nothing, but the quota must still
 * be raised.
 */
function withUnfinishedRepairs({ inspection, findings }: DiagnosisResult, history: readonly Round[]): DiagnosisResult {
  // Ignore the value of a setting, which may be computed differently next time.
  const keyOf = ({ rule }: Finding, remedy: Remedy) =>
    `${rule} ${remedy.kind === 'config-set' ? remedy.setting : formatRemedyCommand(remedy)}`;
  const needed = history
    .flatMap((round) => round.findings)
    .flatMap((finding) => runnableRemedies([finding]).map((remedy) => keyOf(finding, remedy)));
  const updatedFindings = findings.map((finding) => ({
    ...finding,
    remedies: (finding.remedies ?? []).map((remedy) => {
      const { prevents, ...repair } = remedy;
      return prevents === true && needed.includes(keyOf(finding, remedy)) ? repair : remedy;
    }),
  }));
  return { inspection, findings: updatedFindings };
}

/** Names the lossless remedies that have failed, because retrying them might avoid the loss. */
function dataLossFailure(remedy: Remedy, { findings }: DiagnosisResult, attempts: Attempts): Failure {
  const losslessCommands = runnableRemedies(findings)
    .filter(({ loses }) => loses === undefined)
    .map(formatRemedyCommand);
  const failureNotes = [...new Set(losslessCommands)].flatMap((command) => {
    const { remedy: tried, failure } =
      attempts.findLast((attempt) => formatRemedyCommand(attempt.remedy) === command) ?? {};
    return failure === undefined || tried?.loses !== undefined
      ? []
      : `${command} loses nothing, but failed: ${failure.message}`;
  });
  const avoidAdvice = 'first remove the cause of that failure and run this again, which may avoid the loss';
  const acceptAdvice = `to accept the loss, run this again with --allow-data-loss; to preview that repair: ${formatRemedyCommand(remedy)} --dry-run`;
  return refusalFailure({
    reason: 'would-lose-writes',
    what: `stopped before ${formatRemedyCommand(remedy)}, which loses ${remedy.loses ?? ''}`,
    why: ['every remaining remedy loses data', ...failureNotes].join('\n'),
    next: failureNotes.length === 0 ? acceptAdvice : `${avoidAdvice}\n${acceptAdvice}`,
  });
}

/** The findings for the report at the end, without the remedies that were tried or would fail in the same way. */
export function remainingFindings(diagnosis: DiagnosisResult, history: readonly Round[]): ReportedFinding[] {
  const attempts = attemptsIn(history);
  return withUnfinishedRepairs(diagnosis, history).findings.map((finding) => {
    const untried = (finding.remedies ?? []).filter(
      (remedy) => !attempts.some((attempt) => isSameRepair(attempt.remedy, remedy)),
    );
    const futile = untried.filter((remedy) => wouldFailToo(remedy, attempts, diagnosis.inspection));
    const notes = futile.map(
      (remedy) => `not tried, because it would fail like the remedy before it: ${formatRemedyCommand(remedy)}`,
    );
    return {
      ...withoutFailedSteps(finding, attempts),
      evidence: [...finding.evidence, ...notes],
      remedies: untried.filter((remedy) => !futile.includes(remedy)),
    };
  });
}

/**
 * Drops the steps that have just failed, and a start after which the member is down again. The steps that end an open
 * operation stay, because there is no other way to end it.
 */
function withoutFailedSteps(finding: ReportedFinding, attempts: Attempts): ReportedFinding {
  const failedCommands = attempts
    .filter(({ remedy, failure }) => (failure !== undefined || remedy.kind === 'start') && !continuesOperation(remedy))
    .map(({ remedy }) => repairArguments(remedy).join(' '));
  const steps = finding.advice.filter(({ args = [] }) => !failedCommands.includes(args.join(' ')));
  if (steps.length === finding.advice.length) return finding;
  const retryStep = { when: 'once the cause is fixed', args: ['doctor', '--fix'] };
  const hasRetryStep = steps.some((step) => stepRunsAnyCommand(step, 'doctor --fix'));
  return withAdvice(finding, hasRetryStep ? steps : [...steps, retryStep]);
}
