/**
 * When this agent does what is due: a pure function of the time and of what is known, asked again whenever something may have changed. DESIGN.md
 * says how it comes to one backup a tick without anybody in charge.
 */
import type { Ticks } from '../../../core/backup/cron.ts';
import { jitterOf, turnsOf } from '../../../core/backup/turn.ts';

/** Something that comes back: a schedule's backup, or its drill. */
export interface Task {
  /** The same on all agents of the cluster, and of no other task. */
  readonly key: string;
  readonly ticks: Ticks;
  /** Nothing from before is due. */
  readonly sinceMs: number;
  readonly jitterMs: number;
  /** How long one may take. */
  readonly limitMs: number;
  /** After so many failures, of whichever nodes, a tick is given up; absent: never. */
  readonly mostTries?: number | undefined;
  /** Every node does it for itself, one after the other: what it writes to is its own. */
  readonly onEach: boolean;
  /** The same node does it each time, as long after the tick: the next is to come no later than it must. */
  readonly isSteady?: boolean | undefined;
}

/** What this agent knows by itself. */
export interface Known {
  readonly node: string;
  /** All that may do it: those that have not left and are not fenced. */
  readonly nodes: readonly string[];
  /** Of this task, on this node. */
  readonly attempts: readonly Attempt[];
  /** Why this node does nothing now: fenced, an operation is open, paused. */
  readonly held?: string | undefined;
}

export interface Attempt {
  readonly tickMs: number;
  readonly endedAtMs: number;
  /** `settled`: another has done it. */
  readonly result: 'done' | 'failed' | 'settled';
}

/** What the store and the other agents say of a tick, right before. */
export interface Seen {
  readonly tickMs: number;
  /** It is in the store, complete, and this node would make no better one. */
  readonly stored: boolean;
  /** Agents that have done it. */
  readonly doneBy: readonly string[];
  /** How often others have tried and failed. */
  readonly failures?: number | undefined;
  readonly underWay: readonly { readonly node: string; readonly sinceMs: number }[];
  /** Why this node's member is not known to be of the cluster: what it would save may be an empty cluster of its own. */
  readonly outside?: string | undefined;
  /** This node's member cannot say that it has every write: it may be cut off from the others. */
  readonly unconfirmed?: boolean | undefined;
  /** Agents whose member has less to do than this one's: this one leads, or does not answer, and theirs follow. */
  readonly betterPlaced?: readonly string[] | undefined;
}

export type Action =
  /** Ask again then, or when something has changed. */
  | { readonly do: 'wait'; readonly untilMs: number; readonly because: string }
  /** Ask the store and the others what they know of this tick, and decide again with it. */
  | { readonly do: 'look'; readonly tickMs: number }
  | { readonly do: 'take'; readonly tickMs: number }
  /** Write down that it cannot be done from here: nobody else has done it either. */
  | { readonly do: 'refuse'; readonly tickMs: number; readonly because: string }
  /** Write down that it is done: whoever has done it may be gone when somebody asks. */
  | { readonly do: 'settle'; readonly tickMs: number; readonly because: string };

const minuteMs = 60_000;
/** A tick that nobody could do is made up once, the newest alone, and not when it is as old as this. */
export const madeUpWithinMs = 7 * 24 * 60 * minuteMs;
/** While it is held: what holds it may end at any time. */
const heldAgainMs = 15_000;
/** A node whose clock stands still for ever must not be waited for for ever. */
const longestWaitMs = 15 * minuteMs;

export function decide(nowMs: number, task: Task, known: Known, seen?: Seen): Action {
  const { last, next = Infinity } = task.ticks.around(nowMs);
  const wait = (untilMs: number, because: string): Action => ({
    do: 'wait',
    untilMs: Math.min(Math.max(untilMs, nowMs + 1), next, nowMs + longestWaitMs),
    because,
  });
  if (last === undefined || last < task.sinceMs || nowMs - last > madeUpWithinMs) return wait(next, 'nothing is due');
  const attempts = known.attempts.filter(({ tickMs }) => tickMs === last);
  if (attempts.some(({ result }) => result !== 'failed')) return wait(next, 'this tick is done');
  if (known.held !== undefined) return wait(nowMs + heldAgainMs, known.held);

  const patienceMs = takeoverAfterMs(next - last);
  const draw = task.isSteady === true ? 0 : last;
  const turn = turnsOf(task.key, draw, known.nodes).indexOf(known.node);
  if (turn < 0) return wait(next, 'this node is not one of those that may');
  const beginsMs = last + jitterOf(task.key, draw, Math.min(task.jitterMs, (next - last) / 2)) + turn * patienceMs;
  if (nowMs < beginsMs) return wait(beginsMs, turn === 0 ? 'it is not quite time' : 'it is the turn of another');
  const failed = attempts.at(-1);
  const againMs = failed === undefined ? 0 : failed.endedAtMs + backOffMs(attempts.length, patienceMs);
  if (nowMs < againMs) return wait(againMs, 'it has failed, and is tried again');

  if (seen?.tickMs !== last) return { do: 'look', tickMs: last };
  if (seen.stored) return { do: 'settle', tickMs: last, because: 'it is in the store' };
  const [doneBy] = seen.doneBy;
  if (doneBy !== undefined && !task.onEach) return { do: 'settle', tickMs: last, because: `${doneBy} has done it` };
  if (attempts.length + (seen.failures ?? 0) >= (task.mostTries ?? Infinity))
    return wait(next, 'it has failed often enough');
  const other = seen.underWay.find(({ sinceMs }) => nowMs - sinceMs <= task.limitMs + patienceMs);
  if (other !== undefined) return wait(nowMs + patienceMs, `${other.node} is at it`);
  // What it saves may be as old as the moment at which it lost the others, and they may be well: it comes after all of them, also where it sees nobody.
  const afterAllMs = beginsMs + known.nodes.length * patienceMs;
  if (seen.outside !== undefined)
    return nowMs < afterAllMs && !task.onEach
      ? wait(afterAllMs, seen.outside)
      : { do: 'refuse', tickMs: last, because: seen.outside };
  if (seen.unconfirmed === true && nowMs < afterAllMs)
    return wait(afterAllMs, 'this member cannot confirm that it has every write');
  const [better] = seen.betterPlaced ?? [];
  // Only as long as their turns last: it is not known whether they can.
  const turnsEndMs = beginsMs + (known.nodes.length - turn) * patienceMs;
  if (better !== undefined && !task.onEach && failed === undefined && nowMs < turnsEndMs)
    return wait(turnsEndMs, `the member of ${better} has less to do`);
  return { do: 'take', tickMs: last };
}

/** How long each turn waits for the one before it: short beside the time until the next tick, and long enough to have begun. */
export function takeoverAfterMs(periodMs: number): number {
  return Math.min(Math.max(periodMs / 10, 2_000), 2 * minuteMs);
}

/** Doubled with each try: 1, 2, 4... times, to 16 minutes where the ticks are far apart. */
function backOffMs(failures: number, patienceMs: number): number {
  return Math.min(patienceMs * 2 ** (failures - 1), patienceMs * 8);
}
