/**
 * Decides when this agent runs a due task. A pure function of the time and the known state, called again whenever
 * either may have changed. DESIGN.md explains how this yields one backup per tick (scheduled time) without a
 * coordinator.
 */
import type { CronSchedule } from '../../../core/backup/cron.ts';
import { deterministicJitterMs, backupNodeOrder } from '../turn.ts';

/** A recurring task of a schedule: its backup, increment or drill. */
export interface ScheduledTask {
  /** Identifies the task; the same on all of the cluster's agents. */
  readonly key: string;
  readonly ticks: Pick<CronSchedule, 'around'>;
  /** Ticks before this time are never due. */
  readonly sinceMs: number;
  readonly jitterMs: number;
  /** Time limit for one run. */
  readonly limitMs: number;
  /** Give up on a tick after this many failures, counted across all nodes. Unlimited by default. */
  readonly mostTries?: number | undefined;
  /** Every node runs the task in turn, because each writes to its own disk. */
  readonly onEach: boolean;
  /** Use the same node and delay for every tick, so that runs are evenly spaced. */
  readonly isSteady?: boolean | undefined;
}

/** This agent's local state. */
export interface LocalTaskState {
  readonly node: string;
  /** The nodes that may run the task: neither removed nor fenced. */
  readonly nodes: readonly string[];
  /** This node's attempts at the task. */
  readonly attempts: readonly TaskAttempt[];
  /** Why this node must not run it now: the node is fenced, an operation holds it, or the schedule is paused. */
  readonly held?: string | undefined;
}

export interface TaskAttempt {
  readonly tickMs: number;
  readonly endedAtMs: number;
  /** `settled` means that another node ran the task. */
  readonly result: 'done' | 'failed' | 'settled';
}

/** What the store and the other agents report about a tick, just before acting. */
export interface ObservedTaskState {
  readonly tickMs: number;
  /** Whether the store already has a complete backup for this tick, and this node couldn't take a better one. */
  readonly stored: boolean;
  /** Agents that completed the tick. */
  readonly doneBy: readonly string[];
  /** The number of failed attempts by other agents. */
  readonly failures?: number | undefined;
  readonly underWay: readonly { readonly node: string; readonly sinceMs: number }[];
  /**
   * Why this node's member may not belong to the cluster. If it has formed an empty cluster by itself, its snapshot
   * would be empty too.
   */
  readonly outside?: string | undefined;
  /** This node's member can't confirm that it has every write; it may be cut off from the others. */
  readonly unconfirmed?: boolean | undefined;
  /** Agents better suited to the task, such as followers when this node's member is the leader or doesn't respond. */
  readonly betterPlaced?: readonly string[] | undefined;
}

export type SchedulerAction =
  /** Decide again at `untilMs`, or when something changes. */
  | { readonly do: 'wait'; readonly untilMs: number; readonly because: string }
  /** Ask the store and the other agents about this tick, then decide again. */
  | { readonly do: 'inspect'; readonly tickMs: number }
  | { readonly do: 'take'; readonly tickMs: number }
  /** Record that this node can't run the task, and that no other node has. */
  | { readonly do: 'refuse'; readonly tickMs: number; readonly because: string }
  /** Record that another node ran the task, since that node may be down when someone asks about the run. */
  | { readonly do: 'settle'; readonly tickMs: number; readonly because: string };

const minuteMs = 60_000;
/**
 * A missed run is caught up only if it is younger than this. Only the most recent missed run is caught up, and only
 * once.
 */
const catchUpWindowMs = 7 * 24 * 60 * minuteMs;
/** Polling interval while this node must not run the task (see `held`), since that may change at any time. */
const heldAgainMs = 15_000;
/** Caps each wait, so that a stuck clock can't make it endless. */
const longestWaitMs = 15 * minuteMs;

export function nextSchedulerAction(
  nowMs: number,
  task: ScheduledTask,
  known: LocalTaskState,
  seen?: ObservedTaskState,
): SchedulerAction {
  const { last, next = Infinity } = task.ticks.around(nowMs);
  const wait = (untilMs: number, because: string): SchedulerAction => ({
    do: 'wait',
    untilMs: Math.min(Math.max(untilMs, nowMs + 1), next, nowMs + longestWaitMs),
    because,
  });
  if (last === undefined || last < task.sinceMs || nowMs - last > catchUpWindowMs) return wait(next, 'nothing is due');
  const attempts = known.attempts.filter(({ tickMs }) => tickMs === last);
  if (attempts.some(({ result }) => result !== 'failed')) return wait(next, 'this tick is done');
  if (known.held !== undefined) return wait(nowMs + heldAgainMs, known.held);

  const patienceMs = peerTakeoverDelayMs(next - last);
  const draw = task.isSteady === true ? 0 : last;
  const turn = backupNodeOrder(task.key, draw, known.nodes).indexOf(known.node);
  if (turn < 0) return wait(next, 'this node is not one of those that may');
  const beginsMs =
    last + deterministicJitterMs(task.key, draw, Math.min(task.jitterMs, (next - last) / 2)) + turn * patienceMs;
  if (nowMs < beginsMs) return wait(beginsMs, turn === 0 ? 'it is not quite time' : 'it is the turn of another');
  const failed = attempts.at(-1);
  const againMs = failed === undefined ? 0 : failed.endedAtMs + backOffMs(attempts.length, patienceMs);
  if (nowMs < againMs) return wait(againMs, 'it has failed, and is tried again');

  if (seen?.tickMs !== last) return { do: 'inspect', tickMs: last };
  if (seen.stored) return { do: 'settle', tickMs: last, because: 'it is in the store' };
  const [doneBy] = seen.doneBy;
  if (doneBy !== undefined && !task.onEach) return { do: 'settle', tickMs: last, because: `${doneBy} has done it` };
  if (attempts.length + (seen.failures ?? 0) >= (task.mostTries ?? Infinity))
    return wait(next, 'it has failed often enough');
  const other = seen.underWay.find(({ sinceMs }) => nowMs - sinceMs <= task.limitMs + patienceMs);
  if (other !== undefined) return wait(nowMs + patienceMs, `${other.node} is at it`);
  // A partitioned member may have stale data, so this node waits until every other node has had its turn, even if it
  // can't reach them.
  const afterAllMs = beginsMs + known.nodes.length * patienceMs;
  if (seen.outside !== undefined)
    return nowMs < afterAllMs && !task.onEach
      ? wait(afterAllMs, seen.outside)
      : { do: 'refuse', tickMs: last, because: seen.outside };
  if (seen.unconfirmed === true && nowMs < afterAllMs)
    return wait(afterAllMs, 'this member cannot confirm that it has every write');
  const [better] = seen.betterPlaced ?? [];
  // Wait only until the other nodes' turns are over, since they may be unable to run the task.
  const turnsEndMs = beginsMs + (known.nodes.length - turn) * patienceMs;
  if (better !== undefined && !task.onEach && failed === undefined && nowMs < turnsEndMs)
    return wait(turnsEndMs, `the member of ${better} has less to do`);
  return { do: 'take', tickMs: last };
}

/**
 * How long each node waits for the previous one: short compared to the period, but long enough for that node to start.
 */
export function peerTakeoverDelayMs(periodMs: number): number {
  return Math.min(Math.max(periodMs / 10, 2_000), 2 * minuteMs);
}

/** The delay before a retry. Doubles with each failure, up to 16 minutes for schedules with long periods. */
function backOffMs(failures: number, patienceMs: number): number {
  return Math.min(patienceMs * 2 ** (failures - 1), patienceMs * 8);
}
