import { expect, test } from '@jest/globals';
import { comparisonTable } from './figures.ts';
import { endOfBenchmark, renderResults, renderTable, sectionsToKeep } from './results.ts';

const section = (title: string) =>
  renderTable({ title, columns: ['work', 'time'], rows: [['status', '1 s']], notes: ['fast'] });
const sections = new Map([
  ['idle', section('Memory')],
  ['read', section('Reading')],
]);
const origin = { commit: '0123abcd', machine: '2 cores (Xeon @ 2.00GHz, with SHA instructions) and 24 GiB' };
const page = renderResults(origin, sections);

test('keeps the sections that were measured on the same code and machine', () => {
  expect(sectionsToKeep(page, origin.machine, (commit) => commit === origin.commit)).toEqual(sections);
});

test('keeps the figures at the end of the page, and takes them for no section', () => {
  const rest = `${endOfBenchmark}\n## Counts\n`;
  const rewritten = renderResults(origin, sections, `an older page\n${rest}`);
  expect(rewritten).toBe(`${page}\n${rest}`);
  expect(sectionsToKeep(rewritten, origin.machine, () => true)).toEqual(sections);
});

test.each([
  ['other code', page, origin.machine, false],
  ['another machine', page, '4 cores (EPYC) and 24 GiB', true],
  ['no named commit', page.replace('Measured on', ''), origin.machine, true],
])('drops the sections of a page with %s', (_, text, machine, hasSameCode) => {
  expect(sectionsToKeep(text, machine, () => hasSameCode)).toEqual(new Map());
});

test.each([
  ['every spread', [8, 7, 12], [20, 10, 14], ['8.0 s (7.0 to 12.0)', '14.0 s (10.0 to 20.0)', '0.57 (0.35 to 1.20)']],
  ['a loss in bold', [30], [20], ['30 s', '20 s', '**1.50**']],
  ['no ratio without another way', [0.5, 0.7], [], ['0.60 s (0.50 to 0.70)', '', '']],
])('a comparison shows %s', (_, ours, theirs, cells) => {
  expect(comparisonTable('', [{ work: 'w', ours, theirs }], []).rows).toEqual([['w', ...cells]]);
});
