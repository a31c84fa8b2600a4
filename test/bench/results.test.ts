import { expect, test } from '@jest/globals';
import { comparisonTable } from './figures.ts';
import { readSections, renderResults, renderTable } from './results.ts';

const section = (title: string, measured = 'commit a') => ({
  measured,
  text: renderTable({ title, columns: ['work', 'time'], rows: [['status', '1 s']], notes: ['fast'] }),
});
const sections = new Map([
  ['idle', section('Memory')],
  ['read', section('Reading')],
]);

test('round-trips the sections of a results page', () => {
  expect(readSections(renderResults(sections))).toEqual(sections);
  expect(readSections('')).toEqual(new Map());
});

test('replaces one section and leaves the others unchanged', () => {
  const page = renderResults(sections);
  expect(renderResults(readSections(page).set('read', section('Again')))).toBe(page.replace('## Reading', '## Again'));
});

test('names the parts of each run if they were not all measured together', () => {
  expect(renderResults(sections)).toContain('\nMeasured on commit a.\n');
  const mixed = new Map(sections).set('read', section('Reading', 'commit b'));
  expect(renderResults(mixed)).toContain('\n- idle: commit a.\n- read: commit b.\n');
});

test.each([
  ['a met aim', [8, 7, 12], [20, 10, 14], 0.8, ['8.0 s (7.0 to 12.0)', '14.0 s (10.0 to 20.0)', '0.57', '0.8, met']],
  ['a lost comparison in bold', [30], [20], 1.2, ['30 s', '20 s', '**1.50**', '1.2, missed']],
  ['no ratio without a peer', [0.5, 0.7], [], 1, ['0.60 s (0.50 to 0.70)', '', '', '']],
])('a comparison shows %s', (_, ours, theirs, aim, cells) => {
  expect(comparisonTable('', [{ work: 'w', ours, theirs, aim }], []).rows).toEqual([['w', ...cells]]);
});
