import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { describe, expect, test } from '@jest/globals';
import type { Command } from 'commander';
import { exitCode } from '../../../core/base/errors/failure.ts';
import { Flag } from '../../../plugin/command-line/add-flag.ts';
import { connectionFlags } from '../../../plugin/command-line/flags.ts';
import { connectionHeading } from '../../../plugin/command-line/help.ts';
import { splitFiles, splitHostKeys, splitUrlsOrFiles } from '../../../plugin/command-line/lists.ts';
import { reorderArguments } from '../../../plugin/command-line/argument-order.ts';
import { kubectlEtcd } from '../../../plugin/commands/program.ts';
import { Terminal } from '../../../plugin/report/terminal.ts';

function newProgram(argv?: readonly string[]): Command {
  const streams = { stdin: new PassThrough(), stdout: new PassThrough(), stderr: new PassThrough() };
  const terminal = new Terminal({ ...streams, env: {} });
  const { signal } = new AbortController();
  return kubectlEtcd({ terminal, environment: {}, signal, run: () => Promise.resolve() }, argv);
}

/** Parses a command line as main.ts does, without running the command. */
async function parse(line: string | readonly string[]): Promise<{ summary: string; flags: Record<string, unknown> }> {
  const argv = typeof line === 'string' ? line.split(' ') : line;
  const program = newProgram(argv);
  let reached = program;
  program.hook('preAction', (_program, command) => void (reached = command));
  await program.parseAsync(reorderArguments(program, argv), { from: 'user' });
  return { summary: reached.summary(), flags: reached.opts() };
}

function leavesOf(command: Command, path: readonly string[] = []): { path: string; command: Command }[] {
  if (command.commands.length === 0) return [{ path: path.join(' '), command }];
  return command.commands.flatMap((command) => leavesOf(command, [...path, command.name()]));
}

const leaves = leavesOf(newProgram());
const flagsOf = (command: Command) => command.options.filter((option) => option instanceof Flag);
const usageError = (text: string) => ({ exit: exitCode.usage, what: expect.stringContaining(text) as unknown });

describe.each(leaves)('$path', ({ path, command }) => {
  const operands = command.registeredArguments.flatMap((argument) =>
    argument.required ? (argument.argChoices?.[0] ?? 'x') : [],
  );
  const parseWith = async (...words: string[]) => (await parse([...path.split(' '), ...operands, ...words])).flags;

  test('never silently drops the value of a repeated flag', async () => {
    expect(flagsOf(command)).toHaveLength(command.options.length);
    for (const flag of flagsOf(command).filter(({ required, flags }) => required && !(flags in connectionFlags))) {
      const [name, field] = [`--${flag.name()}`, flag.attributeName()];
      const [a = '', b = '', c = ''] = flag.argChoices ?? ['one AAAA1', 'two AAAA2', 'three AAAA3'];
      if (flag.isList) {
        expect(await parseWith(name, `${a},${b}`, name, c, name, a)).toHaveProperty(field, [a, b, c]);
        await expect(parseWith(name, '')).rejects.toMatchObject(usageError(name));
      } else {
        expect(await parseWith(name, a, `${name}=${a}`)).toHaveProperty(field, a);
        await expect(parseWith(name, a, name, b)).rejects.toMatchObject(usageError(name));
      }
    }
  });

  test('accepts true and false for every boolean flag', async () => {
    const switches = flagsOf(command).filter(({ required }) => !required);
    const without = await parseWith();
    for (const flag of switches.filter(({ helpGroupHeading }) => helpGroupHeading !== connectionHeading)) {
      const [name, field] = [`--${flag.name()}`, flag.attributeName()];
      const hasNegation = switches.some(({ long }) => long === `--no-${flag.name()}`);
      expect(await parseWith(`${name}=true`)).toHaveProperty(field, !flag.negate);
      expect(await parseWith(`${name}=false`)).toEqual(hasNegation ? { ...without, [field]: false } : without);
    }
  });
});

test('a flag that takes a list in one command takes a list in every command', () => {
  const all = leaves.flatMap(({ path, command }) => flagsOf(command).map((flag) => ({ path, flag })));
  const lists = new Set(all.filter(({ flag }) => flag.isList).map(({ flag }) => flag.long));
  const single = all.filter(({ flag }) => lists.has(flag.long) && !flag.isList);
  // The exceptions are commands that set up exactly one machine.
  expect(single.map(({ path, flag }) => `${path} ${flag.long}`)).toEqual(['member add --ssh', 'member replace --ssh']);
  expect([...lists]).toEqual(expect.arrayContaining(['--dead', '--nodes', '--ssh', '--identity', '--encrypt-to']));
});

test.each<[line: string, flags: Record<string, unknown>]>([
  ['status --context a --context b', { context: 'b' }],
  ['status --as-group cn=a,ou=b --as-group c', { asGroup: ['cn=a,ou=b', 'c'] }],
  ['defrag --cluster prod', { cluster: 'prod' }],
  ['defrag --cluster prod --certificate-authority a', { cluster: 'prod' }],
  ['restore x --dead a,\tb', { dead: ['a', 'b'] }],
  ['schedule set x --no-notify --notify https://a', { notify: ['https://a'] }],
  ['get x --rev 4 --revision 4', { revision: '4' }],
  ['defrag --cluster=t', { cluster: 't' }],
  ['get x --password --prefix=true', { password: '--prefix=true' }],
  [
    'get x --insecure-transport=F --insecure-skip-tls-verify=1',
    { insecureTransport: false, insecureSkipTlsVerify: true },
  ],
])('accepts the repeated or list-valued flag in `%s`', async (line, flags) => {
  expect((await parse(line)).flags).toMatchObject(flags);
});

