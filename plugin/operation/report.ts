/**
 * The report of an operation, however it ended, built from the journals. A success is printed here. Any other end becomes
 * a failure whose last lines say what is down, and how to go on and back.
 */
import * as v from 'valibot';
import { isUnreachable } from '../../core/api/coordination/agents.ts';
import { inLines, Instructions, joinAdvice, type Message, partsOf } from '../../core/base/errors/advice.ts';
import {
  advise,
  exitCode,
  Failure,
  type FailureDetails,
  formatFailureSummary,
  isOneOf,
} from '../../core/base/errors/failure.ts';
import type { OperationGoal, OperationResult } from '../../core/cluster/operation/coordinator-messages.ts';
import { defragResult, type DefragResult, type JournalRecord } from '../../core/cluster/operation/journal.ts';
import { allSteps, type Plan } from '../../core/cluster/operation/plan.ts';
import { componentsDown, type DownComponent } from '../../core/cluster/operation/state.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { componentDisplayName } from '../cluster/control-plane.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { runOnNodeAdvice } from '../connect/container-nodes.ts';
import type { CommandContext } from '../connect/context.ts';
import { printResult, type OutputFormat } from '../report/output.ts';
import { fitAdvice } from '../report/running-command.ts';
import type { Terminal } from '../report/terminal.ts';
import { formatDuration, formatPercent, formatSize } from '../report/units.ts';
import { getOperationKindMessages } from './kinds.ts';
import { isPastPreparation } from './resume/find-operation.ts';
import { describeOperationState, inferProgress, type MergedOperation } from './resume/merged-operation.ts';
import { allowedCommands, findWays, type Way, type Ways } from './resume/ways.ts';
import { phaseTimes, phaseRangeDurationMs } from './times.ts';
import { quotaWarningRatio } from '../../core/base/versions/etcd-versions.ts';

interface Journaled {
  readonly plan: Plan;
  readonly journals: ReadonlyMap<string, readonly JournalRecord[]>;
}

/** The fields that `-o json` has for every end. @param elapsedMs how long this command has been running the plan. */
function baseDocument({ plan, journals }: Journaled, outcome: string, elapsedMs = 0) {
  const times = phaseTimes(plan, journals);
  const journalDurationMs = phaseRangeDurationMs(times, times[0]?.phase.name ?? '', times.at(-1)?.phase.name ?? '');
  return {
    operation: plan.id,
    title: plan.title,
    outcome,
    ...(outcome === 'done' && {
      // Take the longer of the two durations. The journals include earlier runs of a resumed operation, but only
      // `elapsedMs` includes an upload before the first step.
      wholeMs: journalDurationMs === undefined ? undefined : Math.max(journalDurationMs, elapsedMs),
      apiServerDownMs: phaseRangeDurationMs(times, 'stop-control-plane', 'start-api-server'),
      etcdDownMs: phaseRangeDurationMs(times, 'stop-etcd', 'check'),
    }),
    phases: times.map(({ phase, startMs, endMs }) => ({
      name: phase.name,
      begunAt: new Date(startMs).toISOString(),
      tookMs: endMs === undefined ? null : endMs - startMs,
    })),
  };
}

/** These steps report the state of the data that was replaced. A warning of any other step means unfinished work. */
const stepsOnOldData: ReadonlySet<string> = new Set(['safeguard', 'save-old-data', 'force-new-cluster']);

