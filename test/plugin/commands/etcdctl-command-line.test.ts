import { expect, test } from '@jest/globals';
import { parseCommandLine, withVariables, withWatchRange } from '../../../plugin/commands/etcdctl/command-line.ts';

const commands = {
  get: { operands: 'KEY [END]', flags: 'prefix rev=' },
  compaction: { operands: 'REVISION' },
  'member list': { operands: '' },
  'member add': { operands: 'NAME', flags: 'learner' },
  watch: { operands: 'KEY' },
};
const parse = (line: string) => parseCommandLine(line.split(' '), commands, ['completion', 'lease']);

test.each<[line: string, name: string, operands: string[], flags: Record<string, string>]>([
  ['get a --prefix', 'get', ['a'], { prefix: 'true' }],
  ['--rev 3 get --prefix=false a', 'get', ['a'], { rev: '3', prefix: 'false' }],
  ['get -- -a --prefix', 'get', ['-a', '--prefix'], {}],
  ['compact 5', 'compaction', ['5'], {}],
  ['mem -wjson l', 'member list', [], { 'write-out': 'json' }],
  ['-w=table member -w fields', 'member', [], { 'write-out': 'fields' }],
  ['--endpoints a --endpoints=b,c get get', 'get', ['get'], { endpoints: 'a,b,c' }],
  ['--password --prefix get a', 'get', ['a'], { password: '--prefix' }],
])('reads "%s"', (line, name, operands, flags) => {
  expect(parse(line)).toEqual({ name, operands, flags: new Map(Object.entries(flags)) });
});

test.each([
  ['lease grant 5 --odd', 'the command "lease" is not supported'],
  ['comp 5', 'the command "comp" is not supported'],
  ['member odd', 'the command "member odd" is not supported'],
  ['constructor', 'the command "constructor" is not supported'],
  ['get a --learner', 'the flag --learner is not supported'],
  ['--pasword secret get a', 'the flag --pasword is not supported'],
  ['watch a -i', 'the flag -i is not supported'],
  ['get a --rev', 'flag needs an argument: --rev'],
  ['get a --prefix=yes', '--prefix takes true or false'],
])('refuses "%s"', (line, message) => {
  expect(() => parse(line)).toThrow(message);
});

test('treats the words after `watch KEY --` as a command', () => {
  expect(parse('watch a -- echo -n')).toMatchObject({ operands: ['a'], handler: ['echo', '-n'] });
});

test('takes the range of a watch from its variables', () => {
  const environment = { ETCDCTL_WATCH_KEY: 'a', ETCDCTL_WATCH_RANGE_END: 'b' };
  expect(withWatchRange(parse('watch -- echo'), environment)).toMatchObject({
    operands: ['a', 'b'],
    handler: ['echo'],
  });
  expect(withWatchRange(parse('get c'), environment).operands).toEqual(['c']);
  expect(withVariables(new Map(), environment).unknownVariables).toEqual([]);
});

test.each([
  [{ ETCDCTL_WATCH_KEY: 'a' }, 'both as an argument and in ETCDCTL_WATCH_KEY'],
  [{ ETCDCTL_WATCH_RANGE_END: 'b' }, 'ETCDCTL_WATCH_KEY is empty'],
])('refuses `watch KEY` with %j', (environment, message) => {
  expect(() => withWatchRange(parse('watch c'), environment)).toThrow(message);
});

test('reads the variables of global flags, and reports other variables', () => {
  const environment = {
    ETCDCTL_API: '3',
    ETCDCTL_WRITE_OUT: 'json',
    ETCDCTL_HEX: '1',
    ETCDCTL_KEY: '',
    ETCDCTL_REV: '2',
  };
  expect(withVariables(new Map(), environment)).toEqual({
    flags: new Map(Object.entries({ 'write-out': 'json', hex: 'true' })),
    unknownVariables: ['ETCDCTL_REV'],
  });
});

test.each([
  [{ ETCDCTL_ENDPOINTS: 'a' }, 'conflicting environment variable ETCDCTL_ENDPOINTS'],
  [{ ETCDCTL_DISCOVERY_SRV: 'example.com' }, 'ETCDCTL_DISCOVERY_SRV is not supported'],
])('refuses %j together with --endpoints', (environment, message) => {
  expect(() => withVariables(new Map([['endpoints', 'a']]), environment)).toThrow(message);
});
