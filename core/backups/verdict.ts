/**
 * Answers "can I restore?" from the agents' states. Pure. `schedule status`, `status`, `doctor`, the metrics and the
 * notifications only render this verdict.
 */
import type { Advice } from '../base/errors/advice.ts';
import { formatFailureSummary } from '../base/errors/failure.ts';
import type { BackupScope } from '../data/snapshot/manifest.ts';
import { isInFuture } from '../data/snapshot/taken-at.ts';
import {
  newestScheduleRecords,
  assessSchedules,
  failedInOutage,
  newestVerifiedRestorePoint,
  type ScheduleAssessment,
} from './assess.ts';
import { clockProblems } from './clock-problems.ts';
import { disputedBackupProblem } from './comparisons.ts';
import { heldBackAfterBackups, heldBackRenewals, unsavedHistories } from './held-back.ts';
import { missingKeyProblems } from './missing-keys.ts';
import { untestedKeyProblem } from './key-use.ts';
import type { BackupChainStatus, BackupState, RestorePoint, RunRecord } from './node-state.ts';
import { questionAboutShrink, questionsAboutMachines, questionsAboutWriters } from './questions.ts';
import { currentChecks } from './restorable.ts';
import { bestScope } from './scope.ts';

/** Scripts, alerts and `doctor`'s rules use these names, so they never change. */
export type BackupProblemKind =
  | 'no-backup-schedule'
  | 'backup-declaration-ignored'
  | 'backup-of-other-cluster'
  | 'backup-clock-wrong'
  | 'backup-overdue'
  | 'backup-failed'
  | 'backup-chain-broken'
  | 'backup-store-unreadable'
  | 'backup-outdated'
  | 'backup-holds-less'
  | 'backup-other-writer'
  | 'backup-set-back'
  | 'backup-left-behind'
  | 'backup-machine-changed'
  | 'backup-disputed'
  | 'backup-key-untested'
  | 'backup-not-encrypted'
  | 'backup-retention-failed'
  | 'drill-failed'
  | 'work-held-back';

export interface BackupProblem {
  readonly kind: BackupProblemKind;
  /** Null if the problem concerns all schedules. */
  readonly schedule: string | null;
  readonly nodes: readonly string[];
  /** One sentence without a full stop. */
  readonly what: string;
  readonly evidence: readonly string[];
  readonly next: readonly Advice[];
  /** The name of the backup that the user must make a decision about. */
  readonly backup?: string;
  /**
   * True while the problem is so new that the agents may still fix it themselves. No notification is sent during that
   * time.
   */
  readonly isSettling?: boolean;
}

export interface BackupVerdict {
  /**
   * - `restorable`: a recent backup of the cluster's current history is in a store, and nothing is known to be wrong.
   * - `pending`: the schedules are new or were resumed, and their first backups aren't due yet.
   * - `at-risk`: a problem endangers the backups.
   */
  readonly verdict: 'restorable' | 'pending' | 'at-risk';
  readonly problems: readonly BackupProblem[];
  readonly schedules: readonly ScheduleAssessment[];
  /** The newest moment that can be restored, from a schedule or from a backup that was saved by hand. */
  readonly newest: RestorePoint | undefined;
  /** What the best schedule's backups are enough for. Undefined if that isn't known. */
  readonly scope: BackupScope | undefined;
}

/**
 * How long the agents get to fix a new problem before anyone is notified. Another node takes over a failed backup
 * within two minutes, and an outdated backup is replaced at once.
 */
const settleTimeMs = 5 * 60_000;

export const otherClusterAdvice: readonly Advice[] = [
  { when: 'to get the earlier cluster back', args: ['doctor'] },
  { when: 'to back up the new one instead', args: ['install'] },
];

/**
 * @param options.only judges just this schedule.
 * @param options.inCluster the nodes whose members are known to belong to the cluster now.
 */
