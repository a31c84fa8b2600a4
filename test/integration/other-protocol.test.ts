/** A rolling upgrade from a release with another protocol number, which begins with etcd down and an operation open. */
import { expect, jest, test } from '@jest/globals';
import { cpSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { protocolNumber } from '../../core/base/protocol/protocol-number.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { killInPhase } from '../support/local/kill-in-phase.ts';
import { agentProgram, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/** Each case starts the plugin many times, and one restores. */
jest.setTimeout(120_000);

const agreed = ['--yes', '--cluster-name', 'local'];
let cluster: LocalCluster;
let work: string;
let olderRelease: string;

/** Copies the built programs, and lowers their protocol and build numbers. */
function makeOlderRelease(folder: string): string {
  cpSync(dirname(agentProgram), folder, { recursive: true });
  for (const file of globSync(join(folder, '**/*.mjs'))) {
    const text = readFileSync(file, 'utf8')
      .replace(`protocolNumber=${protocolNumber}`, `protocolNumber=${protocolNumber - 1}`)
      .replace(/\bbuildNumber=\d+/, 'buildNumber=0');
    writeFileSync(file, text);
  }
  return folder;
}

const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
const olderPlugin = (...argv: string[]) =>
  runPlugin(argv, { environment: cluster.environment, cwd: work, program: join(olderRelease, 'kubectl-etcd') });
const valueOf = (key: string) => cluster.etcdctl('n1', ['get', key, '--print-value-only']).trim();

async function replaceAgent(node: string, program: string): Promise<void> {
  await cluster.killAgent(node);
  await cluster.restartAgent(node, {}, program);
}

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  olderRelease = makeOlderRelease(join(work, 'older'));
  for (const { name } of cluster.members) await replaceAgent(name, join(olderRelease, 'kubectl-etcd-agent'));
  cluster.etcdctl('n1', ['put', '/a', 'saved']);
});

test('reads and saves through older agents, but changes nothing', async () => {
  done(await plugin('snapshot', 'save', 'a.db'));
  expect(done(await plugin('get', '/a')).stdout).toContain('saved');
  for (const argv of [
    ['put', '/a', 'changed', ...agreed],
    ['restore', 'a.db', ...agreed],
  ]) {
    const { stderr } = expectCode(await plugin(...argv), 5);
    expect(stderr).toContain('the agents on n1, n2, n3 must be upgraded');
    expect(stderr).toContain('kubectl etcd install --ssh');
    expect(stderr).toContain('/var/lib/kubectl-etcd/program/current/kubectl-etcd');
  }
  expect(valueOf('/a')).toBe('saved');
});

test('with etcd down and an operation open, names the matching plugin, which finishes the operation', async () => {
  cluster.etcdctl('n1', ['put', '/a', 'later']);
  const program = join(olderRelease, 'kubectl-etcd');
  await killInPhase('exchange', ['restore', 'a.db', ...agreed], cluster.environment, work, program);
  expect(() => cluster.etcdctl('n1', ['--command-timeout=1s', 'get', '/a'])).toThrow();

  const { stderr } = expectCode(await plugin('doctor', '--fix', ...agreed), 5);
  const [advice = '', id = ''] = /program\/current\/kubectl-etcd operation resume (\S+)/.exec(stderr) ?? [];
  expect(id).toMatch(/^r-/);
  for (const way of ['resume', 'rollback', 'abandon']) {
    expect(expectCode(await plugin('operation', way, id, ...agreed), 5).stderr).toContain(advice);
  }

  done(await olderPlugin('operation', 'resume', id, ...agreed));
  expect(valueOf('/a')).toBe('saved');
});

test('while only some agents are upgraded, neither plugin changes a setting, but backups and the registry go on', async () => {
  done(await olderPlugin('store', 'add', 'nas', `node://${join(work, 'nas')}`, '--no-encryption'));
  done(await olderPlugin('schedule', 'set', 'main', '--store', 'nas', '--every', '1d'));
  await replaceAgent('n1', agentProgram);

  expect(expectCode(await plugin('schedule', 'remove', 'main'), 5).stderr).toContain('agents on n2, n3');
  expectCode(await olderPlugin('schedule', 'remove', 'main'), 5);
  done(await plugin('schedule', 'run', 'main'));
  done(await plugin('access', 'save', 'anna.json', '--name', 'anna', '--role', 'read-only'));
  for (const { directory } of cluster.members) {
    const files = globSync(join(directory, 'state/access/*.json')).map((file) => readFileSync(file, 'utf8'));
    expect(files.join()).toContain('"anna"');
  }
});

test('once all agents are upgraded, only the new plugin changes anything', async () => {
  for (const node of ['n2', 'n3']) await replaceAgent(node, agentProgram);
  expect(expectCode(await olderPlugin('put', '/a', 'older', ...agreed), 5).stderr).toContain('upgrade this plugin');
  expect(valueOf('/a')).toBe('saved');
  done(await olderPlugin('snapshot', 'save', 'b.db'));
  done(await plugin('put', '/a', 'newer', ...agreed));
  expect(valueOf('/a')).toBe('newer');
});
