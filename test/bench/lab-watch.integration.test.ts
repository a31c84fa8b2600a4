import { expect, test } from '@jest/globals';
import { readyAgain } from './lab-watch.ts';

const ready = (askedAtMs: number, answeredAtMs: number) => ({ node: 'cp1', askedAtMs, answeredAtMs });

test.each([
  ['ignores a probe sent before all API servers had stopped', [ready(1900, 2100)], []],
  ['uses the first probe sent after the stop', [ready(2000, 2200), ready(2400, 2500)], [['cp1', 2200]]],
  ['uses the earliest response when probes overlap', [ready(3000, 3900), ready(3200, 3300)], [['cp1', 3300]]],
])('measuring API server downtime %s', (_, seen, expected) => {
  expect([...readyAgain(seen, 2000)]).toEqual(expected);
});
