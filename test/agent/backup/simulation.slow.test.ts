import { describe, expect, test } from '@jest/globals';
import { CronSchedule } from '../../../core/backups/cron.ts';
import type { RetentionRules } from '../../../core/backups/retention/rules.ts';
import { everything } from '../../support/local/tier.ts';
import { simulate } from './simulated-cluster.ts';

const days = everything ? 200 : 100;
const minuteMs = 60_000;
const nodes = ['cp1', 'cp2', 'cp3'];

/** Simulates agents that die, mostly mid-backup, along with network partitions and store outages. */
describe(`in a ${days}-day simulation with faults, no backup is missed or left duplicated, and the store is never emptied,`, () => {
  test.each<[string, RetentionRules, string, readonly string[]]>([
    ['a rule that keeps the last 3 backups', { last: 3 }, '0 */4 * * *', nodes],
    ['a rule that keeps only the last backup', { last: 1 }, '0 */6 * * *', nodes],
    ['a rule that keeps 24 hourly backups', { hourly: 24 }, '30 */3 * * *', nodes],
    ['a rule that keeps 7 daily backups', { daily: 7 }, '0 */6 * * *', nodes],
    ['a rule that keeps 4 weekly backups', { weekly: 4 }, '15 3 * * *', nodes],
    ['a rule that keeps 12 monthly backups', { monthly: 12 }, '15 3 * * *', nodes],
    ['a rule that keeps the last 15 days', { withinSeconds: 15 * 86_400 }, '0 */4 * * *', nodes],
    ['a rule that keeps only backups from the last minute', { withinSeconds: 60 }, '0 */4 * * *', nodes],
    ['a size limit of 1000 bytes', { totalBytes: 1000 }, '0 */4 * * *', nodes],
    ['a size limit smaller than one backup', { totalBytes: 1 }, '0 */4 * * *', nodes],
    ['several rules combined', { last: 3, hourly: 5, daily: 7, weekly: 4, monthly: 12 }, '0 */4 * * *', nodes],
    ['one node', { last: 3 }, '0 */4 * * *', ['cp1']],
    ['five nodes', { last: 3, daily: 7 }, '0 */4 * * *', [...nodes, 'cp4', 'cp5']],
  ])('with %s', (_, rules, cron, those) => {
    const found = simulate({
      seed: 20_261_121,
      days,
      nodes: those,
      rules,
      task: {
        key: 'u-1 s',
        ticks: new CronSchedule({ cron, timeZone: 'Europe/Berlin' }),
        sinceMs: Date.parse('2026-01-01T00:00:00Z'),
        jitterMs: 5 * minuteMs,
        limitMs: 60 * minuteMs,
        runsOnEachNode: false,
      },
      graceMs: 59 * minuteMs,
    });
    expect(found.missed).toEqual([]);
    expect(found.leftTwice).toEqual([]);
    expect(found.emptied).toEqual([]);
    // Check that the simulation really injected faults.
    expect(found.ticks).toBeGreaterThanOrEqual(days - 1);
    expect(found.deaths).toBeGreaterThan(days / 5);
    expect(found.failed).toBeGreaterThan(days / 100);
    if (those.length > 1) {
      expect(found.twice).toBeGreaterThan(0);
      expect(found.takenOver).toBeGreaterThan(days / 25);
    }
  });
});