test.each([
  ['restore x --nodes a,,b', '--nodes has an empty item'],
  ['-o json status -o yaml', '--output takes one value'],
  ['del x --yes=no', '--yes takes true or false'],
  ['del x --yes=', '--yes takes true or false'],
  ['del x -y --yes=false', '--yes and --yes=false contradict'],
  ['snapshot save --overwrite=0 --overwrite', '--overwrite and --overwrite=false contradict'],
  ['get x --rev 4 --revision 5', '--revision takes one value'],
  ['schedule set x --suspend --no-suspend', '--suspend and --no-suspend contradict'],
  ['schedule set x --no-increments --increments 5m', '--increments and --no-increments contradict'],
  ['schedule set x --notify https://a --no-notify', '--notify and --no-notify contradict'],
])('rejects `%s` with the usage error "%s"', async (line, what) => {
  await expect(parse(line)).rejects.toMatchObject(usageError(what));
});

describe('a comma inside an item', () => {
  test('stays in the name of an existing file', () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'lists-'));
    const [odd, plain] = [join(directory.path, 'a,b'), join(directory.path, 'hook')];
    for (const file of [odd, plain]) writeFileSync(file, '');
    expect(splitFiles(odd)).toEqual([odd]);
    expect(splitUrlsOrFiles(odd)).toEqual([odd]);
    expect(splitUrlsOrFiles(`https://a/?to=1,2,${plain}`)).toEqual(['https://a/?to=1,2', plain]);
  });

  test.each([
    [splitUrlsOrFiles, ['https://a/?to=1,2', 'exec://b']],
    [splitHostKeys, ['host,10.0.0.1 ssh-ed25519 AAAAC3+/=', 'host,10.0.0.1 ssh-rsa AAAAB3']],
    [splitHostKeys, ['ssh-ed25519 AAAAC3 root@host', 'ssh-rsa AAAAB3']],
  ])('%p keeps the comma in %j', (split, items) => {
    expect(split(items.join(','))).toEqual(items);
  });
});

test.each([
  ['snapshot objects x', 'snapshot ls x'],
  ['snapshot delete x', 'snapshot rm x'],
  ['kept delete x', 'kept remove x'],
  ['store remove x', 'store delete x'],
  ['member remove x', 'member rm x'],
  ['schedule list', 'schedule ls'],
  ['ls', 'list'],
  ['del x', 'rm x'],
  ['install --yes', 'install -y'],
  ['defrag --yes', '-y defrag'],
  ['get x -o json -n shop', '-n=shop get x -o=json'],
  ['get x --revision 4', 'get x --rev=4'],
  ['compact 4', 'compaction 4'],
  ['status --watch', '-w status'],
  ['member list --write-out json', '-w json member list'],
  ['member list --write-out table', 'member list -w=table'],
  ['snapshot status x --write-out simple', 'snapshot status -wsimple x'],
  ['endpoint status --all-members --write-out table', 'endpoint status --cluster -w table'],
  ['endpoint health --all-members', 'endpoint --cluster health'],
  ['endpoint health', 'endpoint health --cluster=false'],
  ['defrag --all-members', 'defrag --cluster'],
  ['defrag --endpoints a --all-members', 'defrag --endpoints a --cluster=1'],
  ['defrag cp1 cp2 --endpoints a --all-members', '--endpoints=a defrag --cluster cp1 cp2'],
  ['defrag cp1 --cacert a --all-members', 'defrag --cluster cp1 --cacert a'],
  ['del x --prefix', '--prefix=True -y=false del x'],
  ['put -- x y', 'put -- x --yes=true'],
])('"%s" can be written as "%s"', async (shown, other) => {
  expect(await parse(other)).toEqual(await parse(shown));
});

test("does not repeat an unknown flag's value", async () => {
  const failure = { what: "unknown option '--username'", next: 'use --user' };
  await expect(parse('status --username=root:secret')).rejects.toMatchObject(failure);
});

test.each([
  ['backup', 'kubectl etcd snapshot save'],
  ['backup create nightly', 'kubectl etcd snapshot save'],
  ['restore a.db --data-dir /x', 'kubectl etcd snapshot restore SNAPSHOT --data-dir DIR'],
  ['endpoint hashkv --cluster', 'kubectl etcd check'],
  ['--context a cluster-health', 'kubectl etcd endpoint health --cluster'],
  ['--context a --ca-file ca.crt cluster-health', '--cacert'],
  ['member list --cert-file=a.crt', '--cert'],
  ['--force-new-cluster', 'kubectl etcd recover'],
  ['lease grant 60', 'use etcdctl'],
  ['get foo -w json', 'use -o'],
  ['-w json alarm list', 'use -o'],
  ['status -w table', 'use -o'],
  ['constructor', 'kubectl etcd --help'],
])('suggests the right command for "%s"', async (line, next) => {
  await expect(parse(line)).rejects.toMatchObject({ exit: exitCode.usage, next: expect.stringContaining(next) });
});