export function judgeBackups(
  reportedStates: readonly BackupState[],
  nowMs: number,
  { only, inCluster = [] }: { readonly only?: string | undefined; readonly inCluster?: readonly string[] } = {},
): BackupVerdict {
  const states = reportedStates.map((state) => withoutFutureRecords(state, nowMs));
  // Ignore a `member-outside` failure if the member has since rejoined. The failure stays on record until that node's
  // next backup.
  const isResolved = ({ node, failure }: RunRecord) => failure?.reason === 'member-outside' && inCluster.includes(node);
  const schedules = assessSchedules(states, nowMs)
    .filter(({ name }) => name === (only ?? name))
    .map((schedule) => ({ ...schedule, failures: schedule.failures.filter((run) => !isResolved(run)) }));
  const activeSchedules = schedules.filter(({ paused }) => !paused);
  const problems = [
    ...declarationProblems(states),
    ...(activeSchedules.length === 0
      ? [
          noScheduleProblem(schedules, only, states),
          ...schedules.flatMap((schedule) => findScheduleProblems(schedule, { states, nowMs })),
        ]
      : [...otherClusterProblems(states), ...clockProblems(states, nowMs)]),
    ...questionsAboutMachines(activeSchedules, states),
    ...withoutRepeatedQuestions(
      activeSchedules.flatMap((schedule) => findScheduleProblems(schedule, { states, nowMs })),
    ),
    ...(only === undefined ? heldBackRenewals(states) : []),
    ...unsavedHistories(states),
    ...missingKeyProblems(states, only === undefined ? undefined : schedules),
  ];
  const healthyVerdict = activeSchedules.some(({ recent }) => recent) ? 'restorable' : 'pending';
  return {
    verdict: problems.some(endangersBackups) ? 'at-risk' : healthyVerdict,
    problems,
    schedules,
    newest: newestVerifiedRestorePoint(states),
    scope: bestScope(activeSchedules, states),
  };
}

/** These problems leave the verdict as it is, so they don't fail a deployment. */
const sideIssues = new Set<BackupProblemKind>([
  'work-held-back',
  'backup-left-behind',
  'backup-not-encrypted',
  'backup-key-untested',
]);

export function endangersBackups({ kind }: BackupProblem): boolean {
  return !sideIssues.has(kind);
}

/**
 * Removes duplicate `backup-left-behind` problems, which occur when several schedules share a store. Problems that put
 * a schedule at risk are still reported for each schedule.
 */
function withoutRepeatedQuestions(problems: readonly BackupProblem[]): BackupProblem[] {
  return problems.filter(
    ({ kind, what, backup }, index) =>
      kind !== 'backup-left-behind' ||
      problems.findIndex((problem) => problem.what === what && problem.backup === backup) === index,
  );
}

/** Drops the records that are dated in the future, which would hide every failure and missing backup until then. */
function withoutFutureRecords(state: BackupState, nowMs: number): BackupState {
  const isPast = (time: string | undefined) => time === undefined || !isInFuture(time, nowMs);
  const pastRuns = (runs: readonly RunRecord[] = []) => runs.filter(({ endedAt }) => isPast(endedAt));
  return {
    ...state,
    runs: pastRuns(state.runs),
    increments: pastRuns(state.increments),
    newestVerified: isPast(state.newestVerified?.time) ? state.newestVerified : undefined,
    schedules: state.schedules.map(({ check, ...rest }) => {
      if (check === undefined || !isPast(check.at)) return rest;
      const [tick, fullTick] = [check.tick, check.fullTick].map((time) => (isPast(time) ? time : undefined));
      return { ...rest, check: { ...check, tick, fullTick } };
    }),
  };
}

function noScheduleProblem(
  [suspendedSchedule]: readonly ScheduleAssessment[],
  selectedScheduleName: string | undefined,
  states: readonly BackupState[],
): BackupProblem {
  const what =
    selectedScheduleName === undefined
      ? 'no schedule takes backups'
      : `schedule ${selectedScheduleName} takes no backups`;
  const commonFields = { kind: 'no-backup-schedule', schedule: null, nodes: [], what } as const;
  if (states.some(({ declaration }) => declaration !== undefined)) {
    return { ...commonFields, evidence: [], next: ['check backups.schedules in the values that deploy the agents'] };
  }
  if (suspendedSchedule === undefined) {
    return {
      ...commonFields,
      evidence: [],
      next: [{ args: ['install', '--backup-to', 's3://BUCKET/PREFIX', '--every', '2h'] }],
    };
  }
  return {
    ...commonFields,
    evidence: [`schedule ${suspendedSchedule.name} is suspended`],
    next: [{ args: ['schedule', 'set', suspendedSchedule.name, '--no-suspend'] }],
  };
}

