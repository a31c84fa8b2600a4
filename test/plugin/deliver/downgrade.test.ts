import { describe, expect, test } from '@jest/globals';
import { catchFailure } from '../../../core/base/errors/failure.ts';
import { programBuild, programVersion } from '../../../core/base/versions/version.ts';
import { deployAgents } from '../../../plugin/deliver/deploy-agents.ts';
import { confirmDowngrade } from '../../../plugin/deliver/downgrade.ts';
import type { ProgramCache } from '../../../plugin/deliver/program/program-cache.ts';
import { Progress } from '../../../plugin/report/progress.ts';
import { openScreen } from '../report/screen.ts';

const { signal } = new AbortController();
const newer = [
  { node: 'cp1', build: programBuild },
  { node: 'cp2', build: `${programVersion}+1000.abc` },
];

test.each([undefined, '0.0.1', programVersion, programBuild])('replaces the build %s without a word', async (build) => {
  const { terminal, written } = openScreen();
  await confirmDowngrade([{ node: 'cp1', build }], {}, { terminal, signal });
  expect(written.stderr).toBe('');
});

test('refuses a downgrade without a terminal, even with --yes', async () => {
  const flags = { yes: true, clusterName: 'demo', dryRun: false };
  await expect(confirmDowngrade(newer, flags, { ...openScreen(), signal })).rejects.toMatchObject({
    exit: 5,
    why: `this plugin is ${programBuild}, but cp2 has ${programVersion}+1000.abc`,
  });
});

test.each([{ allowDowngrade: true }, { dryRun: true }])('asks nothing with %j', async (flags) => {
  const { terminal, written } = openScreen();
  await confirmDowngrade(newer, flags, { terminal, signal });
  expect(written.stderr).toMatch(/downgrad.*cp2 has/);
});

test.each([
  ['y', true],
  ['n', false],
  ['', false],
])('the answer "%s" allows the downgrade: %s', async (answer, isAllowed) => {
  const { terminal } = openScreen({ terminals: ['stdin', 'stdout', 'stderr'] });
  const outcome = catchFailure(confirmDowngrade(newer, {}, { terminal, signal }));
  terminal.input.unshift(`${answer}\n`);
  expect((await outcome) === undefined).toBe(isAllowed);
});

describe('delivering to a machine with a newer program', () => {
  /** Returns the commands that follow the version check. They all fail, which ends the installation. */
  async function deliver({ asks }: { readonly asks: boolean }): Promise<string[]> {
    const commands: string[] = [];
    const record = (argv: readonly string[]) => {
      commands.push(argv.join(' '));
      return Promise.reject(new Error('the machine is gone'));
    };
    const version = { code: 0, stdout: JSON.stringify({ plugin: '99.0.0' }), stderr: '' };
    const root = {
      open: record,
      run: (argv: readonly string[]) => (argv.includes('version') ? Promise.resolve(version) : record(argv)),
    };
    const context = { terminal: openScreen().terminal, environment: {}, signal, run: () => Promise.resolve() };
    using progress = new Progress(context.terminal, 'installing');
    const deployed = deployAgents({
      destinations: ['cp1'],
      logIn: (host) => Promise.resolve({ host, root }),
      programCache: { program: { name: 'older' } } as Pick<ProgramCache, 'program' | 'packedFor'>,
      flags: {},
      lifeSeconds: 60,
      progress,
      context,
      ...(asks ? { confirmDowngrade: (installed) => confirmDowngrade(installed, {}, context) } : {}),
    });
    await expect(deployed).rejects.toMatchObject({ reason: asks ? 'not-confirmed' : 'agent-not-started' });
    return commands;
  }

  test('install changes nothing without consent', async () => {
    expect(await deliver({ asks: true })).toEqual([]);
  });

  test('other commands send nothing, and start the newer program', async () => {
    expect(await deliver({ asks: false })).toEqual([expect.stringContaining('/current/kubectl-etcd-agent reside')]);
  });
});
