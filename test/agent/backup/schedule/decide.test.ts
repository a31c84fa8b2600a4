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

/** `wait 08:02:00`, `look`, `take`, `settle` */
const said = (clock: string, changes: { known?: Partial<Known>; seen?: Partial<Seen>; task?: Partial<Task> } = {}) => {
  const seen = changes.seen === undefined ? undefined : { ...nothing, ...changes.seen };
  const action = decide(at(clock), { ...task, ...changes.task }, { ...known, ...changes.known }, seen);
  return action.do === 'wait' ? `wait ${new Date(action.untilMs).toISOString().slice(11, 19)}` : action.do;
};

test.each<[string, string, string, Parameters<typeof said>[1]]>([
  ['before the first tick', '00:40:00', 'wait 00:55:00', {}],
  ['the tick of before it was made is not due', '01:59:00', 'wait 02:00:00', {}],
  ['the tick is there', '08:00:00', 'look', {}],
  ['nobody has it', '08:00:00', 'take', { seen: {} }],
  ['what was seen of another tick counts for nothing', '08:00:00', 'look', { seen: { tickMs: at('06:00:00') } }],
  ['it is in the store', '08:00:00', 'settle', { seen: { stored: true } }],
  ['another has done it', '08:00:00', 'settle', { seen: { doneBy: ['cp9'] } }],
  [
    'another has done it, and each has its own',
    '08:00:00',
    'take',
    { seen: { doneBy: ['cp9'] }, task: { onEach: true } },
  ],
  ['another is at it', '08:00:00', 'wait 08:02:00', { seen: { underWay: [{ node: 'cp9', sinceMs: at('07:59:59') }] } }],
  ['another hangs', '09:30:00', 'take', { seen: { underWay: [{ node: 'cp9', sinceMs: at('08:00:00') }] } }],
  ['its member is cut off: after all others', '08:00:00', 'wait 08:06:00', { seen: { unconfirmed: true } }],
  [
    'the last of those that are cut off',
    '08:06:00',
    'wait 08:10:00',
    { known: { node: third }, seen: { unconfirmed: true } },
  ],
  ['nobody else has done it', '08:06:00', 'take', { seen: { unconfirmed: true } }],
  [
    'its member has a cluster of its own: the others see to it',
    '08:00:00',
    'wait 08:06:00',
    { seen: { outside: 'x' } },
  ],
  ['they have', '08:06:00', 'settle', { seen: { outside: 'x', doneBy: ['cp9'] } }],
  ['they have not', '08:06:00', 'refuse', { seen: { outside: 'x' } }],
  [
    'nobody else does it where each has its own',
    '08:00:00',
    'refuse',
    { seen: { outside: 'x' }, task: { onEach: true } },
  ],
  [
    'it is done here',
    '08:05:00',
    'wait 08:20:00',
    { known: { attempts: [{ tickMs, endedAtMs: at('08:01:00'), result: 'done' }] } },
  ],
  [
    'it is known to be done',
    '09:59:00',
    'wait 10:00:00',
    { known: { attempts: [{ tickMs, endedAtMs: at('08:02:00'), result: 'settled' }] } },
  ],
  ['fenced', '08:00:00', 'wait 08:00:15', { known: { held: 'fenced' } }],
  ['the second waits for the first', '08:00:00', 'wait 08:02:00', { known: { node: second } }],
  ['the second takes over', '08:02:00', 'look', { known: { node: second } }],
  ['the third waits longer', '08:02:00', 'wait 08:04:00', { known: { node: third } }],
  ['a node that has left', '08:00:00', 'wait 08:15:00', { known: { node: 'cp9' } }],
  ['it has failed once', '08:01:00', 'wait 08:03:00', { known: { attempts: [failed('08:01:00')] } }],
  [
    'it has failed twice',
    '08:05:00',
    'wait 08:09:00',
    { known: { attempts: [failed('08:01:00'), failed('08:05:00')] } },
  ],
  ['and is tried again', '08:03:00', 'look', { known: { attempts: [failed('08:01:00')] } }],
  [
    'what failed at another tick is over',
    '10:00:00',
    'look',
    { known: { attempts: [failed('08:01:00')], node: turnsOf(task.key, at('10:00:00'), nodes)[0] ?? '' } },
  ],
  ['a drill has failed on two nodes', '08:03:00', 'wait 08:18:00', { seen: { failures: 2 }, task: { mostTries: 2 } }],
  [
    'a drill has failed here and on another',
    '08:03:00',
    'wait 08:18:00',
    { known: { attempts: [failed('08:01:00')] }, seen: { failures: 1 }, task: { mostTries: 2 } },
  ],
  ['a drill has failed once', '08:03:00', 'take', { seen: { failures: 1 }, task: { mostTries: 2 } }],
  ['missed for an hour and a half: made up', '09:30:00', 'look', {}],
])('%s', (_, clock, expected, changes) => {
  expect(said(clock, changes)).toBe(expected);
});

describe('in general', () => {
  test('what is a week old is not made up', () => {
    const yearly = { ...task, ticks: new Ticks({ cron: '0 8 21 11 *' }) };
    expect(decide(at('08:00:00') + 8 * 86_400_000, yearly, known).do).toBe('wait');
    expect(decide(at('08:00:00') + 6 * 86_400_000, yearly, known).do).toBe('look');
  });

  test('jitter is the same for all, and never more than half of the way to the next tick', () => {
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

  test('turns go around, and all agents draw alike', () => {
    const firsts = Array.from({ length: 300 }, (_, index) => turnsOf('k', index, nodes)[0]);
    for (const node of nodes) expect(firsts.filter((each) => each === node).length).toBeGreaterThan(60);
    expect(turnsOf('k', 1, nodes)).toEqual(turnsOf('k', 1, nodes.toReversed()));
  });

  test.each([
    [60_000, 6_000],
    [7_200_000, 120_000],
    [Infinity, 120_000],
    [1_000, 2_000],
  ])('of %d ms, the next takes over after %d', (periodMs, expectedMs) => {
    expect(takeoverAfterMs(periodMs)).toBe(expectedMs);
  });
});
