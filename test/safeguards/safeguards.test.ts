/** Plays the tables of destructive commands and jobs, and checks that they are complete. */
import * as os from 'node:os';
import { globSync, readFileSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, describe, expect, jest, test } from '@jest/globals';
import type { Command } from 'commander';
import type { CommandContext } from '../../plugin/connect/context.ts';
import { checkout } from '../lab/where.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import type { Row } from './rows.ts';

// Short, because it holds Unix sockets.
const folder = temporaryFolder();
process.env['KUBECTL_ETCD_TEST_TIME_SCALE'] = '0.01';
jest.unstable_mockModule('node:os', () => ({ ...os, homedir: () => folder }));
// The simulated etcd listens in this process, which the agents would report as a foreign process.
jest.unstable_mockModule('../../agent/inspect/needs/port-holders.ts', () => ({
  findListeningProcesses: () => Promise.resolve([]),
  isDescendantOf: () => Promise.resolve(false),
}));
const { Stage } = await import('./stage.ts');
const { commands, harmlessCommands } = await import('./commands.ts');
const { prepare } = await import('./rows.ts');
const { harmlessJobs, jobs } = await import('./jobs.ts');
const { addSecrets, password, replies, rolesWithSecrets, token } = await import('./secrets.ts');
const { backgroundJobs, etcdWatchers } = await import('../../agent/run-agent.ts');
const { kubectlEtcd } = await import('../../plugin/commands/program.ts');

const stage = new Stage(folder);
beforeAll(() => stage.start().then(() => prepare(stage)));
beforeAll(() => addSecrets(stage));
afterEach(() => stage.reset());
afterAll(() => stage[Symbol.asyncDispose]());

function leavesOf(command: Command, path: string): [name: string, flags: unknown[]][] {
  if (command.commands.length === 0) return [[path.trim(), command.options.map(({ long }) => long)]];
  const subcommands = command.createHelp().visibleCommands(command);
  return subcommands.flatMap((each) => leavesOf(each, `${path} ${each.name()}`));
}
// Listing the commands doesn't use the context.
const flagsByCommand = new Map(leavesOf(kubectlEtcd({} as CommandContext), ''));
const isOf = (name: string) => (line: string) => `${line} `.startsWith(`${name} `);

test.each<[string, () => Promise<string[]> | string[], Readonly<Record<string, Row>>, readonly string[]]>([
  ['command', async () => [...flagsByCommand.keys(), ...(await etcdctlCommands())], commands, harmlessCommands],
  ['job', () => Object.keys({ ...etcdWatchers, ...backgroundJobs }), jobs, harmlessJobs],
])('every %s has a row, or is listed as harmless', async (_, list, rows, harmless) => {
  const lines = Object.entries(rows).flatMap(([line, row]) => ((row.acts ?? row.guards ?? row.elsewhere) ? line : []));
  const withoutRow = (await list()).filter((name) => !lines.some(isOf(name)));
  expect(withoutRow.sort()).toEqual(harmless.toSorted());
});

async function etcdctlCommands(): Promise<string[]> {
  return (await stage.run('etcdctl --help')).match(/(?<=^ {2})etcdctl(?: [a-z][a-z-]*)+/gm) ?? [];
}

test('every test that a row names is in the first tier', () => {
  const named = Object.values({ ...commands, ...jobs }).flatMap((row) => Object.entries(row.elsewhere ?? {}));
  const unitFiles = globSync(`${checkout}/test/{agent,core,plugin,safeguards}/**/*.test.ts`);
  const missing = named.filter(([text, name]) => {
    const file = unitFiles.find((path) => path.endsWith(`/${name}.test.ts`));
    return file === undefined || !readFileSync(file, 'utf8').includes(text);
  });
  expect(missing).toEqual([]);
});

describe('secrets', () => {
  test.each(replies)('in %s reach only the callers that may have them', async (_, request, ...roles) => {
    expect(await rolesWithSecrets(stage, request)).toEqual(roles);
  });

  test.each(['store list -o json', 'schedule set weekly --notify {webhook}', 'schedule set weekly --suspend -o json'])(
    "aren't printed by %s",
    async (line) => {
      const output = await stage.run(line.replace('{webhook}', `${stage.apiServer.url}/new-${token}`));
      expect(output).toMatch(/vault[^]*exit 0$/);
      expect(output).not.toMatch(new RegExp(`${password}|${token}`));
    },
  );
});

describe.each(Object.entries<Row>({ ...jobs, ...commands }))('%s', (line, row) => {
  const { given, acts, run = () => stage.run(line), guards = {} } = row;
  const flags = [...flagsByCommand].find(([name]) => isOf(name)(line))?.[1] ?? [];
  const asks = flags.includes('--cluster-name') && row.asksNothing !== true;

  for (const [state, guard] of Object.entries(guards)) {
    const [refusal, setUp, { line: otherLine, changes = /^$/ } = {}] = guard;
    test(`is guarded ${state}`, async () => {
      await given?.(stage);
      if (asks) stage.duringPrompt = () => undefined;
      await setUp?.(stage);
      const result = await stage.observe(() => (otherLine === undefined ? run(stage) : stage.run(otherLine)));
      expect(result).toEqual({ output: expect.stringMatching(refusal), changes: expect.stringMatching(changes) });
    });
  }
  if (acts === undefined) return;

  // All operations share the code of the dry run, so one of them has a guard for it.
  if (flags.includes('--dry-run') && !acts.source.includes('opened')) {
    test('changes nothing in a dry run', async () => {
      await given?.(stage);
      const result = await stage.observe(() => stage.run(`${line} --dry-run`));
      expect(result).toEqual({ output: expect.stringMatching(/exit 0$/), changes: '' });
    });
  }

  test(`acts when its guards pass${asks ? ', but only after the confirmation' : ''}`, async () => {
    await given?.(stage);
    let changesAtPrompt: string | undefined;
    if (asks) stage.duringPrompt = () => (changesAtPrompt ??= stage.changes());
    const { changes, output } = await stage.observe(() => run(stage));
    expect(changes || output).toMatch(acts);
    expect(changesAtPrompt).toBe(asks ? '' : undefined);
  });
});
