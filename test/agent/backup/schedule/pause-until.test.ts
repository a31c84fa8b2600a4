import { afterEach, expect, jest, test } from '@jest/globals';
import { pauseUntil } from '../../../../agent/backup/schedule/pause-until.ts';

const hourMs = 3_600_000;
afterEach(() => {
  jest.restoreAllMocks();
});

test('waiting for a wall-clock time ends when the clock jumps to that time or the signal aborts', async () => {
  const startMs = Date.now();
  const clock = jest.spyOn(Date, 'now').mockReturnValue(startMs);
  const ended: string[] = [];
  const { signal } = new AbortController();
  const pause = pauseUntil(startMs + hourMs, signal, 1).then(() => ended.push('pause'));
  await pauseUntil(startMs, signal);
  expect(ended).toEqual([]);
  clock.mockReturnValue(startMs + hourMs);
  await pause;
  expect(ended).toEqual(['pause']);
  await expect(pauseUntil(startMs + 2 * hourMs, AbortSignal.abort(), 1)).rejects.toThrow(/aborted/);
});

test('waiting ends when the clock is set back', async () => {
  const startMs = Date.now();
  const clock = jest.spyOn(Date, 'now').mockReturnValue(startMs);
  const pause = pauseUntil(startMs + hourMs, AbortSignal.timeout(10_000), 1);
  clock.mockReturnValue(startMs - hourMs);
  await expect(pause).resolves.toBeUndefined();
});
