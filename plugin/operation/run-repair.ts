/** The stages of every repair: propose, show, confirm, run. */
import { type Message, inLines, joinAdvice } from '../../core/base/errors/advice.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { exitCode, Failure, formatFailureSummary, type ExitCode, advise } from '../../core/base/errors/failure.ts';
import { once } from '../../core/base/async/once.ts';
import { operationKinds } from '../../core/cluster/operation/kinds.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags } from '../connect/context.ts';
import { confirmDestructiveAction, type ConfirmationFlags, formatStakes, willAsk } from '../report/ask.ts';
import { printResult, parseOutputFormat } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import type { Terminal } from '../report/terminal.ts';
import { countRows } from '../report/text.ts';
import type { Effect } from '../safety/effects.ts';
import type { DoubtFlags } from '../safety/guard.ts';
import { type Consent, unsettledDoubts } from '../safety/review.ts';
import { lockOutLines } from './coordination/only-api-server.ts';
import {
  type Proposal,
  type Propose,
  defineRepair,
  type Refusal,
  type RunContext,
  type RepairSources,
} from './propose.ts';
import { adviceForDeadKubeconfig } from './dead-kubeconfig.ts';
import { awaitWholeCluster, type Change, printEnding } from './ending.ts';
import { OperationFailure } from './report.ts';
import { runOperation } from './run-operation.ts';
import { stakesOf } from './stakes.ts';

export interface RepairFlags extends ConfirmationFlags, ClusterAccessFlags, DoubtFlags {
  readonly dryRun?: boolean;
  readonly allowDataLoss?: boolean;
  readonly output?: string;
}

/** The conditions under which a caller has chosen a repair. */
export interface Conditions extends Pick<RepairSources, 'assumes'> {
  /** Additional consent, beyond what the command-line flags allow. */
  readonly consent?: Consent;
  /** What the caller's diagnosis says that the repair loses. */
  readonly loses?: string | undefined;
  /** Runs after the confirmation. @throws {Failure} `cluster-changed` if the repair is no longer the right one. */
  readonly recheck?: (effects: readonly Effect[]) => Promise<void>;
}

/** @throws {Failure} if the repair is refused, isn't confirmed, or fails. */
export async function runRepair<Request>(
  propose: Propose<Request>,
  request: Request,
  input: CommandInput<RepairFlags> & Conditions,
): Promise<ExitCode> {
  const { flags } = input;
  // After a failure, `doctor --fix` looks for the next remedy itself, which may be a rollback. After Ctrl-C it doesn't.
  const hasNextRemedy = input.consent?.isAutomatic === true && input.context.onFailure === 'ask';
  const context = hasNextRemedy ? { ...input.context, onFailure: 'ask-if-interrupted' as const } : input.context;
  const { terminal, signal, environment } = context;
  const format = parseOutputFormat(flags.output, ['wide', 'json', 'yaml']);
  const isWide = format === 'wide';
  const runContext = { context, flags, format: isWide ? 'table' : format } as const;
  const isDryRun = flags.dryRun === true;
  await using resources = new AsyncDisposableStack();
  const { allowDataLoss, lostDisk, trustPeerUrl, yes: isUnattended } = flags;
  const consent = {
    allowDataLoss,
    lostDisk,
    trustPeerUrl,
    isUnattended,
    hasAcceptedLoss: input.loses !== undefined,
    ...input.consent,
  };
  const open = once(input.open);
  const requestProposal = async <ProposerRequest>(
    proposer: Propose<ProposerRequest>,
    proposerRequest: ProposerRequest,
  ) => {
    using progress = new Progress(terminal, 'connecting to the nodes');
    return await proposer(proposerRequest, {
      open,
      progress,
      resources,
      consent,
      assumes: input.assumes,
      signal,
      environment,
      access: flags,
      prompts: terminal,
    });
  };
  const firstProposal = await withInterruptAdvice(
    requestProposal(propose, request),
    signal,
    'stopped during the checks, before running any step',
  );
  // Recheck against the first proposal's effects. If the repair has a preparation, later proposals no longer say where
  // the data came from.
  const recheck = async () => input.recheck?.(firstProposal.effects ?? []);
  const firstObjections = firstProposal.is === 'refusal' ? [] : firstProposal.objections;
  for (let proposal = firstProposal; ; proposal = await requestProposal(defineRepair(proposal.prepare), runContext)) {
    printReportAndNotes(proposal, runContext);
    if (proposal.is === 'refusal') throw (await proposal.fallback?.({ ...runContext, isDryRun })) ?? proposal.failure;
    if (proposal.is === 'operation') await proposal.connection.toInstall?.assertInstallable?.();
    if (isDryRun) return printDryRun(proposal, runContext, isWide);
    if (proposal.is === 'preparation') continue;
    const objections = [...firstObjections, ...proposal.objections];
    const stakes = stakesOf({ ...proposal, objections }, input.loses);
    if (stakes !== undefined) {
      terminal.note(proposalText(proposal, isWide), { isPlan: true });
      if (!willAsk(flags, terminal)) terminal.note(formatStakes(stakes), { isPlan: true });
      await confirmDestructiveAction(flags, { ...stakes, terminal, signal });
    }
    const end = (exit: ExitCode, change: Change | undefined) => endRepair(exit, change, { ...context, consent });
    if (proposal.is === 'action') return await end(await proposal.run(runContext), proposal.change);
    try {
      const exit = await runConfirmed(proposal, runContext, recheck);
      for (const { ifUnsettled } of unsettledDoubts(proposal.objections, consent)) {
        if ('warning' in ifUnsettled) terminal.doubt(ifUnsettled.warning);
      }
      const { connection, plan, cluster } = proposal;
      const done = operationKinds[plan.kind].successVerb;
      return await end(exit, { done, connection, plan, unreachableNodes: cluster.unreachableNodes });
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      const isUntouched = error.reason === 'cluster-changed' && error.exit === exitCode.refused;
      if (isUntouched && proposal.replan !== undefined) {
        showNewPlan(terminal, proposal, await requestProposal(defineRepair(proposal.replan), runContext));
      }
      throw error;
    }
  }
}