/**
 * Reports problems with the backup declaration. If any node can read the declaration, the other nodes' read errors are
 * ignored, because that node shares it with them.
 */
function declarationProblems(states: readonly BackupState[]): BackupProblem[] {
  const statesWithDeclaration = states.filter(({ declaration }) => declaration?.readAt !== undefined);
  const failures = (statesWithDeclaration.length > 0 ? statesWithDeclaration : states).flatMap(
    ({ node, declaration }) => (declaration?.problem === undefined ? [] : { node, failure: declaration.problem }),
  );
  const [firstFailure] = failures;
  if (firstFailure === undefined) return [];
  return [
    {
      kind: 'backup-declaration-ignored',
      schedule: null,
      nodes: failures.map(({ node }) => node),
      what: firstFailure.failure.what,
      evidence: [...new Set(failures.flatMap(({ failure }) => failure.why ?? []))],
      next: adviceOf(failures),
    },
  ];
}

/**
 * Reports a problem if all reachable members hold a different Kubernetes cluster's data. If only some do, those members
 * have left this cluster, which `status` reports instead.
 */
function otherClusterProblems(states: readonly BackupState[]): BackupProblem[] {
  const connectedStates = states.filter(({ role, isRemote }) => role !== undefined || isRemote === true);
  const uid = connectedStates[0]?.otherClusterUid;
  if (uid === undefined || connectedStates.some(({ otherClusterUid }) => otherClusterUid === undefined)) return [];
  return [
    {
      kind: 'backup-of-other-cluster',
      schedule: null,
      nodes: [],
      what: "etcd holds another cluster's data, so the schedules have stopped",
      evidence: [`the agents were not installed for the kube-system UID ${uid}`],
      next: otherClusterAdvice,
    },
  ];
}

interface VerdictContext {
  readonly states: readonly BackupState[];
  readonly nowMs: number;
}

type ScheduleProblem = Omit<BackupProblem, 'schedule' | 'nodes'> & Partial<Pick<BackupProblem, 'nodes'>>;

function findScheduleProblems(schedule: ScheduleAssessment, context: VerdictContext): BackupProblem[] {
  // Suspended schedules get here only if all schedules are suspended. Their backups are then the only ones, so still
  // report damage to them.
  const problems = schedule.paused
    ? [
        brokenChainProblem(schedule),
        questionAboutShrink(schedule, context.states),
        failedDrillProblem(schedule, context),
      ]
    : [
        schedule.overdue ? overdueProblem(schedule) : failedBackupProblem(schedule, context),
        brokenChainProblem(schedule),
        ...storeProblems(schedule, context),
        questionAboutShrink(schedule, context.states),
        disputedBackupProblem(schedule.name, context.states),
        untestedKeyProblem(schedule, context.nowMs),
        failedPruneProblem(schedule),
        failedDrillProblem(schedule, context),
        ...heldBackAfterBackups(schedule, context.states),
      ];
  return problems.flatMap((problem) =>
    problem === undefined ? [] : { nodes: [], ...problem, schedule: schedule.name },
  );
}

function overdueProblem({ name, dueAt, missing, failures, held }: ScheduleAssessment): ScheduleProblem {
  return {
    kind: 'backup-overdue',
    what:
      missing === 'increment'
        ? `the increments of schedule ${name} are overdue`
        : `the backup for schedule ${name} is overdue`,
    evidence: [
      `it was due at ${dueAt}`,
      ...failures.map(describeNodeFailure),
      ...held.map(({ node, why }) => `${node}: ${why}`),
    ],
    next: [...adviceOf(failures), ...(missing === 'backup' ? [runNowStep(name)] : [])],
  };
}

