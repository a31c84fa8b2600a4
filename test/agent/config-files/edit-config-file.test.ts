import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { setConfigFileOptions } from '../../../agent/config-files/edit-config-file.ts';
import { etcdOptionsFromConfigFile } from '../../../agent/config-files/flags.ts';

type Options = Readonly<Record<string, string | undefined>>;
const set = (text: string, options: Options) =>
  setConfigFileOptions(text, new Map(Object.entries(options)), '/etc/etcd.yml');
const members = 'a=https://10.0.0.1:2380,b=https://10.0.0.2:2380';

describe("editing etcd's configuration file", () => {
  test.each<[string, string, Options, string]>([
    [
      'updates a value in place, keeping its quotes and comment',
      "# ours\nname: 'a'   # the first\ninitial-cluster: 'a=x' # all\nlog-level: info\n",
      { 'initial-cluster': members },
      `# ours\nname: 'a'   # the first\ninitial-cluster: '${members}' # all\nlog-level: info\n`,
    ],
    [
      'appends a new option',
      'name: a\nclient-transport-security:\n  cert-file: /c',
      { 'initial-cluster-state': 'existing' },
      'name: a\nclient-transport-security:\n  cert-file: /c\ninitial-cluster-state: existing\n',
    ],
    [
      'keeps CRLF line endings',
      'name: a\r\n',
      { 'initial-cluster-state': 'new' },
      'name: a\r\ninitial-cluster-state: new\r\n',
    ],
    ['removes an option', 'force-new-cluster: true # once\nname: a\n', { 'force-new-cluster': undefined }, 'name: a\n'],
    ['adds to an empty file', '', { name: 'a' }, 'name: a\n'],
    ['changes nothing if the values already match', 'name: "a"', { name: 'a', 'wal-dir': undefined }, 'name: "a"'],
  ])('%s', (_, text, options, expected) => {
    expect(set(text, options)).toBe(expected);
    expect(set(expected, options)).toBe(expected);
  });

  test.each<[string, string]>([
    ['a flow-style map', '{name: a}\n'],
    ['a second document', 'name: a\n---\nname: b\n'],
  ])('refuses %s', (_, text) => {
    expect(() => set(text, { 'initial-cluster-state': 'existing', 'initial-cluster': members })).toThrow(
      expect.objectContaining({ reason: 'config-file-not-editable', exit: 5 }),
    );
  });

  const name = fc.constantFrom('name', 'initial-cluster', 'initial-cluster-state', 'log-level');
  const value = fc.constantFrom('a', members, 'existing', 'new', '"quoted"', "'x'", '|\n  text', '[a, b]');
  const line = fc.oneof(
    fc.constantFrom('', '# name: old', 'peer-transport-security: {cert-file: /p}'),
    fc.tuple(name, value, fc.constantFrom('', ' # why')).map((parts) => `${parts[0]}: ${parts[1]}${parts[2]}`),
  );
  test.each(['initial-cluster: |\n  text\nname: cp1\n', 'initial-cluster: |\n  text\ninitial-cluster: a\nname: cp1\n'])(
    'removes a block scalar option but keeps the next line: %j',
    (text) => {
      expect(set(text, { 'initial-cluster': undefined })).toBe('name: cp1\n');
    },
  );

  test('either makes exactly the wanted change or refuses, for any layout', () => {
    fc.assert(
      fc.property(
        fc.array(line, { maxLength: 6 }),
        fc.option(fc.constant(members), { nil: undefined }),
        (lines, to) => {
          const text = lines.join('\n');
          let edited: string;
          try {
            edited = set(text, { 'initial-cluster': to });
          } catch (error) {
            expect(error).toMatchObject({ reason: expect.stringMatching(/^(?:config-file-not-|etcd-config-un)/) });
            return;
          }
          const expected = new Map(etcdOptionsFromConfigFile(text, ''));
          if (to === undefined) expected.delete('initial-cluster');
          else expected.set('initial-cluster', to);
          expect(etcdOptionsFromConfigFile(edited, '')).toEqual(expected);
        },
      ),
      { numRuns: 300 },
    );
  });
});

test("editing etcd's configuration file leaves a number unquoted, because etcd rejects a string there", () => {
  const edited = setConfigFileOptions('snapshot-count: 100 # few\n', new Map([['snapshot-count', '500']]), 'etcd.yaml');
  expect(edited).toBe('snapshot-count: 500 # few\n');
});
