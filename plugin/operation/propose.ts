/**
 * A repair is a function from a request to a proposal or a refusal. Proposing changes nothing and prints nothing, so
 * commands, `doctor` and other repairs can all safely request a proposal.
 */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, catchFailure, type ExitCode, Failure } from '../../core/base/errors/failure.ts';
import type { NodeAssumption } from '../../core/cluster/operation/assumptions.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, ClusterAccessFlags, ReadContext } from '../connect/context.ts';
import type { ConfirmationFlags, Stakes } from '../report/ask.ts';
import type { OutputFormat } from '../report/output.ts';
import type { Progress } from '../report/progress.ts';
import type { Prompts } from '../report/terminal.ts';
import { type Effect, effectsOf } from '../safety/effects.ts';
import type { Objection } from '../safety/guard.ts';
import { type Consent, objectionsTo, review, type ReviewedPlan, reviewEffects } from '../safety/review.ts';
import { withInitialAssumptions } from './assumptions.ts';
import { chooseCoordinator, fetchCoordinatorCandidates } from './coordination/candidates.ts';
import type { ExecuteOperationOptions } from './coordination/execute-operation.ts';
import { assertOwnApiServerReturns } from './coordination/only-api-server.ts';
import type { Change } from './ending.ts';
import { unfencedWarnings } from './fences.ts';
import { assertPreflightPasses, buildPreflightRequests, checkApiServerSettings } from './preflight.ts';
import { isServingNow } from './serving-now.ts';

/** The inputs available to a repair while it plans. They include no terminal, because planning prints nothing. */
export interface RepairSources extends Pick<CommandContext, 'environment' | 'signal'> {
  /** Connects to the agents. Every call returns the same connection. */
  readonly open: () => Promise<ClusterConnection>;
  /** Reports what the planner is waiting for. The caller decides whether the progress is displayed. */
  readonly progress: Progress;
  /** Owns the files that the proposal needs, and cleans them up after the repair has run. */
  readonly resources: AsyncDisposableStack;
  readonly consent: Consent;
  /** The facts that made the caller choose this repair. They must still hold when its first phase touches a node. */
  readonly assumes?: readonly NodeAssumption[] | undefined;
  /**
   * If set, `inspect` takes its facts from this cluster instead of asking the nodes. Use it only to check whether a
   * repair is possible: a plan that will run must come from a fresh inspection.
   */
  readonly cachedCluster?: Cluster | undefined;
  /** Flags for locating the access file. If no agent answers, we read the stores and the signing CA from that file. */
  readonly access?: ClusterAccessFlags;
  /**
   * Used to ask for a passphrase, or to read a snapshot from standard input. If absent, a repair that needs either is
   * refused.
   */
  readonly prompts?: Prompts;
}

/** The context that a planner receives. */
export interface PlanningContext extends RepairSources {
  /**
   * The context for reading stores and snapshots. Notes written to it are collected, and returned with the proposal or
   * refusal.
   */
  readonly context: ReadContext;
}

/** The context that a repair receives when it runs. */
export interface RunContext {
  readonly context: CommandContext;
  readonly format: OutputFormat;
  readonly flags: ConfirmationFlags & ClusterAccessFlags;
}

export interface PlanText {
  /** The repair as text. */
  readonly lines: Message;
  /** Shown instead if `lines` would scroll off the screen, except with `-o wide`. */
  readonly briefLines?: Message;
}

interface DraftOutput extends PlanText {
  /** What `--dry-run -o json` prints, besides the plan. */
  readonly document?: { readonly warnings?: readonly Message[]; readonly [field: string]: unknown } | undefined;
  /** A separate result, such as a salvage's findings. It is printed first, even if the repair is refused. */
  readonly report?: string | undefined;
  /** Notes that are printed to standard error before the plan's text. */
  readonly notes?: readonly Message[] | undefined;
  /** Doubts about the plan's input (see `Terminal.doubt`). They count only if this plan is shown. */
  readonly doubts?: readonly Message[] | undefined;
}