/** Prints the timings and warnings of a finished operation. */
export function printReport(
  options: Journaled & {
    /** False if no node keeps the operation, so that its ID is of no use. */
    readonly isRecorded?: boolean;
    readonly terminal: Terminal;
    readonly format: OutputFormat;
    /** How long this command has been running the plan. */
    readonly elapsedMs: number;
  },
): void {
  const { plan, journals, isRecorded = true, terminal, format, elapsedMs } = options;
  const document = baseDocument(options, 'done', elapsedMs);
  const doneSteps = [...journals.values()].flat().filter((record) => record.event === 'done');
  const defragmentedMembers = doneSteps.flatMap(({ result }) => (v.is(defragResult, result) ? result.members : []));
  const describesOldData = (id: string) =>
    allSteps(plan).some((step) => step.id === id && stepsOnOldData.has(step.does.kind));
  const warningsOfSteps = (areOnOldData: boolean) =>
    doneSteps.flatMap(({ step, result }) => (describesOldData(step) === areOnOldData ? warningsOfResult(result) : []));
  const doubts = warningsOfSteps(false);
  const remarks = [...warningsOfSteps(true), ...defragmentedMembers.flatMap(quotaWarning)];
  const warnings = [...doubts, ...remarks];
  if (format === 'json' || format === 'yaml') {
    for (const doubt of doubts) terminal.doubt(doubt);
    printResult(
      terminal,
      {
        ...document,
        operation: isRecorded ? plan.id : null,
        warnings,
        aftermath: plan.aftermath ?? [],
        ...(defragmentedMembers.length === 0 ? {} : { defragmented: defragmentedMembers }),
      },
      format,
    );
    return;
  }
  const downtimes = [
    document.apiServerDownMs === undefined ? '' : `API server down ${formatDuration(document.apiServerDownMs)}`,
    document.etcdDownMs === undefined ? '' : `etcd down ${formatDuration(document.etcdDownMs)}`,
  ].filter(Boolean);
  // The total time is unknown if a node that took part in the last phase no longer answers.
  const totalText = document.wholeMs === undefined ? '' : ` in ${formatDuration(document.wholeMs)}`;
  terminal.printAdvice(
    joinAdvice(
      [
        `${getOperationKindMessages(plan).successVerb}${totalText}${downtimes.length === 0 ? '' : `: ${downtimes.join(', ')}`}.`,
        isRecorded ? advise` Operation ${plan.id}${describeKeptFiles(plan)}\n` : '\n',
      ],
      '',
    ),
  );
  for (const { name, beforeBytes, afterBytes } of defragmentedMembers) {
    terminal.print(`  ${name}: ${formatSize(afterBytes)}, was ${formatSize(beforeBytes)}\n`);
  }
  for (const doubt of doubts) terminal.doubt(doubt);
  for (const remark of remarks) terminal.note(remark);
  for (const { what, next } of plan.aftermath ?? []) {
    terminal.note(advise`Still to do: ${what}${next === undefined ? '' : advise`: ${next}`}`);
  }
}

/** A finished rollback. */
export interface Rollback {
  readonly operation: MergedOperation;
  readonly summary: string;
  /** What was left as it is, and what to do about it. */
  readonly notes: readonly Message[];
}

export function printRollbackReport(rollback: Rollback, format: OutputFormat, terminal: Terminal): void {
  const { summary, notes } = rollback;
  if (format === 'json' || format === 'yaml') return printResult(terminal, rollbackDocument(rollback), format);
  terminal.print(`${summary}\n`);
  for (const note of notes) terminal.note(note);
}

function rollbackDocument({ operation, notes }: Rollback) {
  return { ...baseDocument(operation, 'rolled-back'), warnings: notes, notReached: [...operation.unreached.keys()] };
}

/** What `-o json` prints for an operation that has failed, apart from the error. */
interface FailureDocument {
  readonly outcome: string;
  readonly ways?: readonly { readonly action: string; readonly when: string | null; readonly command: Message }[];
}

/** Any end of an operation but a complete success. */
export class OperationFailure extends Failure {
  /** The failure that ended the operation. */
  declare readonly cause: Failure;
  readonly document: FailureDocument;

  constructor(details: FailureDetails & { readonly cause: Failure }, document: FailureDocument) {
    super(details);
    this.document = document;
  }
}

/** Prints the result of a command that has failed, whether or not its operation had begun. */
export function printFailureDocument(failure: Failure, format: 'json' | 'yaml', terminal: Terminal): void {
  let inner: unknown = failure;
  while (inner instanceof Failure && !(inner instanceof OperationFailure)) inner = inner.cause;
  const outcomes: Record<number, string> = { [exitCode.refused]: 'refused', [exitCode.interrupted]: 'interrupted' };
  const { reason, what, node = null, why = null } = inner instanceof OperationFailure ? inner.cause : failure;
  const document: FailureDocument =
    inner instanceof OperationFailure ? inner.document : { outcome: outcomes[failure.exit] ?? 'failed' };
  const ways = document.ways?.map((way) => ({ ...way, command: fitAdvice(way.command, terminal.runningCommand) }));
  printResult(terminal, { operation: null, ...document, ways, error: { reason, what, node, why } }, format);
}