function failedBackupProblem(
  { name, failures, lastSuccess }: ScheduleAssessment,
  { states, nowMs }: VerdictContext,
): ScheduleProblem | undefined {
  if (failures.length === 0 || otherClusterProblems(states).length > 0) return undefined;
  const nodes = [...new Set(failures.map(({ node }) => node))];
  const isClearedByRun = failures.some((run) => run.kind === 'backup' || failedInOutage(run));
  const firstFailureMs = Math.min(
    ...states
      .flatMap(({ runs }) => runs)
      .filter((run) => run.kind === 'backup' && run.schedule === name && run.result === 'failed')
      .filter(({ endedAt }) => endedAt > (lastSuccess?.endedAt ?? ''))
      .map(({ endedAt }) => Date.parse(endedAt)),
  );
  const isStoreUnreadable = states.every(({ schedules }) =>
    schedules.some(
      ({ schedule, checkFailure }) =>
        schedule.name === name && nowMs - Date.parse(checkFailure?.since ?? '') >= settleTimeMs,
    ),
  );
  return {
    kind: 'backup-failed',
    nodes,
    what: `backups for schedule ${name} are failing`,
    evidence: failures.map(describeNodeFailure),
    // A manual run takes a full backup, so it can't show that a fault of the increments themselves is gone.
    next: [...adviceOf(failures), ...(isClearedByRun ? [runNowStep(name)] : [])],
    isSettling:
      !isStoreUnreadable &&
      (firstFailureMs === Infinity || (nodes.length < states.length && nowMs - firstFailureMs < settleTimeMs)),
  };
}

function brokenChainProblem({ name, store, broken }: ScheduleAssessment): ScheduleProblem | undefined {
  if (broken.length === 0) return undefined;
  return {
    kind: 'backup-chain-broken',
    nodes: broken.flatMap(({ node }) => node ?? []),
    what: `the newest backups of schedule ${name} cannot be restored`,
    evidence: [...new Set(broken.map(({ why }) => why))],
    next: [runNowStep(name), { args: ['snapshot', 'list', store] }],
  };
}

/** What the agents' checks of the store have found. */
function storeProblems(
  { name, store, broken, failures }: ScheduleAssessment,
  { states, nowMs }: VerdictContext,
): ScheduleProblem[] {
  const nodeStates = states.flatMap(({ node, schedules }) =>
    schedules
      .filter(({ schedule }) => schedule.name === name && schedule.store === store)
      .map((schedule) => ({ node, ...schedule })),
  );
  const isNew = (since: string) => nowMs - Date.parse(since) < settleTimeMs;
  const checkFailures = nodeStates.flatMap(({ node, checkFailure }) =>
    checkFailure === undefined ? [] : { node, ...checkFailure },
  );
  const allChecks = nodeStates
    .flatMap(({ check, checkFailure }) => (checkFailure ? [] : (check ?? [])))
    .filter((check) => check.store === store);
  const checks = currentChecks(allChecks);
  const problems: ScheduleProblem[] = [];
  // Report an unreadable store only if no backup has failed, because a backup failure already names the same cause.
  if (checks.length === 0 && checkFailures.length > 0 && failures.length === 0) {
    problems.push({
      kind: 'backup-store-unreadable',
      nodes: checkFailures.map(({ node }) => node),
      what: `it is unknown whether store ${store} still has the backups of schedule ${name}`,
      evidence: checkFailures.map(describeNodeFailure),
      next: [...adviceOf(checkFailures), { args: ['store', 'test', store] }],
      isSettling: checkFailures.every(({ since }) => isNew(since)),
    });
  }
  // If each node has a store of its own, one good backup is enough.
  const outdated = checks.every((check) => check.outdated !== undefined) ? checks[0]?.outdated : undefined;
  if (outdated !== undefined && broken.length === 0) {
    problems.push({
      kind: 'backup-outdated',
      ...outdatedText(name, outdated),
      evidence: [outdated.why],
      isSettling: isNew(outdated.since),
    });
  }
  const checksByRecipients = Map.groupBy(
    allChecks.filter(({ recipients }) => recipients !== undefined),
    ({ recipients }) => recipients,
  );
  if (checksByRecipients.size > 1) {
    problems.push({
      kind: 'backup-outdated',
      what: `a change of keys has not reached every node that takes backups for schedule ${name}`,
      evidence: [
        `these nodes encrypt differently: ${[...checksByRecipients.values()].map((group) => group.map(({ node }) => node).join(', ')).join('; ')}`,
      ],
      next: [{ note: 'the agents pass the change on once they can reach each other', args: ['status'] }],
      // Never notify about this problem. The notifier sees only agents that it can reach, and those receive the new
      // keys within seconds.
      isSettling: true,
    });
  }
  return [...problems, ...questionsAboutWriters({ name, store }, allChecks, states)];
}

