import { PassThrough } from 'node:stream';
import { describe, expect, test } from '@jest/globals';
import { CommanderError, type Command } from 'commander';
import { exitCode, Failure } from '../../../core/base/errors/failure.ts';
import { reorderArguments } from '../../../plugin/command-line/argument-order.ts';
import { kubectlEtcd } from '../../../plugin/commands/program.ts';
import { commandsWithEtcdFlag } from '../../../plugin/cluster/other-etcd.ts';
import { withoutNodePattern } from '../../../plugin/report/running-command.ts';
import { Terminal } from '../../../plugin/report/terminal.ts';
import { everything } from '../../support/local/tier.ts';

const known = new Map<string, ReturnType<typeof saidBy>>();

/** Captures the output of a command line that runs no action. Each line runs once, because a full build is slow. */
async function said(...argv: string[]) {
  const line = JSON.stringify(argv);
  const result = known.get(line) ?? saidBy(undefined, argv);
  known.set(line, result);
  return await result;
}

/** Like `said`, with only the commands in `named` fully built. */
async function saidBy(named: readonly string[] | undefined, argv: readonly string[]) {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const program = kubectlEtcd(
    {
      terminal: new Terminal({ stdin: new PassThrough(), stdout, stderr, env: {} }),
      environment: {},
      signal: new AbortController().signal,
      run: () => Promise.reject(new Error('no action was to be reached')),
    },
    named,
  );
  const error: unknown = await program.parseAsync(argv, { from: 'user' }).catch((error: unknown) => error);
  const text = (stream: PassThrough) => String(stream.read() ?? '');
  return { program, thrown: error, stdout: text(stdout), stderr: text(stderr) };
}

function everyCommand(command: Command, path: readonly string[] = []): string[][] {
  const shown = command.createHelp().visibleCommands(command);
  return [[...path], ...shown.flatMap((sub) => everyCommand(sub, [...path, sub.name()]))];
}
const commands = everyCommand((await said('--version')).program);

function isGroup(path: readonly string[]): boolean {
  return commands.some((other) => other.length > path.length && path.every((name, at) => other[at] === name));
}

describe('building only the commands named in the arguments', () => {
  test.each([[[]], [['--help']], [['--version']], [['stauts']]])(
    'the arguments %j build no command, and print the same output as a full build',
    async (argv) => {
      const { program, stdout, stderr, thrown } = await saidBy(argv, argv);
      expect(program.commands.flatMap((command) => command.options)).toEqual([]);
      const { stdout: whole, thrown: other } = await said(...argv);
      expect([stdout, stderr, String(thrown)]).toEqual([whole, '', String(other)]);
    },
  );

  test.each(commands.filter((path) => path.length > 0))(
    '%s %s prints the same help as a full build',
    async (...path) => {
      const argv = ['--verbose', ...path, '--help'];
      const { program, stdout } = await saidBy(argv, argv);
      expect(stdout).toBe((await said(...argv)).stdout);
      const others = program.commands.filter(
        (command) => !path.some((word) => [command.name(), ...command.aliases()].includes(word)),
      );
      expect(others.flatMap((command) => [...command.options, ...command.commands])).toEqual([]);
    },
  );
});

test.each([[[]], [['snapshot']]])('the group %j without a command prints its help to stdout', async (argv) => {
  const { thrown, stdout, stderr } = await said(...argv);
  expect(thrown).toBeInstanceOf(CommanderError);
  expect(stdout).toContain(`Usage:\n  ${['kubectl etcd', ...argv].join(' ')} COMMAND [flags]\n`);
  expect(stderr).toBe('');
});

test('knowEtcd lists exactly the commands that accept --etcd', async () => {
  const { program } = await said('--version');
  const knowing = commands.filter((path) => {
    const command = path.reduce<Command | undefined>(
      (at, name) => at?.commands.find((sub) => sub.name() === name),
      program,
    );
    return command?.options.some(({ long }) => long === '--etcd') === true;
  });
  expect(knowing.map((path) => path.join(' ')).sort()).toEqual([...commandsWithEtcdFlag].sort());
});

test('advice keeps --endpoints for exactly the commands that work with it', async () => {
  const { program } = await said('--version');
  const namesOf = (command: Command, name: string): [string, boolean][] =>
    command.commands.length > 0
      ? command.commands.flatMap((subcommand) => namesOf(subcommand, `${name} ${subcommand.name()}`))
      : [[name, command.options.some(({ long, hidden }) => long === '--endpoints' && !hidden)]];
  const mismatches = namesOf(program, 'kubectl etcd').filter(
    ([name, works]) => withoutNodePattern.test(name) !== works,
  );
  expect(mismatches).toEqual([]);
});

