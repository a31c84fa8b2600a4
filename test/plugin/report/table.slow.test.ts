import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { renderTable, type Column } from '../../../plugin/report/table.ts';
import { cutToWidth, stripControlCharacters, toSingleLine, ansiColors, widthOf } from '../../../plugin/report/text.ts';

type Row = readonly [string, string, string];
const columns: readonly Column<Row>[] = [
  { header: 'node', cell: ([node]) => node },
  {
    header: 'status',
    cell: ([, status]) => (status === 'bad' ? { text: status, style: 'red' } : status),
    canShrink: true,
  },
  { header: 'size', cell: ([, , size]) => size },
];

test('prints capital headers, three-space gaps, no trailing spaces, and a dash for empty cells', () => {
  expect(
    renderTable(columns, [
      ['cp1', 'healthy', '1.1 GiB'],
      ['cp10', '', ''],
    ]),
  ).toEqual(['NODE   STATUS    SIZE', 'cp1    healthy   1.1 GiB', 'cp10   -         -']);
});

test('aligns wide, combining and joined characters by their terminal width', () => {
  expect(
    renderTable(columns, [
      ['节点一', 'e\u0301t\u00e9', 'x'],
      ['cp1', '👩‍🚀', 'y'],
    ]),
  ).toEqual(['NODE     STATUS   SIZE', '节点一   e\u0301té      x', 'cp1      👩‍🚀       y']);
});

test('keeps columns aligned when a cell is colored', () => {
  const row: Row = ['cp1', 'bad', 'x'];
  const [, line = ''] = renderTable(columns, [row], { paint: ansiColors });
  expect(stripControlCharacters(line)).toBe('cp1    \u001b[31mbad\u001b[39m      x');
});

test.each([
  [80, 'cp1    a very long story of what went wrong   1.1 GiB'],
  [40, 'cp1    a very long story of w…   1.1 GiB'],
  [33, 'cp1    a very long sto…   1.1 GiB'],
  [28, 'cp1    a very long sto…   1…'],
  [5, 'cp1'],
])('fits a table into %d columns', (widthColumns, text) => {
  expect(renderTable(columns, [['cp1', 'a very long story of what went wrong', '1.1 GiB']], { widthColumns })[1]).toBe(
    text,
  );
});

test('drops optional columns from the right as needed, then shortens the widest', () => {
  const most = (widthColumns: number) =>
    renderTable(
      [
        { header: 'name', cell: () => 'a-name-of-twenty-four-xx' },
        { header: 'size', cell: () => '1 GiB', canDrop: true },
        { header: 'by', cell: () => 'somebody', canDrop: true },
        { header: 'state', cell: () => 'broken' },
      ],
      [undefined],
      { widthColumns },
    )[1];
  expect(most(52)).toBe('a-name-of-twenty-four-xx   1 GiB   somebody   broken');
  expect(most(51)).toBe('a-name-of-twenty-four-xx   1 GiB   broken');
  expect(most(40)).toBe('a-name-of-twenty-four-xx   broken');
  expect(most(30)).toBe('a-name-of-twenty-fou…   broken');
});

test('renders 300,000 rows', () => {
  const rows = Array.from({ length: 300_000 }, (_, at) => at);
  const lines = renderTable([{ header: 'n', cell: (at: number) => String(at) }], rows, { widthColumns: 80 });
  expect(lines.at(-1)).toBe('299999');
});

test("never exceeds the terminal's width, and never truncates for a pipe", () => {
  const cell = fc.string({ unit: 'grapheme', maxLength: 30 });
  fc.assert(
    fc.property(fc.array(fc.tuple(cell, cell, cell)), fc.integer({ min: 1, max: 60 }), (rows, widthColumns) => {
      for (const line of renderTable(columns, rows, { widthColumns })) {
        expect(widthOf(line)).toBeLessThanOrEqual(widthColumns);
      }
      const whole = renderTable(columns, rows);
      for (const [at, row] of rows.entries()) {
        for (const text of row) expect(whole[at + 1]).toContain(toSingleLine(text).trim());
      }
    }),
  );
});

test.each([
  ['abcdef', 6, 'abcdef'],
  ['abcdef', 5, 'abcd…'],
  ['节点一', 5, '节点…'],
  ['节点一', 4, '节…'],
  ['abc', 1, '…'],
  ['abc', 0, ''],
])('truncates %s to %d columns as %s', (text, width, cut) => expect(cutToWidth(text, width)).toBe(cut));

test.each([
  ['two\nlines', 'two lines'],
  ['\u001b[31mred\u001b[0m', 'red'],
  ['\u001b]0;title\u0007text', 'text'],
  ['bell\u0007', 'bell'],
  ['  trimmed\t', 'trimmed'],
])('reduces %j to the single line %j', (text, clean) => expect(toSingleLine(text)).toBe(clean));