/** The end of a command whose operation has failed, and was then rolled back. Nothing is left to resume. */
export function rolledBackFailure(rollback: Rollback, cause: Failure, signal: AbortSignal): OperationFailure {
  const { reason, what, node, why } = cause;
  const { id } = rollback.operation.plan;
  const next = inLines([
    adviceOfStep(cause),
    advise`${id} was rolled back; to check the cluster: $ kubectl etcd status`,
    ...rollback.notes,
  ]);
  const exit = signal.aborted ? exitCode.interrupted : exitCode.failed;
  return new OperationFailure({ reason, what, node, why, next, exit, cause }, rollbackDocument(rollback));
}

interface OperationEnd {
  /** The operation as the journals show it after the end. */
  readonly operation: MergedOperation;
  readonly goal: OperationGoal;
  readonly result: OperationResult;
}

/**
 * Reports an operation that has not reached its goal on every node.
 * @returns no failure if it has. `canRollBackNow` is set if a rollback needs neither a silent node nor `--force`.
 */
export async function reportUnfinished(
  end: OperationEnd,
  { connection, context: { terminal } }: { readonly connection: ClusterConnection; readonly context: CommandContext },
): Promise<{ readonly failure?: OperationFailure; readonly canRollBackNow: boolean }> {
  const { operation, result } = end;
  const { plan, state, unreached } = operation;
  const record = result.end === 'finished' ? result.notClosed : result.failure;
  if (record === undefined) return { canRollBackNow: false };
  const cause = failureFromRecord(record, undefined);
  const isTakenOver = isOneOf(cause.reason, 'taken-over', 'being-rolled-back');
  const isWithdrawn = result.end === 'withdrawn' && result.left === undefined;
  const isRollingBack = end.goal !== 'done' || result.end === 'withdrawn';
  // A fresh signal, because Ctrl-C must not cut the report short.
  const { signal } = new AbortController();
  const found: Ways =
    isTakenOver || isWithdrawn ? { ways: [] } : await findWays(operation, { connection, signal, isRollingBack });
  // A resume that only repeats the failed step is no way on, so say that the cause must be fixed first.
  const wouldFailAgain = result.end === 'stopped' && cause.exit !== exitCode.interrupted && !isLostConnection(cause);
  const mayBeRunning = isTakenOver || (result.end === 'replaced' && unreached.size > 0);
  const ways = found.ways.map((way) =>
    describeWay(way, plan, {
      wouldFailAgain: wouldFailAgain && way.command === (end.goal === 'done' ? 'resume' : 'rollback'),
      confirms: !terminal.canAsk,
    }),
  );
  const { lead, ...details } = describeEnd(end, cause);
  const next = inLines([
    ...lead,
    wouldFailAgain && lead.length === 0 ? advise`find the cause: $ kubectl etcd doctor` : undefined,
    ...(result.end === 'stopped' || result.end === 'replaced' ? describeOutage(operation, mayBeRunning) : []),
    operation.journals.size === 0
      ? advise`to see how far it got, ${runOnNodeAdvice(connection, ['operation', 'show', plan.id])}`
      : undefined,
    ...ways.map(({ line }) => line),
    found.whyNoWayBack,
  ]);
  const [closedAs] = operation.open ? [] : state.closed.values();
  const isRunning = mayBeRunning || operation.coordinator !== undefined;
  const document = {
    ...baseDocument(operation, closedAs ?? (isRunning ? 'running' : 'stopped')),
    phase: result.end === 'stopped' ? result.phase : (state.phase?.name ?? null),
    down: componentsDown(plan, state.steps).map(({ node, component }) => ({ node, component })),
    notReached: [...unreached.keys()],
    ways: ways.map(({ action, when, command }) => ({ action, when, command })),
  };
  const isPossibleNow = ({ command, awaited }: Way) => command === 'rollback' && awaited?.length === 0;
  return {
    failure: new OperationFailure({ node: cause.node, why: cause.why, ...details, next, cause }, document),
    canRollBackNow: result.end === 'stopped' && !state.undoing && found.ways.some(isPossibleNow),
  };
}