/** A plan that the agents run and journal. */
export interface OperationDraft extends DraftOutput, Pick<ExecuteOperationOptions, 'prepareStep' | 'beforeStopping'> {
  readonly is: 'operation';
  readonly connection: ClusterConnection;
  readonly plan: Plan;
  /** The cluster that the plan was made for. */
  readonly cluster: Cluster;
  /** Facts that must still hold when the first phase touches a node. */
  readonly assumes?: readonly NodeAssumption[];
  /** Additional consent, merged with the consent that the caller gave. */
  readonly consent?: Consent;
  /**
   * Losses that the guards can't see, as phrases that follow "Loses:". Don't state them in `lines`: the question states
   * all losses together.
   */
  readonly losses?: readonly string[];
  /** What the planner has compared. It is shown only if neither the planner nor a guard has found a loss. */
  readonly whyNothingIsLost?: string | undefined;
  /** A warning repeated just before the prompt. */
  readonly warning?: string | undefined;
  /** Runs after confirmation, which may have taken a long time. @throws if the plan shown is out of date. */
  readonly reinspect?: (() => Promise<unknown>) | undefined;
  /** Makes a new plan for the cluster's current state, to show the user what has changed. */
  readonly replan?: (() => Promise<Draft>) | undefined;
  /** Whether to roll back without asking after this failure of a step. */
  readonly rollsBackAfter?: (failure: Failure) => boolean;
  /** Runs after the operation has finished, and decides the exit code. */
  readonly afterSuccess?: (runContext: RunContext, exit: ExitCode) => Promise<ExitCode>;
}

/**
 * A repair that can be planned only after creating something, such as a snapshot file, that a dry run must not create.
 */
export interface PreparationDraft extends DraftOutput {
  readonly is: 'preparation';
  /** The expected effects of the eventual plan, so that the guards can refuse before the preparation begins. */
  readonly expects?:
    | { readonly effects: readonly Effect[]; readonly cluster: Cluster; readonly consent?: Consent }
    | undefined;
  readonly prepare: (runContext: RunContext, sources: PlanningContext) => Promise<Draft>;
}

/** A repair without a new plan, such as clearing an alarm. */
export interface ActionDraft extends DraftOutput {
  readonly is: 'action';
  /** If set, `lines` and these are shown, and the user must confirm them before `run`. */
  readonly stakes?: Stakes | undefined;
  readonly run: (runContext: RunContext) => Promise<ExitCode>;
  /** Set if `run` changes the cluster. The command then ends like an operation, with a check of the whole cluster. */
  readonly change?: Change | undefined;
}

export interface Refusal extends Pick<DraftOutput, 'notes' | 'doubts' | 'report'> {
  readonly is: 'refusal';
  readonly failure: Failure;
  /** The effects that the refused plan would have had. Undefined if no plan was made. */
  readonly effects?: readonly Effect[] | undefined;
  /**
   * Runs in place of the refused repair, for example to print an installer's own steps.
   * @returns the failure that the command ends with.
   */
  readonly fallback?: (runContext: RunContext & { readonly isDryRun: boolean }) => Promise<Failure>;
}

/**
 * A planned repair that the guards haven't reviewed yet. A repair that builds on another repair uses that repair's
 * draft.
 */
export type Draft = OperationDraft | PreparationDraft | ActionDraft | Refusal;

/** A repair that has passed the guards and the nodes' preflight checks. */
export type Proposal = ((OperationDraft & { readonly reviewedPlan: ReviewedPlan }) | PreparationDraft | ActionDraft) & {
  readonly effects: readonly Effect[];
  /** The objections that the caller's consent covers. */
  readonly objections: readonly Objection[];
  readonly warnings: readonly Message[];
};

export type Propose<Request> = (request: Request, sources: RepairSources) => Promise<Proposal | Refusal>;

