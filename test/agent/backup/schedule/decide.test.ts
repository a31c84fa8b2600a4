import { describe, expect, test } from '@jest/globals';
import { decide, takeoverAfterMs } from '../../../../agent/backup/schedule/decide.ts';
import type { Known, Seen, Task } from '../../../../agent/backup/schedule/decide.ts';
import { Ticks } from '../../../../core/backup/cron.ts';
import { turnsOf } from '../../../../core/backup/turn.ts';

const nodes = ['cp1', 'cp2', 'cp3'];
const at = (clock: string) => Date.parse(`2026-11-21T${clock}Z`);
const tickMs = at('08:00:00');
const task: Task = {
  key: 'u-1 two-hourly',
  ticks: new Ticks({ cron: '0 */2 * * *' }),
  sinceMs: at('00:30:00'),
  jitterMs: 0,
  limitMs: 3_600_000,
  onEach: false,
};
const [first = '', second = '', third = ''] = turnsOf(task.key, tickMs, nodes);
const known: Known = { node: first, nodes, attempts: [] };
const nothing: Seen = { tickMs, stored: false, doneBy: [], underWay: [] };
const failed = (clock: string) => ({ tickMs, endedAtMs: at(clock), result: 'failed' as const });

/** Summarizes a decision as text, such as `wait 08:02:00`, `look`, `take` or `settle`. */
const said = (clock: string, changes: { known?: Partial<Known>; seen?: Partial<Seen>; task?: Partial<Task> } = {}) => {
  const seen = changes.seen === undefined ? undefined : { ...nothing, ...changes.seen };
  const action = decide(at(clock), { ...task, ...changes.task }, { ...known, ...changes.known }, seen);
  return action.do === 'wait' ? `wait ${new Date(action.untilMs).toISOString().slice(11, 19)}` : action.do;
};

test.each<[string, string, string, Parameters<typeof said>[1]]>([
  ['waits before the first tick', '00:40:00', 'wait 00:55:00', {}],
  ['ignores a tick from before the schedule existed', '01:59:00', 'wait 02:00:00', {}],
  ['checks the store and peers when a tick is due', '08:00:00', 'look', {}],
  ['takes the backup if no node has', '08:00:00', 'take', { seen: {} }],
  ['ignores observations of another tick', '08:00:00', 'look', { seen: { tickMs: at('06:00:00') } }],
  ['settles if the store has the backup', '08:00:00', 'settle', { seen: { stored: true } }],
  ['settles if another node took the backup', '08:00:00', 'settle', { seen: { doneBy: ['cp9'] } }],
  [
    'takes its own backup for a node-local store',
    '08:00:00',
    'take',
    { seen: { doneBy: ['cp9'] }, task: { onEach: true } },
  ],
  [
    'waits while another node is taking the backup',
    '08:00:00',
    'wait 08:02:00',
    { seen: { underWay: [{ node: 'cp9', sinceMs: at('07:59:59') }] } },
  ],
  [
    'takes over from a node that exceeded the time limit',
    '09:30:00',
    'take',
    { seen: { underWay: [{ node: 'cp9', sinceMs: at('08:00:00') }] } },
  ],
  ['waits for all other nodes if its member is cut off', '08:00:00', 'wait 08:06:00', { seen: { unconfirmed: true } }],
  [
    'keeps the turn order among cut-off members',
    '08:06:00',
    'wait 08:10:00',
    { known: { node: third }, seen: { unconfirmed: true } },
  ],
  ['backs up a cut-off member as a last resort', '08:06:00', 'take', { seen: { unconfirmed: true } }],
  [
    'defers to other nodes if its member is outside the cluster',
    '08:00:00',
    'wait 08:06:00',
    { seen: { outside: 'x' } },
  ],
  [
    'settles for an outside member once another node took the backup',
    '08:06:00',
    'settle',
    { seen: { outside: 'x', doneBy: ['cp9'] } },
  ],
  [
    'refuses to back up an outside member even if no other node took the backup',
    '08:06:00',
    'refuse',
    { seen: { outside: 'x' } },
  ],
  [
    'refuses an outside member immediately for a node-local store',
    '08:00:00',
    'refuse',
    { seen: { outside: 'x' }, task: { onEach: true } },
  ],
  [
    'waits after completing the tick',
    '08:05:00',
    'wait 08:20:00',
    { known: { attempts: [{ tickMs, endedAtMs: at('08:01:00'), result: 'done' }] } },
  ],
  [
    'waits after settling the tick',
    '09:59:00',
    'wait 10:00:00',
    { known: { attempts: [{ tickMs, endedAtMs: at('08:02:00'), result: 'settled' }] } },
  ],
  ['waits while the node is fenced', '08:00:00', 'wait 08:00:15', { known: { held: 'fenced' } }],
  ['the second node waits for the first', '08:00:00', 'wait 08:02:00', { known: { node: second } }],
  ['the second node takes over', '08:02:00', 'look', { known: { node: second } }],
  ['the third node waits longer', '08:02:00', 'wait 08:04:00', { known: { node: third } }],
  ['a removed node never takes a turn', '08:00:00', 'wait 08:15:00', { known: { node: 'cp9' } }],
  ['backs off after a failure', '08:01:00', 'wait 08:03:00', { known: { attempts: [failed('08:01:00')] } }],
  [
    'doubles the backoff after a second failure',
    '08:05:00',
    'wait 08:09:00',
    { known: { attempts: [failed('08:01:00'), failed('08:05:00')] } },
  ],
  ['retries after the backoff', '08:03:00', 'look', { known: { attempts: [failed('08:01:00')] } }],
  [
    'ignores failures from an earlier tick',
    '10:00:00',
    'look',
    { known: { attempts: [failed('08:01:00')], node: turnsOf(task.key, at('10:00:00'), nodes)[0] ?? '' } },
  ],
  [
    'gives up a drill that failed on two other nodes',
    '08:03:00',
    'wait 08:18:00',
    { seen: { failures: 2 }, task: { mostTries: 2 } },
  ],
  [
    'gives up a drill that failed here and on another node',
    '08:03:00',
    'wait 08:18:00',
    { known: { attempts: [failed('08:01:00')] }, seen: { failures: 1 }, task: { mostTries: 2 } },
  ],
  ['retries a drill that failed once', '08:03:00', 'take', { seen: { failures: 1 }, task: { mostTries: 2 } }],
  ['catches up on a tick missed by 90 minutes', '09:30:00', 'look', {}],
])('%s', (_, clock, expected, changes) => {
  expect(said(clock, changes)).toBe(expected);
});