describe.each(commands)('kubectl etcd %s %s', (...path) => {
  test("--help follows kubectl's format and lists exit codes in order", async () => {
    const { thrown, stdout } = await said(...path, '--help');
    expect(thrown).toBeInstanceOf(CommanderError);
    expect(stdout).toMatch(/^[A-Z][^.]*\.\n\n/);
    expect(stdout).toMatch(new RegExp(`\n\nUsage:\n {2}${['kubectl etcd', ...path].join(' ')}.* \\[flags\\]\n\n`));
    expect(stdout).not.toMatch(/\[options\]|default: "|default: .*default: /);
    expect(stdout.split('\n').filter((line) => line.length > 80)).toEqual([]);
    const codes = [...(stdout.split('Exit codes:\n')[1] ?? '').matchAll(/^ {2}(\d+) +\S/gm)].map(([, code]) =>
      Number(code),
    );
    expect(codes).toEqual([...codes].sort((a, b) => a - b));
    if (!isGroup(path)) {
      expect(codes).toEqual(
        expect.arrayContaining([exitCode.done, exitCode.failed, exitCode.usage, exitCode.interrupted]),
      );
    }
  });
});

test.each([
  [['stauts'], "unknown command 'stauts'", 'kubectl etcd --help'],
  [['status', '--bogus'], "unknown option '--bogus'", 'kubectl etcd status --help'],
  [
    ['completion', 'tcsh'],
    '"tcsh" is not a valid shell: use one of bash, zsh, fish, powershell',
    'kubectl etcd completion --help',
  ],
  [
    ['access', 'save', '--role', 'reader'],
    '--role cannot be "reader": use one of read-only, backup, admin',
    'kubectl etcd access save --help',
  ],
  [
    ['status', 'extra'],
    "too many arguments for 'status'. Expected 0 arguments but got 1: extra",
    'kubectl etcd status --help',
  ],
  [['snapshot', 'verify'], "missing required argument 'snapshot'", 'kubectl etcd snapshot verify --help'],
  [['status', '-o'], "option '-o, --output <format>' argument missing", 'kubectl etcd status --help'],
])('reports wrong usage for %j and points to the help', async (argv, what, next) => {
  const { thrown, stdout } = await said(...argv);
  expect(thrown).toBeInstanceOf(Failure);
  expect(thrown).toMatchObject({ what, next, exit: exitCode.usage });
  expect(stdout).toBe('');
});

describe.each(commands.filter((path) => path.length > 0))('the examples of kubectl etcd %s %s', (...path) => {
  test('use this command and parse correctly', async () => {
    const help = (await said(...path, '--help')).stdout.replaceAll(/ \\\n +/g, ' ');
    const examples = [
      ...(/\nExamples:\n([^]*?)\n\n\w/.exec(help)?.[1]?.matchAll(/^ {2}[^#\n]*?kubectl etcd ([^|;)\n]*)/gm) ?? []),
    ];
    expect(examples.length).toBeGreaterThan(0);
    for (const [, line = ''] of examples) {
      expect(line.split(' ').slice(0, path.length)).toEqual(path);
      const argv = [...line.matchAll(/"([^"]*)"|(\S+)/g)].map(([, quoted, word]) => quoted ?? word ?? '');
      expect(String((await saidBy(everything ? undefined : argv, argv)).thrown)).toBe(
        'Error: no action was to be reached',
      );
    }
  });
});

test('commands are grouped by task', async () => {
  const { stdout, program } = await said('--help');
  const tasks = [...stdout.matchAll(/^(\w.*):\n((?: {2}[a-z]+ {2,}.*\n)+)/gm)].map(([, task, rows = '']) => [
    task,
    [...rows.matchAll(/^ {2}(\w+)/gm)].map(([, name]) => name),
  ]);
  expect(tasks.length).toBeGreaterThan(3);
  expect(tasks.flatMap(([, names]) => names)).toEqual(
    program
      .createHelp()
      .visibleCommands(program)
      .map((command) => command.name()),
  );
  expect(Object.fromEntries(tasks)).toMatchObject({ 'Back up': expect.arrayContaining(['snapshot', 'schedule']) });
});

describe('flags before the command, and help as a command', () => {
  test.each([
    ['-o json status', 'status -o json'],
    ['--kubeconfig status status', 'status --kubeconfig status'],
    ['-v --context=a -ojson snapshot -s b list x', 'snapshot list -v --context=a -ojson -s b x'],
    ['--help status', 'status --help'],
    ['help', '--help'],
    ['help snapshot list', 'snapshot list --help'],
    ['help nonsense', 'nonsense'],
    ['snapshot', 'snapshot'],
    ['--context a', '--context a'],
    ['--bogus status', '--bogus status'],
    ['-- status', '-- status'],
    ['snapshot get a.db pod x -n y', 'snapshot get a.db pod x -n y'],
  ])('reads "%s" as "%s"', async (typed, meant) => {
    expect(reorderArguments((await said('--version')).program, typed.split(' ')).join(' ')).toBe(meant);
  });

  test('a flag either takes a value in every command, or in none', async () => {
    const { program } = await said('--version');
    const all = (command: Command): string[] => [
      ...command.options.flatMap(({ long, short, required }) =>
        [long, short].flatMap((name) => (name === undefined ? [] : `${name} ${required ? 'VALUE' : ''}`)),
      ),
      ...command.commands.flatMap(all),
    ];
    const flags = new Set(all(program));
    expect([...flags].filter((flag) => flag.endsWith(' ') && flags.has(`${flag}VALUE`))).toEqual([]);
  });
});
