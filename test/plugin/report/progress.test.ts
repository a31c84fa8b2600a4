import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import { Progress, SmoothedRate } from '../../../plugin/report/progress.ts';
import { openScreen, visibleLines } from './screen.ts';

const mib = 1024 ** 2;

beforeEach(() => {
  jest.useFakeTimers({ now: new Date('2026-11-21T10:15:00Z'), doNotFake: ['nextTick'] });
});
afterEach(() => {
  jest.useRealTimers();
});

/** Simulates a transfer that reports ten times a second. */
function transfer(progress: Progress, { fromMs = 0, toMs, bytesPerSecond, totalBytes }: Transfer): void {
  for (let atMs = fromMs + 100; atMs <= toMs; atMs += 100) {
    progress.bytes((atMs / 1_000) * bytesPerSecond, totalBytes);
    jest.advanceTimersByTime(100);
  }
}
interface Transfer {
  readonly fromMs?: number;
  readonly toMs: number;
  readonly bytesPerSecond: number;
  readonly totalBytes?: number;
}

test('shows nothing for quick work', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  using progress = new Progress(terminal, 'asking 3 nodes');
  jest.advanceTimersByTime(400);
  progress.end();
  jest.advanceTimersByTime(5_000);
  expect(written.stderr).toBe('');
});

test('shows a spinner after half a second, and erases it at the end', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  const progress = new Progress(terminal, 'asking 3 nodes');
  jest.advanceTimersByTime(600);
  expect(visibleLines(written.stderr)).toEqual([expect.stringMatching(/^. asking 3 nodes$/)]);
  progress.wait('waiting for cp2');
  jest.advanceTimersByTime(100);
  expect(visibleLines(written.stderr)).toEqual([expect.stringMatching(/^. waiting for cp2$/)]);
  progress.end();
  expect(visibleLines(written.stderr)).toEqual([]);
});

test('shows percentage, bytes, rate and time left for a transfer', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'], columns: 100 });
  using progress = new Progress(terminal, 'saving from cp2 (follower)');
  transfer(progress, { toMs: 4_000, bytesPerSecond: 100 * mib, totalBytes: 1_000 * mib });
  expect(visibleLines(written.stderr, 100)).toEqual([
    'saving from cp2 (follower)',
    ' ██████████████░░░░░░░░░░░░░░░░░░░░░░  40 %   400 MiB of 1000 MiB   100 MiB/s   6 s left',
  ]);
});

test('caps the bar at 100 percent when the estimate was too low', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'], columns: 100 });
  using progress = new Progress(terminal, 'saving');
  transfer(progress, { toMs: 4_000, bytesPerSecond: 100 * mib, totalBytes: 300 * mib });
  expect(visibleLines(written.stderr, 100)[1]).toBe(` ${'█'.repeat(36)}  100 %   400 MiB   100 MiB/s`);
});

test('shows only bytes and rate without a total', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  using progress = new Progress(terminal, 'saving');
  transfer(progress, { toMs: 2_000, bytesPerSecond: 100 * mib });
  expect(visibleLines(written.stderr)[1]).toBe(' 200 MiB   100 MiB/s');
});

test('draws at most ten times a second, however often bytes are reported', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  using progress = new Progress(terminal, 'saving');
  for (let at = 0; at < 3_000; at++) {
    progress.bytes(at, 3_000);
    jest.advanceTimersByTime(1);
  }
  const drawn = written.stderr.match(/saving/g)?.length ?? 0;
  expect(drawn).toBeGreaterThan(20);
  expect(drawn).toBeLessThanOrEqual(26);
});

test('removes the display when the work throws', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  expect(() => {
    using progress = new Progress(terminal, 'saving');
    jest.advanceTimersByTime(1_000);
    progress.bytes(1, 2);
    throw new Error('Ctrl-C');
  }).toThrow('Ctrl-C');
  expect(visibleLines(written.stderr)).toEqual([]);
  expect(jest.getTimerCount()).toBe(0);
});

test('without a terminal, prints a timestamped line per state, and one every ten seconds during a transfer', () => {
  const { terminal, written } = openScreen();
  using progress = new Progress(terminal, 'asking 3 nodes');
  jest.advanceTimersByTime(1_000);
  progress.state('saving from cp2 (follower)');
  transfer(progress, { toMs: 25_000, bytesPerSecond: 10 * mib, totalBytes: 300 * mib });
  progress.state('verifying');
  progress.end();
  expect(written.stderr).toBe(
    [
      '2026-11-21T10:15:01Z saving from cp2 (follower)',
      '2026-11-21T10:15:11Z saving from cp2 (follower): 33 %, 100 MiB of 300 MiB, 10.0 MiB/s, 20 s left (11.0 s)',
      '2026-11-21T10:15:21Z saving from cp2 (follower): 66 %, 200 MiB of 300 MiB, 10.0 MiB/s, 10 s left (21.0 s)',
      '2026-11-21T10:15:26Z verifying',
      '',
    ].join('\n'),
  );
});

test('without a terminal, prints a wait after two seconds, and then every ten', () => {
  const { terminal, written } = openScreen();
  using progress = new Progress(terminal, 'asking 3 nodes');
  jest.advanceTimersByTime(1_900);
  expect(written.stderr).toBe('');
  jest.advanceTimersByTime(20_000);
  expect(written.stderr).toBe('2026-11-21T10:15:02Z asking 3 nodes\n2026-11-21T10:15:12Z asking 3 nodes (12.0 s)\n');
  progress.end();
});

test('without a terminal, prints a wait whose error changes all the time', () => {
  const { terminal, written } = openScreen();
  using progress = new Progress(terminal, 'waiting');
  for (let attempt = 1; attempt <= 11; attempt += 1) {
    progress.wait(`waiting: error ${attempt}`);
    jest.advanceTimersByTime(1_000);
  }
  expect(written.stderr).toBe('2026-11-21T10:15:10Z waiting: error 10 (10.0 s)\n');
});

test("the rate reflects a stall within seconds, and doesn't depend on the update frequency", () => {
  const [often, seldom] = [new SmoothedRate(0), new SmoothedRate(0)];
  often.add(1, 1_000_000);
  expect(often.bytesPerSecond).toBeUndefined();
  for (let ms = 100; ms <= 4_000; ms += 100) often.add(ms, ms * 1_000);
  for (let ms = 1_000; ms <= 4_000; ms += 1_000) seldom.add(ms, ms * 1_000);
  expect(often.bytesPerSecond).toBeCloseTo(1_000_000);
  expect(seldom.bytesPerSecond).toBeCloseTo(1_000_000);
  for (let ms = 4_100; ms <= 14_000; ms += 100) often.add(ms, 4_000_000);
  expect(often.bytesPerSecond).toBeLessThan(50_000);
});

test('prints a wait only once, however often it recurs', () => {
  const { terminal, written } = openScreen({ terminals: [] });
  for (let round = 0; round < 3; round += 1) {
    using progress = new Progress(terminal, 'connecting');
    progress.wait('waiting for the kubelets');
    jest.advanceTimersByTime(3_000);
  }
  expect(written.stderr).toBe('2026-11-21T10:15:02Z waiting for the kubelets\n');
});