/** Waits for the cluster, and prints the last lines. `doctor --fix` prints them itself, after its last repair. */
async function endRepair(
  exit: ExitCode,
  change: Change | undefined,
  { terminal, signal, consent }: Pick<RunContext['context'], 'terminal' | 'signal'> & { readonly consent: Consent },
): Promise<ExitCode> {
  // With --endpoints or --etcd, we don't see the cluster's nodes.
  if (change === undefined || (change.connection.endpoints ?? change.connection.etcd) !== undefined) return exit;
  const ending = await withInterruptAdvice(
    awaitWholeCluster(change, { terminal, signal }),
    signal,
    advise`the change is complete, and only the last check was cut short; to repeat it: $ kubectl etcd doctor`,
  );
  if (consent.isAutomatic === true) return exit;
  printEnding(terminal, ending);
  return ending.isIncomplete && exit === exitCode.done ? exitCode.degraded : exit;
}

/** Runs a repair that resumes or rolls back an operation. */
export function runRepairOfOperation<Request extends { readonly id: string }>(
  propose: Propose<Request>,
  request: Request,
  input: CommandInput<RepairFlags>,
): Promise<ExitCode> {
  const advice = advise`${request.id} may still be open; to see how far it got: $ kubectl etcd operation show ${request.id}`;
  return withInterruptAdvice(runRepair(propose, request, input), input.context.signal, advice);
}

/** Adds advice to a Ctrl-C that interrupts `work`, unless the failure already says how to resume. */
async function withInterruptAdvice<Result>(
  work: Promise<Result>,
  signal: AbortSignal,
  advice: Message,
): Promise<Result> {
  try {
    return await work;
  } catch (error) {
    if (error instanceof OperationFailure) throw error;
    if (error instanceof Failure && error.exit === exitCode.resumable) throw error;
    const cause = [error, signal.reason as unknown]
      .filter((candidate) => candidate instanceof Failure)
      .find(({ exit }) => exit === exitCode.interrupted);
    if (cause === undefined) throw error;
    const { reason, what, node, why, exit } = cause;
    throw new Failure({ reason, what, node, why, exit, cause, next: inLines([cause.advice, advice].filter(Boolean)) });
  }
}

/** Prints what comes before the plan or refusal. An operation's warnings are part of its plan instead. */
function printReportAndNotes(proposal: Proposal | Refusal, { context: { terminal }, format }: RunContext): void {
  if (proposal.report !== undefined) {
    if (format === 'table') terminal.printPlan(`${proposal.report}\n`);
    else terminal.note(proposal.report.trimEnd());
  }
  for (const note of proposal.notes ?? []) terminal.note(note, { isPlan: true });
  for (const doubt of proposal.doubts ?? []) terminal.doubt(doubt);
  if (proposal.is === 'refusal' || proposal.is === 'operation') return;
  for (const warning of proposal.warnings) terminal.note(advise`warning: ${warning}`);
}

function printDryRun(proposal: Proposal, { context: { terminal }, format }: RunContext, isWide: boolean): ExitCode {
  const isStructuredOutput = format === 'json' || format === 'yaml';
  if (isStructuredOutput && proposal.is === 'operation' && proposal.warnings.length > 0) {
    terminal.note(warningLines(proposal.warnings));
  }
  if (isStructuredOutput) printResult(terminal, buildDryRunDocument(proposal), format);
  else terminal.printPlan(withStakes(proposalText(proposal, isWide), proposal));
  return exitCode.done;
}

