import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { parse } from 'yaml';
import { formatNames, formatValue, parseOutputFormat, printResult } from '../../../plugin/report/output.ts';
import { openScreen } from './screen.ts';

const value = {
  name: 'cp1',
  id: '5e10',
  on: 'yes',
  time: '1:20',
  hex: '0x1f',
  none: null,
  left: undefined,
  list: [1, { a: true }],
};

test('indents JSON by two spaces, keeps the field order, and ends with a newline', () => {
  expect(formatValue({ b: 1, a: [], left: undefined }, 'json')).toBe('{\n  "b": 1,\n  "a": []\n}\n');
});

test('quotes strings that a YAML 1.1 parser would misread', () => {
  expect(formatValue(value, 'yaml')).toBe(
    [
      'name: cp1',
      'id: "5e10"',
      'on: "yes"',
      'time: "1:20"',
      'hex: "0x1f"',
      'none: null',
      'list:',
      '  - 1',
      '  - a: true',
      '',
    ]
      .join('\n')
      .replace('on:', '"on":'),
  );
});

test('writes YAML that YAML 1.1 and YAML 1.2 parsers both read back unchanged', () => {
  fc.assert(
    fc.property(fc.array(fc.record({ id: fc.stringMatching(/^[0-9a-f]{1,16}$/), text: fc.string() })), (members) => {
      const text = formatValue({ members }, 'yaml');
      for (const version of ['1.1', '1.2'] as const) expect(parse(text, { version })).toEqual({ members });
    }),
  );
});

test.each(['json', 'yaml'] as const)('escapes control characters in %s without losing data', (format) => {
  const text = fc.string({
    unit: fc.constantFrom('a', ' ', '\n', '\u001b', '\u007f', '\u009b', '\u2028', '\u202e', '"', ':'),
  });
  fc.assert(
    fc.property(fc.dictionary(text, text), (named) => {
      const shown = formatValue({ named }, format);
      expect(shown).not.toMatch(/(?!\n)[\p{Cc}\u2028-\u202e]/u);
      expect(parse(shown)).toEqual({ named: { ...named } });
    }),
  );
});

test.each([
  [
    'numbers',
    ['0', '1', '59', '_', '.', 'e', '+', '-', ':', 'x', 'o', 'b', 'f', 'inf', '2026-01-02', 'T', ' ', '3:04:05'],
  ],
  ['syntax', [' ', '\n', '\t', 'a', '#', ':', '-', '?', '"', "'", '\\', '---', '...', '|', '*', '~', 'No', '\u00a0']],
])('YAML keeps keys and values that look like %s', (_name, units) => {
  const text = fc.string({ unit: fc.constantFrom(...units), maxLength: 6 });
  fc.assert(
    fc.property(text, (given) => {
      const object = { [given]: given, list: [given, [{ [given]: [given] }]] };
      const written = formatValue(object, 'yaml');
      for (const version of ['1.1', '1.2'] as const) expect(parse(written, { version })).toEqual(object);
    }),
    { numRuns: 200 },
  );
});

test.each<[unknown, string]>([
  ['10.0.0.1', ' 10.0.0.1'],
  ['--port=80', ' --port=80'],
  ['--', ' --'],
  ['8080:8080', ' 8080:8080'],
  ['0b52139b-735a-47e1-af63-0c4f5052e57e', ' 0b52139b-735a-47e1-af63-0c4f5052e57e'],
  ['100m', ' 100m'],
  ['', ' ""'],
  ['1e3', ' "1e3"'],
  ['=', ' "="'],
  ['2026-01-02', ' "2026-01-02"'],
  ['{"a":1}', ` '{"a":1}'`],
  ['one\n\ntwo', ' |-\n  one\n\n  two'],
  ['one\n', ' |\n  one'],
  [' one\n\n', ' |2+\n   one\n'],
  [2n ** 63n - 1n, ' 9223372036854775807'],
  [new Date(0), ' "1970-01-01T00:00:00.000Z"'],
  [{ left: undefined }, ' {}'],
  [[[], [undefined, 1.5]], '\n  - []\n  - - null\n    - 1.5'],
])('writes %p in YAML as %j', (given, written) => {
  expect(formatValue({ a: given }, 'yaml')).toBe(`a:${written}\n`);
});

test('writes a key that is too long for YAML to have its value on the same line', () => {
  const object = { items: [{ ['k'.repeat(2_000)]: { a: 1 }, ['l'.repeat(2_000)]: 'one\ntwo' }] };
  expect(parse(formatValue(object, 'yaml'))).toEqual(object);
});

test('repeats a shared value instead of using a YAML anchor', () => {
  const twice = { pod: 'x' };
  expect(formatValue({ a: twice, b: twice }, 'yaml')).toBe('a:\n  pod: x\nb:\n  pod: x\n');
});

test('prints names as kubectl does', () =>
  expect(formatNames('member', ['cp1', 'cp2'])).toBe('member/cp1\nmember/cp2\n'));

test.each(['wide', 'json', 'yaml', 'name'])('accepts the output format %s', (format) =>
  expect(parseOutputFormat(format)).toBe(format),
);
test('defaults to a table', () => expect(parseOutputFormat(undefined)).toBe('table'));
test('rejects an unknown format', () => {
  expect(() => parseOutputFormat('xml')).toThrow(
    expect.objectContaining({ exit: 2, next: '-o takes wide, json, yaml, name' }),
  );
});

test("rejects a format that the command doesn't support, and lists the supported ones", () => {
  expect(parseOutputFormat('wide')).toBe('wide');
  expect(parseOutputFormat('json', ['json', 'yaml'])).toBe('json');
  expect(() => parseOutputFormat('wide', ['json', 'yaml'])).toThrow(
    expect.objectContaining({ exit: 2, next: '-o takes json, yaml' }),
  );
});

test.each(['\tindented\nnot indented\n', '\n\ta', '-0o7', '0o7_0', '<<', '\uffff'])(
  'YAML quotes %j, which kubectl would misread',
  (text) => {
    expect(formatValue([text], 'yaml')).toMatch(/^- "[ -~]+"\n$/);
  },
);

test('lists the doubts in a result, even those that arise after it', async () => {
  const { terminal, written } = openScreen();
  printResult(terminal, { saved: 'a.db' }, 'json');
  terminal.doubt('n3 has no quorum');
  await terminal.flush();
  expect(JSON.parse(written.stdout)).toEqual({ saved: 'a.db', doubts: ['n3 has no quorum'] });
});