/** Makes a repair's `propose` from its planner. A Failure that the planner throws becomes a refusal. */
export function defineRepair<Request>(
  planner: (request: Request, sources: PlanningContext) => Promise<Draft>,
): Propose<Request> {
  return async (request, sources) => {
    const { environment, signal, prompts } = sources;
    const notes: Message[] = [];
    const doubts: Message[] = [];
    let isPlanning = true;
    // Collect notes during planning, and print later notes directly. Later notes occur if a snapshot has to be fetched
    // again while the repair runs.
    const note = (message: Message) => (isPlanning ? notes.push(message) : prompts?.note(message));
    const doubt = (message: Message) => (isPlanning ? doubts.push(message) : note(advise`warning: ${message}`));
    const context = { environment, signal, terminal: { note, doubt, prompts } };
    const draftOrFailure = await catchFailure(planner(request, { ...sources, context }));
    const outcome =
      draftOrFailure instanceof Failure ? draftOrFailure : await catchFailure(reviewDraft(draftOrFailure, sources));
    isPlanning = false;
    sources.signal.throwIfAborted();
    if (outcome instanceof Failure) {
      const draftDetails = !(draftOrFailure instanceof Failure) && {
        effects: effectsOfDraft(draftOrFailure),
        report: draftOrFailure.report,
      };
      return { is: 'refusal', failure: outcome, notes, doubts, ...draftDetails };
    }
    return { ...outcome, notes: [...notes, ...(outcome.notes ?? [])], doubts: [...doubts, ...(outcome.doubts ?? [])] };
  };
}

function effectsOfDraft(draft: Draft): readonly Effect[] | undefined {
  if (draft.is === 'operation') return effectsOf(draft.plan, draft.cluster);
  return draft.is === 'preparation' ? draft.expects?.effects : undefined;
}

async function reviewDraft(draft: Draft, sources: RepairSources): Promise<Proposal | Refusal> {
  if (draft.is === 'refusal') return draft;
  if (draft.is === 'operation') return await reviewOperation(draft, sources);
  if (draft.is === 'action' || draft.expects === undefined) {
    return { ...draft, effects: [], objections: [], warnings: [] };
  }
  const { effects, cluster, consent } = draft.expects;
  const warnings = reviewEffects(effects, cluster, { ...sources.consent, ...consent });
  return { ...draft, effects, objections: objectionsTo(effects, cluster), warnings };
}

async function reviewOperation(draft: OperationDraft, sources: RepairSources): Promise<Proposal> {
  const { connection, plan, cluster, assumes: assumptions = [], notes = [] } = draft;
  const { progress, signal } = sources;
  const consent = { ...sources.consent, ...draft.consent };
  const { plan: reviewedPlan, warnings } = review(
    withInitialAssumptions(plan, [...(sources.assumes ?? []), ...assumptions]),
    cluster,
    consent,
  );
  if (connection.endpoints !== undefined) {
    (await import('./without-nodes.ts')).assertCanAddressMembers(plan, connection.endpoints);
  }
  progress.wait('checking disks and ports');
  const [nodeWarnings, apiServerWarnings, servedBefore] = await Promise.all([
    assertPreflightPasses(connection, buildPreflightRequests(plan), signal),
    sources.cachedCluster === undefined ? checkApiServerSettings(connection, plan, signal) : [],
    sources.cachedCluster === undefined && isServingNow(draft, signal),
  ]);
  // Check now whether the plan would lock the user out, so that we refuse before the confirmation prompt.
  if (connection.hasOnlyApiServer === true) {
    assertOwnApiServerReturns(plan, connection);
    chooseCoordinator(await fetchCoordinatorCandidates(connection, plan, signal), {
      plan,
      connection,
      context: sources,
    });
  }
  const effects = effectsOf(plan, cluster);
  // A draft that was reviewed before already has the nodes' warnings.
  const allNotes = [...new Set([...notes, ...nodeWarnings.map((warning) => `warning: ${warning}`)])];
  return {
    ...draft,
    reviewedPlan: servedBefore ? { ...reviewedPlan, servedBefore } : reviewedPlan,
    effects,
    objections: objectionsTo(effects, cluster),
    warnings: [...warnings, ...apiServerWarnings, ...unfencedWarnings(plan)],
    notes: allNotes,
  };
}
