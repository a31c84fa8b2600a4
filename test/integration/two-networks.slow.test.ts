/** etcd uses a private network, and the default route leads somewhere else. */
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterEach, describe, expect, jest } from '@jest/globals';
import type { AgentRegistry } from '../../core/cluster/access/register.ts';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file-format.ts';
import { run, until } from '../lab/command.ts';
import { etcdBinaries } from '../lab/etcd-packages.ts';
import { describedProcess, type LocalOptions, startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll, testRows } from '../support/local/tier.ts';
import { createTwoNetworks, type NetworkLayout } from '../support/local/two-networks.ts';

const yes = '--yes --cluster-name local';
const timeoutMs = 240_000;
jest.setTimeout(timeoutMs);
const names = ['n1', 'n2', 'n3'];
const privateAddress = (number: number) => `10.77.0.${number}/24`;
const vagrant: NetworkLayout = { privateAddress, publicAddress: () => '10.0.2.15/24' };
const closedPublic: NetworkLayout = { privateAddress, publicAddress: (number) => `203.0.113.${number}/24` };

let stack = new AsyncDisposableStack();
afterEach(async () => {
  await stack.disposeAsync();
  stack = new AsyncDisposableStack();
});

async function startCluster(layout: NetworkLayout, options: Pick<LocalOptions, 'withoutAgents'> = {}) {
  const directory = temporaryFolder();
  const machines = await createTwoNetworks(layout, stack);
  const etcdDirectory = dirname((await etcdBinaries('3.5')).binaries[0] ?? '');
  const cluster = stack.use(await startLocalCluster({ directory, etcdDirectory, machines, tls: true, ...options }));
  await run([
    ...machines.enter('n1'),
    join(etcdDirectory, 'etcdctl'),
    `--endpoints=${cluster.member('n1').clientUrl}`,
    'put',
    'key',
    'value',
  ]);
  /** Runs the plugin on n1, with the access file. */
  const plugin = async (line: string, ...codes: number[]) => {
    const runOptions = { environment: cluster.environment, cwd: directory, through: machines.enter('n1') };
    const { code, stdout, stderr } = await runPlugin(line.split(' '), runOptions);
    if (!codes.includes(code ?? -1)) throw new Error(`${line}: exit code ${code}\n${stdout}${stderr}`);
    return `${stdout}${stderr}`.replaceAll(/\s+/g, ' ');
  };
  const loseTwo = () => Promise.all(['n2', 'n3'].map((name) => cluster.powerOff(name)));
  const returnAndBeFenced = async () => {
    for (const name of ['n2', 'n3']) await cluster.launchEtcd(name);
    for (const name of ['n2', 'n3']) await cluster.restartAgent(name);
    for (const name of ['n2', 'n3']) {
      const isStopped = async () => (await describedProcess(join(directory, name, 'etcd.json'))) === undefined;
      await until(`the fence on ${name}`, async () => (await isStopped()) || 'etcd runs', { timeoutMs: 60_000 });
    }
  };
  return { cluster, machines, plugin, loseTwo, returnAndBeFenced };
}

async function editJson<Value>(file: string, edit: (value: Value) => Value): Promise<void> {
  await writeFile(file, JSON.stringify(edit(JSON.parse(await readFile(file, 'utf8')) as Value)));
}

(process.getuid?.() === 0 ? describe : describe.skip)('with two networks', () => {
  testRows<[string, NetworkLayout]>({
    usual: [['public, and closed', closedPublic]],
    others: [
      ['the same on every node', vagrant],
      ['missing', { privateAddress }],
      [
        'closed, and all is IPv6',
        { privateAddress: (number) => `fd77::${number}/64`, publicAddress: (number) => `2001:db8:1::${number}/64` },
      ],
    ],
  })('two lost nodes are left out and fenced, if the default route is %s', async (_, layout) => {
    const { cluster, plugin, loseTwo, returnAndBeFenced } = await startCluster(layout);
    await cluster.powerOff('n3');
    expect(await plugin('doctor', 1, 3)).not.toContain('not every agent');
    await loseTwo();
    expect(await plugin(`recover --dead n2,n3 ${yes}`, 0)).toContain('left out and fenced');
    await returnAndBeFenced();
  });

  testAll(
    'a closed port is reported beforehand, no fence is promised, and the advice stops the returning node',
    async () => {
      const { cluster, machines, plugin } = await startCluster(vagrant, { withoutAgents: true });
      const closedPaths = [
        ['n1', 3],
        ['n2', 3],
        ['n3', 1],
        ['n3', 2],
      ] as const;
      for (const [from, to] of closedPaths) {
        await machines.ip(from, `rule add to 10.77.0.${to} ipproto tcp dport 2378 prohibit`);
      }
      await cluster.installAgents();
      // The sockets stand in for --ssh.
      const sockets = `--access ${cluster.socketAccessFile}`;
      expect(await plugin(`doctor ${sockets}`, 3)).toMatch(/not every agent can reach n1, n2, n3.* from n1, n2 to n3/);
      expect(await plugin('status', 0, 3)).toMatch(/n[12] can connect to port 2378 of 10.77.0.3/);

      await cluster.powerOff('n2');
      await cluster.powerOff('n3');
      const report = await plugin(`recover --dead n2,n3 ${yes}`, 0);
      expect(report).toContain('warning: the agents are not known to reach n3 over the network');
      expect(report).toContain('n2 was left out, and is fenced');
      expect(report).not.toMatch(/left out and fenced|n3 was left out, and is fenced/);

      await cluster.launchEtcd('n3');
      await cluster.restartAgent('n3');
      for (const flags of ['', ` ${sockets}`]) expect(await plugin(`status${flags}`, 0, 3)).not.toContain('keeps etcd');
      await plugin(`member fence ${sockets} ${yes}`, 0);
      expect(await describedProcess(join(cluster.directory, 'n3/etcd.json'))).toBeUndefined();
    },
  );

  testAll(
    "an agent and an access file that know only the default route's address heal, although the other nodes are dead",
    async () => {
      const { cluster, plugin, loseTwo, returnAndBeFenced } = await startCluster(vagrant);
      await loseTwo();
      await cluster.killAgent('n1');
      const withNatOnly = <Node>(nodes: Node[]) => nodes.map((node) => ({ ...node, addresses: ['10.0.2.15'] }));
      for (const name of names) {
        await editJson<AgentRegistry>(join(cluster.directory, name, 'state/access/register.json'), (registry) => ({
          ...registry,
          nodes: withNatOnly(registry.nodes),
        }));
      }
      await editJson<NetworkAccessFile>(cluster.accessFile, (file) => ({ ...file, nodes: withNatOnly(file.nodes) }));
      await cluster.restartAgent('n1');

      await plugin(`recover --dead n2,n3 ${yes}`, 0);
      await returnAndBeFenced();
      await plugin(`member rejoin n2 ${yes}`, 0);
      const { nodes } = JSON.parse(await readFile(cluster.accessFile, 'utf8')) as NetworkAccessFile;
      expect(nodes.map(({ addresses }) => addresses[0])).toEqual(['10.77.0.1', '10.77.0.2', '10.77.0.3']);
    },
  );
});
