/** `doctor --fix`: reads the cluster, asks the planners and the user, and runs remedies. `nextStep` decides which. */
import { exitCode, Failure, catchFailure, isOneOf } from '../../../core/base/errors/failure.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { snapshotSourceNodes, type Cluster } from '../../cluster/cluster.ts';
import type { CommandContext } from '../../connect/context.ts';
import { whileLoginsFinish } from '../../deliver/machines/overdue-logins.ts';
import { groupByCause } from '../causes.ts';
import { assertRenewalStillAllowed } from '../early-renewal.ts';
import { attemptsIn, type Look, nextStep, remainingFindings, type Round, type Step } from '../next-step.ts';
import type { DiagnosisResult } from '../offered-remedies.ts';
import { formatRemedyCommand, isSameRepair, type Remedy } from '../remedy.ts';
import { remedyAssumptions, recreatesCluster } from '../weigh-remedy.ts';
import { OperationFailure } from '../../operation/report.ts';
import { needsNoConfirmation } from '../../repairs/repair.ts';
import { assertCanConfirm, confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import type { Terminal } from '../../report/terminal.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import type { Effect } from '../../safety/effects.ts';
import { askPlanner, checkRemedies } from './check-remedies.ts';
import { assertStillBest, diagnoseWhenSettled } from './diagnose-again.ts';
import { findLastResort } from './last-resort.ts';
import type { Repairer } from './repairer.ts';
import { protocolNumber } from '../../../core/base/protocol/protocol-number.ts';

export interface FixContext {
  readonly flags: ConfirmationFlags & { readonly allowDataLoss?: boolean };
  readonly context: Pick<CommandContext, 'terminal' | 'signal' | 'resources'>;
  readonly repairer: Repairer;
  readonly inspectAndDiagnose: () => Promise<DiagnosisResult>;
  /** Upgrades agents of an older protocol. Returns the refusal if the user has to do that. */
  readonly upgradeAgents?: () => Promise<Failure | undefined>;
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
  /** Set if the next remedy loses writes, and the flags don't allow that, or if it needs newer agents. */
  readonly refusal?: Failure;
}

/** A remedy that runs this long before failing is assumed to have timed out. */
const assumedTimeoutMs = scaledDelayMs(60_000);

/**
 * Runs remedies until none is left.
 * @throws {Failure} if the user doesn't confirm, or interrupts.
 */
export async function applyRemedies(fixContext: FixContext): Promise<FixResult> {
  const { context, terminal } = fixContext;
  try {
    // Try the upgrade only once. If an agent stays older, the planners refuse the remedies that need it.
    let { upgradeAgents } = fixContext;
    for (const history: Round[] = []; ;) {
      const mayUpgrade = upgradeAgents !== undefined;
      const { look, step } = await whileLoginsFinish(context, () => prepareStep(history, fixContext, mayUpgrade));
      if (step.does === 'upgrade') {
        const refusal = await upgradeAgents?.();
        if (refusal !== undefined) return { ...(await resultOf(look, history, fixContext)), refusal };
        upgradeAgents = undefined;
        continue;
      }
      const isLastResortLeft =
        step.does === 'stop' &&
        step.mayPass !== true &&
        attemptsIn(history).every(({ remedy }) => remedy.kind !== 'rebuild');
      const lastResort = isLastResortLeft
        ? await findLastResort(look, fixContext.repairer, fixContext.flags)
        : undefined;
      if (lastResort !== undefined) {
        const end = await runLastResort(lastResort, look, fixContext);
        if (end instanceof Failure) return { ...(await resultOf(look, history, fixContext)), refusal: end };
        history.push({ ...look, end });
        continue;
      }
      if (step.does === 'stop' || step.does === 'refuse') {
        const result = await resultOf(look, history, fixContext);
        if (step.does === 'refuse') return { ...result, refusal: step.failure };
        for (const note of step.notes) terminal.note(note);
        return result;
      }
      const end = step.does === 'run' ? await runRemedy(step.remedy, look.inspection, fixContext) : step.because;
      history.push({ ...look, end });
      // The next diagnosis finds whatever this remedy has left undone, and another remedy may cure it.
      context.terminal.forgetDoubts();
    }
  } catch (error) {
    if (context.signal.aborted) terminal.note(describeWayOn(error));
    throw error;
  }
}

/**
 * Looks at the cluster, and asks the planners until the next step is known. Changes nothing in the cluster, so it can
 * start over if a silent machine answers after all.
 */
async function prepareStep(history: readonly Round[], fixContext: FixContext, mayUpgrade: boolean) {
  const { flags, repairer } = fixContext;
  const { inspection, findings } = await diagnoseWhenSettled(fixContext, attemptsIn(history).at(-1)?.inspection);
  // Without --yes, the user agrees to a loss by confirming the plan.
  const mayLoseData = flags.yes !== true || flags.allowDataLoss === true;
  for (let answers: Look['answers'] = []; ;) {
    const look = { inspection, findings, answers };
    const step = nextStep(look, history, { mayLoseData });
    if (step.does !== 'plan') {
      if ('remedy' in step) await announceRemedy(step, look, fixContext);
      if (step.does === 'run' && step.savesFirst) await saveSafetySnapshot(inspection, fixContext);
      return { look, step };
    }
    if (mayUpgrade && inspection.nodes.some(({ report }) => report !== undefined && report.protocol < protocolNumber)) {
      return { look, step: { does: 'upgrade' } as const };
    }
    const newAnswers = step.remedies.map(async (remedy) => ({
      ...(await askPlanner(remedy, inspection, repairer)),
      remedy,
    }));
    answers = [...answers, ...(await Promise.all(newAnswers))];
  }
}

async function resultOf(look: Look, history: readonly Round[], { repairer }: FixContext): Promise<FixResult> {
  const { inspection, answers } = look;
  // Planning may fetch a whole backup, so reuse the answers that we have.
  const ask: Repairer['ask'] = async (repair, cluster) =>
    answers.findLast(({ remedy }) => formatRemedyCommand(remedy) === formatRemedyCommand(repair)) ??
    (await repairer.ask(repair, cluster));
  const options = { repairer: { ...repairer, ask }, isForCaller: true };
  return {
    diagnosis: { inspection, findings: await checkRemedies(remainingFindings(look, history), inspection, options) },
    attemptedRemedies: attemptsIn(history).map(({ remedy, failure }) => ({
      ...remedy,
      ...(failure && { failure: failure.message }),
    })),
  };
}

/** An interrupted operation reports its own ways on. Running `--fix` again instead might roll it back and start over. */
function describeWayOn(error: unknown): string {
  const [way] = error instanceof OperationFailure ? (error.document.ways ?? []) : [];
  return way === undefined
    ? 'More may need repair. To go on, run this command again.'
    : 'More may need repair once this operation has ended. doctor will then say what is left.';
}

/**
 * Prints the problem and its remedy, and checks that the flags and the terminal allow confirming it.
 * @throws {Failure} `not-confirmed`.
 */
async function announceRemedy(
  { remedy, refused }: Pick<Extract<Step, { remedy: Remedy }>, 'remedy' | 'refused'>,
  { findings, inspection }: DiagnosisResult,
  { flags, context, terminal }: FixContext,
): Promise<void> {
  const clusterName = inspection.identity.name;
  if (flags.yes === true) {
    await confirmDestructiveAction(flags, { terminal, cluster: clusterName, signal: context.signal });
  }
  const { what: problemDescription = '' } =
    findings.find(({ remedies }) => remedies?.some((candidate) => isSameRepair(candidate, remedy))) ?? {};
  terminal.note(
    [
      problemDescription,
      ...(remedy.because?.seen ?? []).flatMap((observation) =>
        problemDescription.includes(observation) ? [] : `  ${observation}`,
      ),
      ...(remedy.loses === undefined ? [] : refused).map(
        (better) => `Not possible: ${formatRemedyCommand(better.remedy)}\n  ${better.failure?.message ?? ''}`,
      ),
      `Remedy: ${formatRemedyCommand(remedy)}`,
    ].join('\n'),
    { isPlan: true },
  );
  assertCanConfirm(flags, context.terminal, clusterName);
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

/** @returns the refusal, if there is one. It is the diagnosis, or lists the copies to choose from. */
async function runLastResort(remedy: Remedy, look: Look, fixContext: FixContext): Promise<Round['end'] | Failure> {
  const findings = groupByCause(look.findings)
    .slice(0, 1)
    .map(({ cause }) => ({
      ...cause,
      what: `No API server works: ${cause.what}.\n--fix has no smaller repair for that, so it sets the control plane up anew from its data.`,
      remedies: [remedy],
    }));
  await announceRemedy({ remedy, refused: [] }, { ...look, findings }, fixContext);
  const end = await runRemedy(remedy, look.inspection, fixContext);
  return typeof end !== 'string' && end.failure?.exit === exitCode.refused ? end.failure : end;
}

/** @returns `outdated` if the remedy changed nothing, because the facts that justified it no longer hold. */
async function runRemedy(remedy: Remedy, inspection: Cluster, fixContext: FixContext): Promise<Round['end']> {
  const clusterName = inspection.identity.name;
  const { flags, context, terminal } = fixContext;
  const { loses } = remedy;
  // A repair with a plan shows its steps and asks for confirmation itself.
  const hasPlan = !needsNoConfirmation(remedy);
  if (!hasPlan) {
    await confirmDestructiveAction(flags, { ...context, cluster: clusterName, loses: loses ?? 'no data' });
  }
  const confirmationFlags = (flags.yes === true || !hasPlan) && { yes: true, clusterName };
  const assumptions = remedyAssumptions(remedy, inspection);
  // The agents can recheck that a member is still down. For a running member with a leader, only a new diagnosis can
  // confirm that it is still faulty.
  const replacesRunningMember = remedy.kind === 'rejoin' && assumptions.length === 0;
  const recheck = async (effects: readonly Effect[]) => {
    // A rebuild checks for itself that no API server has come back.
    if (remedy.kind !== 'rebuild' && (recreatesCluster(remedy, inspection) || replacesRunningMember)) {
      await assertStillBest(remedy, effects, inspection, fixContext);
    }
    if (remedy.prevents === true) assertRenewalStillAllowed(await fixContext.inspectAndDiagnose());
  };
  const conditions = { ...confirmationFlags, assumes: assumptions, recheck, loses };
  const startMs = performance.now();
  const outcome = await catchFailure(fixContext.repairer.run(remedy, inspection, conditions));
  if (!(outcome instanceof Failure)) return { remedy, failure: undefined, hasTimedOut: false };
  if (context.signal.aborted || outcome.reason === 'not-confirmed' || outcome.exit === exitCode.interrupted) {
    throw outcome;
  }
  // The planner has just accepted this remedy. If it now refuses to start the member, the kubelet was probably faster.
  const hasChanged = isOneOf(outcome.reason, 'cluster-changed', 'member-not-startable');
  if (hasChanged && outcome.exit === exitCode.refused && hasPlan && remedy.kind !== 'resume') {
    terminal.note(`${formatRemedyCommand(remedy)} was not run: ${outcome.message}`);
    return 'outdated';
  }
  // The refusal of the last resort ends the report.
  if (remedy.kind !== 'rebuild' || outcome.exit !== exitCode.refused) {
    terminal.note(`${formatRemedyCommand(remedy)} failed: ${outcome.message}`);
  }
  return { remedy, failure: outcome, hasTimedOut: performance.now() - startMs > assumedTimeoutMs };
}