async function runConfirmed(
  proposal: Proposal & { readonly is: 'operation' },
  runContext: RunContext,
  recheck: () => Promise<void>,
): Promise<ExitCode> {
  const { connection } = proposal;
  const { terminal } = runContext.context;
  await Promise.all([recheck(), connection.toInstall?.checkAhead?.()]);
  await connection.toInstall?.install();
  await proposal.reinspect?.();
  const exit = await runOperation({ ...proposal, ...runContext, plan: proposal.reviewedPlan });
  const kubeconfigAdvice = await adviceForDeadKubeconfig(...deadAndRemaining(proposal), runContext);
  if (kubeconfigAdvice !== undefined) terminal.note(kubeconfigAdvice);
  return (await proposal.afterSuccess?.(runContext, exit)) ?? exit;
}

/** The nodes that the operation declares dead, and the URLs of the other nodes' API servers. */
function deadAndRemaining({ effects, connection, cluster }: Proposal & { readonly is: 'operation' }) {
  const isDead = (name: string) => effects.some((effect) => effect.does === 'declare-dead' && effect.node === name);
  return [
    connection.nodes.filter(({ name }) => isDead(name)),
    cluster.nodeStates.flatMap(({ node, apiServer }) => (isDead(node) ? [] : (apiServer?.url ?? []))),
  ] as const;
}

function buildDryRunDocument(proposal: Proposal): object {
  if (proposal.is !== 'operation') return proposal.document ?? {};
  const { plan, document, warnings, connection } = proposal;
  const extraFields = document && { ...document, warnings: [...(document.warnings ?? []), ...warnings] };
  return { ...plan, ...extraFields, ...omitUndefined({ installsAgentsOn: connection.toInstall?.nodes }) };
}

/**
 * The screen area in which a plan must fit to be shown in full. We assume 40 rows, and reserve four for the notes
 * before the plan and the prompt after it.
 */
const maxPlanSize = { rows: 36, columns: 100 };

export function proposalText(proposal: Proposal, isWide: boolean): Message {
  if (proposal.is !== 'operation') return proposal.lines;
  const { lines, briefLines = lines, plan, connection } = proposal;
  const footer = advise`${warningLines(warningsBesideLoss(proposal))}${installationLines(connection)}${lockOutLines(plan, connection)}`;
  const fullText = advise`${lines}${footer}`;
  const fitsOnScreen = countRows(String(fullText), maxPlanSize.columns) <= maxPlanSize.rows;
  return isWide || fitsOnScreen ? fullText : advise`${briefLines}${footer}`;
}

function withStakes(text: Message, proposal: Proposal): Message {
  const stakes = stakesOf(proposal);
  return stakes === undefined ? text : advise`${text}${formatStakes({ ...stakes, warning: undefined })}\n`;
}

function warningsBesideLoss({ warnings, objections }: Proposal): Message[] {
  return warnings.filter((warning) => !objections.some((each) => 'isOnlyLoss' in each && each.warning === warning));
}

function warningLines(warnings: readonly Message[]): Message {
  return joinAdvice(
    warnings.map((warning) => advise`  warning: ${warning}\n`),
    '',
  );
}

function installationLines({ toInstall }: ClusterConnection): string {
  if (toInstall === undefined) return '';
  return `
Before that, the agent is installed on ${toInstall.nodes.join(', ')}: a systemd service, with its files in /var/lib/kubectl-etcd.
It runs the steps, and keeps the journal that lets you resume or roll back.
${toInstall.notice === undefined ? '' : `${toInstall.notice}\n`}`;
}

/** Shows the new plan, or why none is possible, if the cluster changed before the operation touched anything. */
function showNewPlan(terminal: Terminal, oldProposal: Proposal, newProposal: Proposal | Refusal): void {
  // The failure says what has changed. The same plan again would only hide that.
  const textOf = (proposal: Proposal) =>
    withStakes(advise`${proposal.lines}${warningLines(warningsBesideLoss(proposal))}`, proposal);
  if (newProposal.is !== 'refusal' && String(textOf(newProposal)) === String(textOf(oldProposal))) return;
  const planText =
    newProposal.is === 'refusal'
      ? `There is no longer a plan: ${formatFailureSummary(newProposal.failure)}`
      : advise`The plan would now be:\n\n${textOf(newProposal)}`;
  terminal.note(advise`The cluster has changed; no step was run. ${planText}`, { isPlan: true });
}
