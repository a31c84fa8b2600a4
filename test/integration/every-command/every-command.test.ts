/**
 * A bundler can break what works in the source. This test runs every command of the built plugin, uses every bundled library, and checks that
 * every lazily loaded part of the plugin and the agent was loaded. Other tests check what the commands do in detail.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import type { Command } from 'commander';
import { kubectlEtcd } from '../../../plugin/commands/program.ts';
import type { CommandContext } from '../../../plugin/connect/context.ts';
import { agentProgram } from '../../support/local/local-cluster.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { builtModules, programFolder } from '../story/built-modules.ts';
import { setStage, type Stage } from './stage.ts';
import { noTerminal, onlyLoaded, steps } from './steps.ts';

const stepsFile = 'test/integration/every-command/steps.ts';
const lazyParts = builtModules().flatMap(({ source, ...module }) =>
  source === undefined ? [] : [{ ...module, source }],
);

const stack = new AsyncDisposableStack();
let stage: Stage;
beforeAll(async () => {
  stage = await setStage(stack);
}, 300_000);
afterAll(() => stack.disposeAsync());

function leavesOf(command: Command, above: readonly string[] = []): string[] {
  if (command.commands.length === 0) return [above.join(' ')];
  return command.commands.flatMap((command) => leavesOf(command, [...above, command.name()]));
}

test('this suite runs every command', () => {
  // Listing the commands doesn't use the context.
  const commands = leavesOf(kubectlEtcd({} as CommandContext));
  expect(commands).toContain('snapshot save');
  const missing = commands.filter((command) => !steps.some(([line]) => `${line} `.startsWith(`${command} `)));
  expect(missing.map((command) => `add a step that runs "${command}" to ${stepsFile}`)).toEqual([]);
});

async function askEtcd(path: string, body: object = {}): Promise<Record<string, unknown>> {
  const reply = await fetch(`${stage.values['endpoint']}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
  return (await reply.json()) as Record<string, unknown>;
}

/** What a command could change: etcd's data and members, operations, old data, the stores, and the agents' CA. */
async function observe() {
  const { work } = stage;
  const { hash, compact_revision: compactedAt } = await askEtcd('maintenance/hashkv');
  const { members } = await askEtcd('cluster/member/list');
  const files = globSync(['*.db', 'disk/**', 'c/*/state/operations/*', 'c/*/data*/*'], { cwd: work }).sort();
  const readAccessFile = (name: string) => readFileSync(join(work, 'c/n1/state/access', name), 'utf8');
  const { stores } = JSON.parse(readAccessFile('register.json')) as { stores: unknown };
  return { hash, compactedAt, members, files, stores, authority: readAccessFile('ca.crt') };
}

test('`doctor --fix` asks before a remedy that has no plan', async () => {
  // A member that no longer exists has left this alarm behind.
  const alarm = { memberID: '1', alarm: 'CORRUPT' };
  await askEtcd('maintenance/alarm', { action: 'ACTIVATE', ...alarm });
  const environment = { ...stage.environment, KUBECTL_ETCD_ACCESS: stage.accessFile };
  const { code, stderr } = await runPlugin(['doctor', '--fix'], { environment, cwd: stage.work });
  const cleared = await askEtcd('maintenance/alarm', { action: 'DEACTIVATE', ...alarm });
  expect(stderr).toMatch(/Remedy: kubectl etcd alarm disarm[^]*no terminal/);
  expect({ code, stillRaised: cleared['alarms'] }).toEqual({ code: 5, stillRaised: [alarm] });
}, 120_000);

test.each(steps)(
  '`kubectl etcd %s` gives the expected output and exit code',
  async (line, code, output) => {
    const { values, work, accessFile } = stage;
    const words = line.split(' ').filter((word) => word !== '');
    const argv = words.map((word) => word.replace(/\{(\w+)\}/g, (all, name: string) => values[name] ?? all));
    const access = argv.includes('--kubeconfig') ? {} : { KUBECTL_ETCD_ACCESS: accessFile };
    const before = output === noTerminal && (await observe());
    const ran = await runPlugin(argv, { environment: { ...stage.environment, ...access }, cwd: work });
    const said = ran.stdout + ran.stderr;
    const [operation] = /(?<=Operation )r-\w+/.exec(said) ?? [];
    if (operation !== undefined) values['operation'] = operation;
    const [endpointCluster] = /(?<=^CLUSTER )etcd-\w+/.exec(said) ?? [];
    if (endpointCluster !== undefined) values['endpointCluster'] = endpointCluster;
    const [backup] = /local-nightly-\w+\.db\.zst/.exec(said) ?? [];
    if (backup !== undefined) values['backup'] = backup;
    expect(said).toMatch(output);
    expect([code].flat()).toContain(ran.code);
    if (before) expect(await observe()).toEqual(before);
  },
  120_000,
);

test('the agent serves metrics', async () => {
  expect(await (await fetch(stage.values['metrics'] ?? '')).text()).toMatch(/^# HELP kubectl_etcd_/m);
});

test("the bridge command relays the agent's first HTTP/2 frame", async () => {
  const env = { ...stage.environment, KUBECTL_ETCD_SOCKET: stage.values['socket'] };
  const bridge = spawn(agentProgram, ['bridge'], { env, stdio: ['pipe', 'pipe', 'inherit'] });
  const [frame] = (await once(bridge.stdout, 'data')) as [Buffer];
  bridge.stdin.end();
  const http2Settings = 4;
  expect([frame[3], await once(bridge, 'close')]).toEqual([http2Settings, [0, null]]);
});

/** Loads a built module in a new process. @returns the names that it exports. */
function exportsOf(file: string): string[] {
  const script = 'console.log(JSON.stringify(Object.keys(require(process.argv[1]))))';
  const output = execFileSync(process.execPath, ['-e', script, join(programFolder, 'modules', file)], {
    encoding: 'utf8',
  });
  return JSON.parse(output) as string[];
}

// Libraries load some of their modules only in special situations, such as behind a proxy.
test.each(lazyParts.filter(({ source, isLoadedByUs }) => !isLoadedByUs || source in onlyLoaded))(
  '$source loads and has named exports',
  ({ file, source }) => {
    // p-limit, which Google's library imports, is a single function, so its default export is all that it has.
    const ignored = source.includes('/p-limit/') ? ['__esModule'] : ['default', '__esModule'];
    expect(exportsOf(file).filter((name) => !ignored.includes(name))).not.toEqual([]);
  },
);

test('running every command has loaded all other lazily imported modules', () => {
  const loaded = new Set(readFileSync(stage.environment.LOADED_MODULES, 'utf8').split('\n'));
  const missing = lazyParts.filter(({ file, source }) => !loaded.has(file) && !(source in onlyLoaded));
  const advice = (source: string) =>
    `add a step that reaches the import() of ${source} to ${stepsFile}, or list it there in onlyLoaded with the reason`;
  expect(missing.filter(({ isLoadedByUs }) => isLoadedByUs).map(({ source }) => advice(source))).toEqual([]);
});
