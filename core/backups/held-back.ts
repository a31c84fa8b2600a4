/**
 * Tracks recurring work that the agents skip, so that the backup verdict can report work that has been skipped for a
 * long time. Pure.
 */
import type { Advice } from '../base/errors/advice.ts';
import { scaledDelayMs } from '../base/time/time-scale.ts';
import { newestScheduleRecords, type ScheduleAssessment } from './assess.ts';
import type { BackupState, WorkAttempt } from './node-state.ts';

const maxSkippedMs = scaledDelayMs(3_600_000);
const maxSkips = 3;

/** Identifies a recurring task. `of` is the schedule's name, or the node's name for a certificate renewal. */
export interface RecurringWork {
  readonly work: 'retention' | 'defragmentation' | 'renewal';
  readonly of: string;
}

/** Finds the most recent attempt at this work. The nodes take turns, so it may be in any node's records. */
export function lastAttempt(
  attempts: readonly WorkAttempt[],
  { work, of }: Pick<WorkAttempt, 'work' | 'of'>,
): WorkAttempt | undefined {
  return attempts.filter((attempt) => attempt.work === work && attempt.of === of).sort((a, b) => b.atMs - a.atMs)[0];
}

/**
 * Builds the record of a new attempt. Returns undefined if nothing needs to be recorded.
 * @param skipReason why the work was skipped, if it was.
 */
export function nextAttempt(
  attempts: readonly WorkAttempt[],
  work: RecurringWork,
  skipReason: string | undefined,
  nowMs: number,
): WorkAttempt | undefined {
  const previousAttempt = lastAttempt(attempts, work);
  // Make this attempt sort after the previous one, even if that was recorded by a node whose clock is ahead.
  const atMs = Math.max(nowMs, (previousAttempt?.atMs ?? 0) + 1);
  if (skipReason === undefined) return previousAttempt?.skipped && { ...work, atMs };
  const { sinceMs = atMs, times = 0 } = previousAttempt?.skipped ?? {};
  return { ...work, atMs, skipped: { why: skipReason, sinceMs, times: times + 1 } };
}

/**
 * Whether work has been skipped for long enough, or often enough, to report. A single skip is never reported. For
 * renewals only the elapsed time counts, because they are retried every few seconds while another node renews.
 */
export function isSkippedForLong({ work, atMs, skipped }: WorkAttempt): boolean {
  if (skipped === undefined) return false;
  return atMs - skipped.sinceMs >= maxSkippedMs || (work !== 'renewal' && skipped.times >= maxSkips);
}

interface ProblemText {
  readonly what: string;
  readonly next: readonly Advice[];
}

/** Lists problems for the backup verdict if a schedule keeps skipping its retention or defragmentation. */
export function heldBackAfterBackups({ name, store }: ScheduleAssessment, states: readonly BackupState[]) {
  const retentionText: ProblemText = {
    what: `schedule ${name} keeps skipping its retention, so store ${store} keeps growing`,
    next: [
      { note: 'look for an unfinished operation, or a node that does not answer', args: ['status'] },
      { when: 'after that', args: ['schedule', 'run', name] },
    ],
  };
  const defragText: ProblemText = {
    what: `schedule ${name} keeps skipping its defragmentation`,
    next: [
      'remove the cause, and the agents try again after the next scheduled backup',
      { when: 'to stop trying', args: ['schedule', 'set', name, '--no-defrag'] },
    ],
  };
  const isDefragEnabled = newestScheduleRecords(states).some(
    (candidate) => candidate.name === name && candidate.defrag !== undefined,
  );
  return [
    ...skippedWorkProblems(states, { work: 'retention', of: name }, retentionText),
    ...(isDefragEnabled ? skippedWorkProblems(states, { work: 'defragmentation', of: name }, defragText) : []),
  ];
}

/** Lists problems for the backup verdict if nodes keep skipping their automatic certificate renewal. */
export function heldBackRenewals(states: readonly BackupState[]) {
  return states.flatMap(({ node }) => {
    const problemText: ProblemText = {
      what: `the automatic renewal of certificates on ${node} is held back`,
      next: [{ when: 'to renew them now', args: ['certs', 'renew', node, '--all'] }],
    };
    return skippedWorkProblems(states, { work: 'renewal', of: node }, problemText).map((problem) => ({
      ...problem,
      schedule: null,
      nodes: [node],
    }));
  });
}

/** Lists problems for the backup verdict if nodes can't save which backups are theirs. */
export function unsavedHistories(states: readonly BackupState[]) {
  return states.flatMap(({ node, unsavedHistory: why }) =>
    why === undefined
      ? []
      : {
          kind: 'work-held-back' as const,
          schedule: null,
          nodes: [node],
          what: `the agent on ${node} cannot save the history of its backups`,
          evidence: [why],
          next: [
            `free some space on that disk of ${node}, or make it writable; the agent then saves the history by itself`,
          ],
        },
  );
}

function skippedWorkProblems(states: readonly BackupState[], work: RecurringWork, problemText: ProblemText) {
  const attempts = states.flatMap(({ attempts = [] }) => attempts);
  const latestAttempt = lastAttempt(attempts, work);
  if (latestAttempt?.skipped === undefined || !isSkippedForLong(latestAttempt)) return [];
  const { why, sinceMs, times } = latestAttempt.skipped;
  const evidence = [why, `skipped ${times} times since ${new Date(sinceMs).toISOString()}`];
  const kind = work.work === 'retention' ? ('backup-retention-failed' as const) : ('work-held-back' as const);
  return [{ kind, ...problemText, evidence }];
}