/** The error's headline and exit code, and the advice that comes before the state of the cluster. */
function describeEnd(
  { operation: { plan }, goal, result }: OperationEnd,
  cause: Failure,
): Pick<FailureDetails, 'reason' | 'what' | 'why' | 'exit'> & { readonly lead: readonly Message[] } {
  const { reason, what, advice } = cause;
  const isInterrupted = cause.exit === exitCode.interrupted;
  const listOf = (message: Message | undefined) => (message === undefined ? [] : [message]);
  switch (result.end) {
    case 'finished':
      return {
        reason: 'not-closed-everywhere',
        what: `everything is ${goal === 'done' ? 'done' : 'undone'}, but this node has not been told that operation ${plan.id} has ended`,
        why: formatFailureSummary(cause),
        exit: exitCode.resumable,
        lead: [],
      };
    case 'withdrawn': {
      // Even if the cleanup failed too, report the original cause, because that is what the user must fix.
      if (result.left === undefined) {
        const lead = ['nothing was stopped; the preparations were removed', ...listOf(advice)];
        return { reason, what, exit: isInterrupted ? cause.exit : exitCode.refused, lead };
      }
      const cleanup = `nothing was stopped; not all preparations could be removed: ${failureFromRecord(result.left, undefined).message}`;
      return { reason, what, exit: exitCode.resumable, lead: [...listOf(adviceOfStep(cause)), cleanup] };
    }
    case 'replaced':
      return { reason, what, exit: exitCode.resumable, lead: listOf(advice) };
    case 'stopped':
      return {
        reason: isInterrupted ? 'interrupted' : 'stopped-half-way',
        what: `stopped ${goal === 'done' ? 'in' : 'while undoing'} the phase "${result.phase}": ${what}`,
        exit: exitCode.resumable,
        lead: listOf(reason === 'being-rolled-back' ? advice : adviceOfStep(cause)),
      };
  }
}

function isLostConnection(cause: Failure): boolean {
  return cause.reason === 'coordinator-lost' || isUnreachable(cause);
}

/**
 * A step's advice on finding and fixing the cause. A step doesn't know whether the operation can be resumed, rolled back
 * or planned again, so its advice ends before it suggests one of these.
 */
function adviceOfStep({ reason, advice }: Failure): Message | undefined {
  if (advice === undefined || isOneOf(reason, 'cluster-changed', 'link-lost')) return undefined;
  const parts = partsOf(advice);
  const wayIndex = parts.findIndex(({ text }) => /^kubectl etcd operation (?:resume|rollback)\b/.test(text));
  if (wayIndex === -1) return advice;
  const endIndex = parts.slice(0, wayIndex).findLastIndex(({ kind, text }) => kind === 'separator' || text === '\n');
  return endIndex === -1 ? undefined : new Instructions(parts.slice(0, endIndex));
}

/** Says what is down, and whether it stays down. */
function describeOutage(
  { plan, state, open, coordinator, unreached }: MergedOperation,
  mayBeRunning: boolean,
): string[] {
  if (!open && state.closed.size > 0) return [];
  const down = componentsDown(plan, state.steps);
  const silentNodes = [...unreached.keys()];
  const lines = [
    ...describeDown(
      'down now',
      down.filter(({ step }) => step.kind === 'stop' && step.state === 'done'),
    ),
    ...describeDown(
      'may be down',
      down.filter(({ step }) => step.kind !== 'stop' || step.state !== 'done'),
    ),
    ...(silentNodes.length === 0 ? [] : [`no answer from ${silentNodes.join(', ')}, so what runs there is unknown`]),
  ];
  if (lines.length === 0) return ['the operation keeps nothing stopped'];
  if (coordinator !== undefined) return [...lines, `${coordinator} is still running the operation`];
  if (mayBeRunning) return [...lines, 'the operation may still be running'];
  return [...lines, 'what the operation has stopped stays down until you finish or undo it'];
}

/** One line for each group of nodes on which the same components are down. */
function describeDown(label: string, down: readonly DownComponent[]): string[] {
  const nodesByText = Map.groupBy(
    Map.groupBy(down, ({ node }) => node),
    ([, group]) => describeComponents(group.map(({ component }) => component)),
  );
  return [...nodesByText].map(([text, nodes]) => `${label}: ${text} on ${nodes.map(([node]) => node).join(', ')}`);
}