describe('timing', () => {
  test("doesn't catch up on a scheduled run that is over a week old", () => {
    const yearly = { ...task, ticks: new Ticks({ cron: '0 8 21 11 *' }) };
    expect(decide(at('08:00:00') + 8 * 86_400_000, yearly, known).do).toBe('wait');
    expect(decide(at('08:00:00') + 6 * 86_400_000, yearly, known).do).toBe('look');
  });

  test('uses the same jitter on all nodes, at most half the period', () => {
    const jittered = { ...task, jitterMs: 4 * 3_600_000 };
    const begins = nodes.map((node) => {
      const turn = turnsOf(task.key, tickMs, nodes).indexOf(node);
      for (let nowMs = tickMs; ; nowMs += 1_000)
        if (decide(nowMs, jittered, { ...known, node }).do === 'look') return nowMs - turn * takeoverAfterMs(7_200_000);
    });
    expect(new Set(begins).size).toBe(1);
    expect(begins[0]).toBeGreaterThan(tickMs);
    expect(begins[0]).toBeLessThan(tickMs + 3_600_000);
  });

  test('rotates which node goes first, in the same order on all agents', () => {
    const firsts = Array.from({ length: 300 }, (_, index) => turnsOf('k', index, nodes)[0]);
    for (const node of nodes) expect(firsts.filter((each) => each === node).length).toBeGreaterThan(60);
    expect(turnsOf('k', 1, nodes)).toEqual(turnsOf('k', 1, nodes.toReversed()));
  });

  test.each([
    [60_000, 6_000],
    [7_200_000, 120_000],
    [Infinity, 120_000],
    [1_000, 2_000],
  ])('with a period of %d ms, the next node takes over after %d ms', (periodMs, expectedMs) => {
    expect(takeoverAfterMs(periodMs)).toBe(expectedMs);
  });
});