function outdatedText(
  schedule: string,
  { lacksKeys, isIncomplete }: NonNullable<BackupChainStatus['outdated']>,
): Pick<ScheduleProblem, 'what' | 'next'> {
  if (isIncomplete === true) {
    return {
      what: `the cluster could not be rebuilt from the newest recovery bundle of schedule ${schedule}`,
      next: [
        { note: 'put back what is missing, or finish the repair that has moved it' },
        runNowStep(schedule),
        { when: 'if you back up those files another way', args: ['schedule', 'set', schedule, '--no-with-pki'] },
      ],
    };
  }
  if (lacksKeys !== true) {
    return { what: `schedule ${schedule} has no backup of the cluster as it is now`, next: [runNowStep(schedule)] };
  }
  return {
    what: `the newest recovery bundle of schedule ${schedule} lacks Kubernetes' keys`,
    next: [
      { note: 'check that the agent of a control-plane node answers', args: ['status'] },
      runNowStep(schedule),
      { when: 'if you back up the keys another way', args: ['schedule', 'set', schedule, '--no-with-pki'] },
    ],
  };
}

function failedPruneProblem({ name, store, failedPrune: run }: ScheduleAssessment): ScheduleProblem | undefined {
  if (run === null || run.store !== store) return undefined;
  return {
    kind: 'backup-retention-failed',
    what: `old backups of schedule ${name} cannot be deleted, so store ${store} keeps growing`,
    evidence: [describeNodeFailure(run)],
    next: [
      ...adviceOf([run]),
      { when: 'if the store is meant to refuse deletions', args: ['schedule', 'set', name, '--keep-all'] },
      runNowStep(name),
    ],
  };
}

function failedDrillProblem(
  { name, store, lastDrill }: ScheduleAssessment,
  { states }: VerdictContext,
): ScheduleProblem | undefined {
  if (lastDrill?.result !== 'failed') return undefined;
  // If the drill failed because of the node rather than the backup, turning drills off clears the problem.
  const areDrillsDisabled = newestScheduleRecords(states).some(
    (candidate) => candidate.name === name && candidate.drill === undefined && candidate.at > lastDrill.endedAt,
  );
  const isNodeFault = lastDrill.drilled === undefined && lastDrill.tick !== undefined;
  if (isNodeFault && areDrillsDisabled) return undefined;
  const disableDrillsStep = { when: 'if the nodes cannot run drills', args: ['schedule', 'set', name, '--no-drill'] };
  return {
    kind: 'drill-failed',
    nodes: [lastDrill.node],
    what: `the last drill for schedule ${name} failed: its snapshots may not restore`,
    evidence: [formatFailureSummary(lastDrill.failure)],
    next: [
      ...adviceOf([lastDrill]),
      { args: ['drill', 'latest', '--store', store] },
      ...(isNodeFault ? [disableDrillsStep] : []),
    ],
  };
}

type NodeFailure = Pick<RunRecord, 'node' | 'failure'>;

/** The advice that came with the failures. */
function adviceOf(failures: readonly NodeFailure[]): string[] {
  return [...new Set(failures.flatMap(({ failure }) => failure?.next ?? []))];
}

function describeNodeFailure({ node, failure }: NodeFailure): string {
  return `${node}: ${formatFailureSummary(failure) || 'unknown reason'}`;
}

function runNowStep(schedule: string): Advice {
  return { args: ['schedule', 'run', schedule] };
}
