/**
 * `doctor --fix`: inspects, runs the remedy that loses the least data, and inspects again, until nothing is left to
 * try.
 */
import { exitCode, Failure, catchFailure, refusalFailure, isOneOf } from '../../../core/errors/failure.ts';
import { scaledDelayMs } from '../../../core/time/time-scale.ts';
import { snapshotSourceNodes, type Cluster, reachableNode } from '../../cluster/cluster.ts';
import type { CommandContext } from '../../connect/context.ts';
import { whileLoginsFinish } from '../../deliver/machines/overdue-logins.ts';
import type { Finding } from '../../diagnosis/finding.ts';
import {
  sortByDataLoss,
  formatRemedyCommand,
  isSameRepair,
  type Remedy,
  sortByRepairOrder,
} from '../../diagnosis/remedy.ts';
import { remedyAssumptions, recreatesCluster, weighRemedy, needsEtcdToStartOn } from '../../diagnosis/weigh-remedy.ts';
import { continuesOperation, needsNoConfirmation } from '../../repairs/repair.ts';
import { assertCanConfirm, confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import type { Terminal } from '../../report/terminal.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import type { Effect } from '../../safety/effects.ts';
import {
  runnableRemedies,
  askPlanner,
  checkRemedies,
  type DiagnosisResult,
  type RemedyOutcome,
  whyWithheld,
} from './check-remedies.ts';
import { assertStillBest, diagnoseWhenSettled } from './diagnose-again.ts';
import { earlyRenewals, assertRenewalStillAllowed, postponedRenewalNote } from './early-renewal.ts';
import { withoutFailedSteps } from './failed-steps.ts';
import type { Repairer } from './repairer.ts';

export interface FixContext {
  readonly flags: ConfirmationFlags & { readonly allowDataLoss?: boolean };
  readonly context: Pick<CommandContext, 'terminal' | 'signal' | 'resources'>;
  readonly repairer: Repairer;
  readonly inspectAndDiagnose: () => Promise<DiagnosisResult>;
  /** For the output of the remedies. */
  readonly terminal: Terminal;
}

export type AttemptedRemedy = Remedy & {
  /** The error message, if the remedy failed. */
  readonly failure?: string;
};

export interface FixResult {
  /** The last diagnosis, without the remedies that were tried or that their planners refuse. */
  readonly diagnosis: DiagnosisResult;
  readonly attemptedRemedies: readonly AttemptedRemedy[];
  /** Set if the next remedy loses writes, and the flags don't allow that. */
  readonly dataLossRefusal?: Failure;
}

interface Attempt {
  readonly remedy: Remedy;
  /** Identifies the attempted remedy. See `attemptKey`. */
  readonly key: string;
  readonly failure: Failure | undefined;
  readonly hasTimedOut: boolean;
}

/**
 * A remedy that runs this long before failing is assumed to have timed out. We don't retry it, because it would time
 * out again.
 */
const assumedTimeoutMs = scaledDelayMs(60_000);
/** How many times to start over because the cluster has changed, or may have. */
const maxRetries = 3;

/**
 * Runs remedies until none is left. The loop always ends: it never repeats a successful remedy, and retries a failed
 * one only after another has succeeded.
 * @throws {Failure} if the user doesn't confirm, or interrupts.
 */
export async function applyRemedies(fixContext: FixContext): Promise<FixResult> {
  const { context, terminal } = fixContext;

  const seenRepairs = new Set<string>();
  const attempts: Attempt[] = [];
  const outagesSinceRemedy = new Set<string>();
  let hasSavedSnapshot = false;
  for (let retries = 0; ;) {
    const attemptedRemedies = attempts.map(({ remedy, failure }) => ({
      ...remedy,
      ...(failure && { failure: failure.message }),
    }));
    // This block changes nothing in the cluster, and starts over if a silent machine answers after all. Every change is
    // made by `runRemedy` below, once all logins have ended.
    const { diagnosis, remedy, refusals, hasStopped, objection } = await whileLoginsFinish(context, async () => {
      const diagnosis = withUnfinishedRepairs(await diagnoseWhenSettled(fixContext, attempts.length > 0), seenRepairs);
      const choice = { diagnosis, ...(await nextRemedy(diagnosis, attempts, fixContext)), objection: undefined };
      const { remedy } = choice;
      if (remedy === undefined || retries === maxRetries) return choice;
      const objection = await catchFailure(announceRemedy({ ...choice, remedy }, attemptedRemedies, fixContext));
      if (objection === undefined && !hasSavedSnapshot) await saveSafetySnapshot(diagnosis.inspection, fixContext);
      return { ...choice, objection };
    });
    for (const key of diagnosis.findings.flatMap(neededRepairKeys)) seenRepairs.add(key);
    // A repaired component brings the others back one after another, so what is down may have changed during the
    // planning. Give up only once the same outage has been seen twice.
    const outage = outageKey(diagnosis);
    const mayBeRecovering = outage !== '' && hasJustRepairedComponent(attempts);
    if (remedy === undefined && hasStopped !== true && mayBeRecovering && !outagesSinceRemedy.has(outage)) {
      if (outagesSinceRemedy.add(outage).size <= maxRetries) continue;
    }
    if (remedy === undefined || retries === maxRetries) {
      const finalDiagnosis = await withoutAttemptedRemedies(diagnosis, attempts, fixContext);
      // Keep going if a remedy that was just refused is accepted now. Refusals can be brief, for example while a
      // component restarts.
      const isAcceptedNow = runnableRemedies(finalDiagnosis.findings).some((remedy) =>
        refusals.has(formatRemedyCommand(remedy)),
      );
      if (remedy === undefined && !isAcceptedNow) {
        const postponementNote = postponedRenewalNote(finalDiagnosis, attemptedRemedies.length > 0);
        if (postponementNote !== undefined) terminal.note(postponementNote);
        return { diagnosis: finalDiagnosis, attemptedRemedies };
      }
      if (retries++ < maxRetries) continue;
      terminal.note('Stopped, because the cluster keeps changing. Once it has settled, run this again.');
      return { diagnosis: finalDiagnosis, attemptedRemedies };
    }
    if (objection?.reason === 'would-lose-writes') {
      const finalDiagnosis = await withoutAttemptedRemedies(diagnosis, attempts, fixContext);
      return { diagnosis: finalDiagnosis, attemptedRemedies, dataLossRefusal: objection };
    }
    if (objection !== undefined) throw objection;
    hasSavedSnapshot = true;
    outagesSinceRemedy.clear();
    const startMs = performance.now();
    const outcome = await runRemedy(remedy, diagnosis.inspection, fixContext);
    const failure = outcome instanceof Failure ? outcome : undefined;
    const hasTimedOut = failure !== undefined && performance.now() - startMs > assumedTimeoutMs;
    if (outcome === 'outdated') retries += 1;
    else attempts.push({ remedy, key: attemptKey(remedy, diagnosis.inspection), failure, hasTimedOut });
  }
}

function hasJustRepairedComponent(attempts: readonly Attempt[]): boolean {
  const attempt = attempts.at(-1);
  return attempt?.remedy.kind === 'config-repair' && attempt.failure === undefined;
}

/** Identifies the critical findings, and those about a component. Empty if there are none. */
function outageKey({ findings }: DiagnosisResult): string {
  return findings
    .filter(({ severity, component }) => severity === 'critical' || (severity !== 'info' && component !== undefined))
    .map(({ rule, where, component = '' }) => `${rule} ${where.join()} ${component}`)
    .join('\n');
}

/**
 * Prints the problem and its remedy, and checks that the flags and the terminal allow running it.
 * @throws {Failure} `not-confirmed`, `would-lose-writes`.
 */
async function announceRemedy(
  {
    diagnosis,
    remedy,
    refusals,
  }: { readonly diagnosis: DiagnosisResult; readonly remedy: Remedy; readonly refusals: ReadonlyMap<string, string> },
  attemptedRemedies: readonly AttemptedRemedy[],
  { flags, context, terminal }: FixContext,
): Promise<undefined> {
  const clusterName = diagnosis.inspection.identity.name;
  if (flags.yes === true) {
    await confirmDestructiveAction(flags, { terminal, cluster: clusterName, signal: context.signal });
  }
  const { what: problemDescription = '' } =
    diagnosis.findings.find(({ remedies }) => remedies?.some((candidate) => isSameRepair(candidate, remedy))) ?? {};
  terminal.note(
    [
      problemDescription,
      ...(remedy.because?.seen ?? []).flatMap((observation) =>
        problemDescription.includes(observation) ? [] : `  ${observation}`,
      ),
      ...(remedy.loses === undefined ? [] : [...refusals].map(([line, why]) => `Not possible: ${line}\n  ${why}`)),
      `Remedy: ${formatRemedyCommand(remedy)}; it loses ${remedy.loses ?? 'no acknowledged write'}`,
    ].join('\n'),
  );
  assertCanConfirm(flags, context.terminal, clusterName);
  if (remedy.loses !== undefined && flags.yes === true && flags.allowDataLoss !== true) {
    throw dataLossFailure(remedy, failedLosslessRemedies(diagnosis, attemptedRemedies));
  }
}

/**
 * The attempts made since a remedy last changed the cluster. Remedies that failed before that change may be tried
 * again.
 */
function attemptsSinceLastSuccess(attempts: readonly Attempt[]): Attempt[] {
  return attempts.slice(
    attempts.findLastIndex(({ remedy, failure }) => failure === undefined && !continuesOperation(remedy)) + 1,
  );
}

/** Finds an earlier attempt whose cause of failure would make this remedy fail too. */
function findSharedFailure(remedy: Remedy, attempts: readonly Attempt[], cluster: Cluster): Attempt | undefined {
  return attemptsSinceLastSuccess(attempts).find(({ failure, hasTimedOut }) => {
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

async function withoutAttemptedRemedies(
  { inspection, findings }: DiagnosisResult,
  attempts: readonly Attempt[],
  fixContext: FixContext,
): Promise<DiagnosisResult> {
  const remainingFindings = findings.map(({ remedies = [], evidence, ...finding }) => {
    const untriedRemedies = remedies.filter(
      (remedy) => !attempts.some((attempt) => isSameRepair(attempt.remedy, remedy)),
    );
    const futileRemedies = untriedRemedies.filter(
      (remedy) => findSharedFailure(remedy, attempts, inspection) !== undefined,
    );
    return {
      ...withoutFailedSteps({ ...finding, evidence }, attempts),
      evidence: [
        ...evidence,
        ...futileRemedies.map(
          (remedy) => `not tried, because it would fail like the remedy before it: ${formatRemedyCommand(remedy)}`,
        ),
      ],
      remedies: untriedRemedies.filter((remedy) => !futileRemedies.includes(remedy)),
    };
  });
  return {
    inspection,
    findings: await checkRemedies(remainingFindings, inspection, { ...fixContext, isForCaller: true }),
  };
}

/**
 * Once a remedy has been needed as a repair in this run, keeps it runnable even if a later diagnosis marks it as
 * preventive. For example, `defrag` clears the NOSPACE alarm even if it frees almost nothing, but the quota must still
 * be raised.
 * @param seenRepairs the keys of the repairs seen so far.
 */
function withUnfinishedRepairs(
  { inspection, findings }: DiagnosisResult,
  seenRepairs: ReadonlySet<string>,
): DiagnosisResult {
  const updatedFindings = findings.map((finding) => ({
    ...finding,
    remedies: (finding.remedies ?? []).map((remedy) => {
      const { prevents: isPreventive, ...repair } = remedy;
      return isPreventive === true && seenRepairs.has(repairKey(finding, remedy)) ? repair : remedy;
    }),
  }));
  return { inspection, findings: updatedFindings };
}

function neededRepairKeys(finding: Finding): string[] {
  return runnableRemedies([finding]).map((remedy) => repairKey(finding, remedy));
}

/** Ignores the value of a setting, which may be computed differently next time. */
function repairKey({ rule }: Finding, remedy: Remedy): string {
  return `${rule} ${remedy.kind === 'config-set' ? remedy.setting : formatRemedyCommand(remedy)}`;
}

/**
 * The key that tracks whether a remedy was tried. `config repair` has two keys, because it may either restart a
 * component or restore its files.
 */
function attemptKey(remedy: Remedy, { nodes }: Cluster): string {
  const command = formatRemedyCommand(remedy);
  if (remedy.kind !== 'config-repair') return command;
  const { components = [] } = nodes.find(({ name }) => name === remedy.node)?.controlPlane ?? {};
  return components.some(({ name, earlier }) => name === remedy.component && earlier !== undefined)
    ? `${command} (files)`
    : command;
}

/**
 * @returns the best remedy that its planner accepts, and why the better ones were refused. If it must wait for a
 * better one (see `whyWithheld`), there is no remedy, and `hasStopped` is set.
 */
async function nextRemedy(
  { findings, inspection }: DiagnosisResult,
  attempts: readonly Attempt[],
  { repairer, terminal }: FixContext,
): Promise<{ readonly remedy?: Remedy; readonly refusals: ReadonlyMap<string, string>; readonly hasStopped?: true }> {
  const nonRetryableAttempts = attempts.filter(({ failure, hasTimedOut }) => failure === undefined || hasTimedOut);
  const triedKeys = new Set([...nonRetryableAttempts, ...attemptsSinceLastSuccess(attempts)].map(({ key }) => key));
  // Renew certificates early only if this run has attempted no repair. A renewal would restart members, and the exit
  // code must reflect the result of the repair.
  const proposedRemedies = [
    ...[...Map.groupBy(findings, ({ severity }) => severity).values()].map(runnableRemedies).flatMap(sortByRepairOrder),
    ...(attempts.length === 0 ? earlyRenewals({ findings, inspection }) : []),
  ];
  // While an operation is open, we may only resume it, roll it back, or repair a component that blocks it.
  const componentRepairs = proposedRemedies.filter(({ kind }) => kind === 'config-repair');
  const operationRemedies = proposedRemedies.filter(continuesOperation);

  const refusals = new Map<string, string>();
  const outcomes: RemedyOutcome[] = attemptsSinceLastSuccess(attempts)
    .filter(({ remedy }) => proposedRemedies.some((proposed) => isSameRepair(proposed, remedy)))
    .map((attempt) => ({ ...attempt, wasRun: true }));
  let candidates = (
    operationRemedies.length > 0 ? [...componentRepairs, ...operationRemedies] : proposedRemedies
  ).filter((remedy) => findSharedFailure(remedy, attempts, inspection) === undefined);
  // Plan one candidate at a time, best first, because planning may fetch a whole backup. Sort again after each plan,
  // which may show that the candidate loses more data than the next one.
  for (const acceptedRemedies = new Set<Remedy>(); ;) {
    const [bestRemedy] = sortByDataLoss(
      candidates.filter(
        (candidate) => acceptedRemedies.has(candidate) || !triedKeys.has(attemptKey(candidate, inspection)),
      ),
    );
    if (bestRemedy === undefined) return { refusals };
    const objection = whyWithheld(bestRemedy, outcomes, inspection);
    if (objection !== undefined) {
      terminal.noteOnce(`Stopped: ${objection}`);
      return { refusals, hasStopped: true };
    }
    if (acceptedRemedies.has(bestRemedy)) return { remedy: bestRemedy, refusals };
    triedKeys.add(attemptKey(bestRemedy, inspection));
    const { failure, effects } = await askPlanner(bestRemedy, inspection, repairer);
    outcomes.push({ remedy: bestRemedy, failure });
    const assessedRemedy = weighRemedy(bestRemedy, effects, inspection);
    if (assessedRemedy === undefined) continue;
    if (failure === undefined) acceptedRemedies.add(assessedRemedy);
    else refusals.set(formatRemedyCommand(bestRemedy), failure.message);
    candidates = candidates.with(candidates.indexOf(bestRemedy), assessedRemedy);
  }
}

/**
 * Saves a snapshot from the first member that can provide one. A failure is only a warning, because operations keep the
 * old data on the nodes anyway.
 */
async function saveSafetySnapshot(cluster: Cluster, fixContext: FixContext): Promise<void> {
  const file = `${cluster.identity.name.replaceAll('/', '-')}-before-fix-${formatFileTimestamp(new Date())}.db`;
  for (const node of snapshotSourceNodes(cluster)) {
    const result = await catchFailure(fixContext.repairer.run({ kind: 'save', node, file }, cluster, {}));
    fixContext.context.signal.throwIfAborted();
    if (!(result instanceof Failure)) return;
    fixContext.terminal.note(`warning: no snapshot was saved from ${node}: ${result.message}`);
  }
}

/** @returns `outdated` if the remedy changed nothing, because the facts that justified it no longer hold. */
async function runRemedy(
  remedy: Remedy,
  inspection: Cluster,
  fixContext: FixContext,
): Promise<'done' | 'outdated' | Failure> {
  const clusterName = inspection.identity.name;
  const { flags, context, terminal } = fixContext;
  // A rollback, or a repair with a new plan, shows its steps and asks for confirmation itself.
  const hasPlan = !needsNoConfirmation(remedy) && remedy.kind !== 'resume';
  if (!hasPlan) {
    await confirmDestructiveAction(flags, { terminal: context.terminal, cluster: clusterName, signal: context.signal });
  }
  const confirmationFlags = (flags.yes === true || !hasPlan) && { yes: true, clusterName };
  const assumptions = remedyAssumptions(remedy, inspection);
  // The agents can recheck that a member is still down. For a running member with a leader, only a new diagnosis can
  // confirm that it is still faulty.
  const replacesRunningMember = remedy.kind === 'rejoin' && assumptions.length === 0;
  const recheck = async (effects: readonly Effect[]) => {
    if (recreatesCluster(remedy, inspection) || replacesRunningMember) {
      await assertStillBest(remedy, effects, inspection, fixContext);
    }
    if (remedy.prevents === true) assertRenewalStillAllowed(await fixContext.inspectAndDiagnose());
  };
  const conditions = { ...confirmationFlags, assumes: assumptions, recheck };
  const outcome = await catchFailure(fixContext.repairer.run(remedy, inspection, conditions));
  if (!(outcome instanceof Failure)) return 'done';
  if (context.signal.aborted || outcome.reason === 'not-confirmed' || outcome.exit === exitCode.interrupted) {
    throw outcome;
  }
  // The planner has just accepted this remedy. If it now refuses to start the member, the kubelet was probably faster.
  const hasChanged = isOneOf(outcome.reason, 'cluster-changed', 'member-not-startable');
  if (hasChanged && outcome.exit === exitCode.refused && hasPlan) {
    terminal.note(`${formatRemedyCommand(remedy)} was not run: ${outcome.message}`);
    return 'outdated';
  }
  terminal.note(`${formatRemedyCommand(remedy)} failed: ${outcome.message}`);
  return outcome;
}

/** The remedies that would still help and lose nothing, but whose last attempt has failed. */
function failedLosslessRemedies(
  { findings }: DiagnosisResult,
  attemptedRemedies: readonly AttemptedRemedy[],
): AttemptedRemedy[] {
  const losslessRemedies = runnableRemedies(findings).filter(({ loses }) => loses === undefined);
  return [...new Set(losslessRemedies.map(formatRemedyCommand))]
    .flatMap((command) => attemptedRemedies.findLast((remedy) => formatRemedyCommand(remedy) === command) ?? [])
    .filter(({ failure, loses }) => failure !== undefined && loses === undefined);
}

/**
 * The refusal to run a remedy that loses data.
 * @param failedRemedies lossless remedies that have failed. Their failure may be temporary, so retrying them might
 * avoid the loss.
 */
function dataLossFailure(remedy: Remedy, failedRemedies: readonly AttemptedRemedy[]): Failure {
  const failureNotes = failedRemedies.map(
    (remedy) => `${formatRemedyCommand(remedy)} loses nothing, but failed: ${remedy.failure ?? ''}`,
  );
  const avoidAdvice = 'first remove the cause of that failure and run this again, which may avoid the loss';
  const acceptAdvice = `to accept the loss, run this again with --allow-data-loss; to preview that repair: ${formatRemedyCommand(remedy)} --dry-run`;
  return refusalFailure({
    reason: 'would-lose-writes',
    what: `stopped before ${formatRemedyCommand(remedy)}, which loses ${remedy.loses ?? ''}`,
    why: ['every remaining remedy loses data', ...failureNotes].join('\n'),
    next: failedRemedies.length === 0 ? acceptAdvice : `${avoidAdvice}\n${acceptAdvice}`,
  });
}