/** `etcd, the API server and the scheduler`. */
export function describeComponents(components: readonly string[]): string {
  const names = components.map((name) => {
    const role = (['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const).find(
      (each) => each === name,
    );
    return role === undefined ? name : componentDisplayName({ name, role });
  });
  return [names.slice(0, -1).join(', '), ...names.slice(-1)].filter(Boolean).join(' and ');
}

/** @param confirms whether the command must work without a terminal. */
function describeWay(
  { command: action, what, awaited = [], dead = [], force = false, asks }: Way,
  { id, cluster }: Plan,
  { wouldFailAgain = false, confirms = false } = {},
) {
  const flags = [
    ...(dead.length === 0 || action === 'abandon' ? [] : ['--dead', dead.join(',')]),
    ...(force ? ['--force'] : []),
    ...(asks && confirms ? ['--yes', '--cluster-name', cluster.name] : []),
  ];
  const command = advise`$ kubectl etcd operation ${[action, id, ...flags]}`;
  const subject = (nodes: readonly string[]) => `${nodes.join(', ')} ${nodes.length === 1 ? 'is' : 'are'}`;
  const conditions = [
    dead.length > 0 && `if ${subject(dead)} gone for good and powered off`,
    awaited.length > 0 && `once ${subject(awaited)} back`,
    wouldFailAgain && 'once the cause is fixed',
  ];
  const when = conditions.filter(Boolean).join(', and ') || null;
  return { action, when, command, line: advise`${when === null ? '' : `${when}, `}${what}: ${command}` };
}

/** For `operation list` and `show`: what an open operation keeps down, and how to go on and back. */
export async function describeOpenOperation(
  operation: MergedOperation,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Message> {
  const { plan, coordinator, unreached } = operation;
  if (!isPastPreparation(operation) && coordinator === undefined && unreached.size === 0) {
    return advise`${plan.id}   nothing was stopped; discard it: $ kubectl etcd operation rollback ${plan.id}`;
  }
  const { ways, whyNoWayBack } = await findWays(operation, { connection, signal });
  const lines = [...describeOutage(operation, false), ...ways.map((way) => describeWay(way, plan).line), whyNoWayBack];
  const margin = (index: number) => (index === 0 ? plan.id : ' '.repeat(plan.id.length));
  return inLines(lines.map((line, index) => (line === undefined ? undefined : advise`${margin(index)}   ${line}`)));
}

/** An operation as `operation list` and `show` print it with `-o json`. */
export function operationToJsonOutput(operation: MergedOperation) {
  const { plan, open: isOpen, unreached, nodesWithoutRecord } = operation;
  return {
    id: plan.id,
    title: plan.title,
    ...(plan.isRebuild === true && { isRebuild: true }),
    state: describeOperationState(operation),
    open: isOpen,
    startedAt: plan.createdAt,
    by: plan.by,
    nodes: plan.nodes,
    phase: inferProgress(operation).phase?.name ?? null,
    coordinator: operation.coordinator ?? null,
    ...allowedCommands(operation),
    notReached: [...unreached.keys()],
    notTakenUp: nodesWithoutRecord,
  };
}

function describeKeptFiles(plan: Plan): Message {
  const kinds = new Set(allSteps(plan).map(({ does }) => does.kind));
  const keepsData = kinds.has('exchange') || kinds.has('set-aside');
  if (!keepsData && !kinds.has('exchange-certificates')) return '';
  const subject = keepsData ? 'the old data is' : 'the old certificates are';
  return advise`; ${subject} kept on the nodes: $ kubectl etcd kept list`;
}

function quotaWarning({ name, afterBytes, quotaBytes }: DefragResult['members'][number]): Message[] {
  if (quotaBytes === undefined || afterBytes < quotaWarningRatio * quotaBytes) return [];
  const share = formatPercent(afterBytes, quotaBytes);
  return [
    advise`${name} still uses ${share} of its quota, all of it live data; to see what uses it: $ kubectl etcd snapshot save FILE; $ kubectl etcd snapshot usage FILE; delete some of it, or raise --quota-backend-bytes, to at most 8 GiB`,
  ];
}

function warningsOfResult(result: unknown): string[] {
  if (typeof result !== 'object' || result === null || !('warning' in result)) return [];
  return String(result.warning).split('\n');
}
