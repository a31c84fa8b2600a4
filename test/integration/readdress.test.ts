/** Uses the built program to move real etcd members between loopback addresses. */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { run } from '../lab/command.ts';
import { etcdBinaries } from '../lab/etcd-packages.ts';
import { done } from '../support/local/expect-code.ts';
import { killInPhase } from '../support/local/kill-in-phase.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';
import { useUnreachableAddress } from '../support/local/unreachable-address.ts';

const consent = ['--yes', '--cluster-name', 'local'];
const caseMs = 180_000;
jest.setTimeout(caseMs);
const lost = useUnreachableAddress(7);
const lostByN2 = useUnreachableAddress(8);
const lostByN3 = useUnreachableAddress(9);

function clusterOf(members: number) {
  let cluster: LocalCluster;
  let etcdDirectory: string;
  const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: cluster.directory });
  const etcdctl = (name: string, host: string, ...argv: string[]) => {
    const { clientUrl, directory } = cluster.member(name);
    const pki = (file: string) => join(directory, 'pki', file);
    const tls = [`--cacert=${pki('ca.crt')}`, `--cert=${pki('peer.crt')}`, `--key=${pki('peer.key')}`];
    return run([
      join(etcdDirectory, 'etcdctl'),
      `--endpoints=${clientUrl.replace('127.0.0.1', host)}`,
      ...tls,
      ...argv,
    ]);
  };
  beforeAll(async () => {
    etcdDirectory = dirname((await etcdBinaries('3.5')).binaries[0] ?? '');
    const directory = temporaryFolder();
    cluster = await startLocalCluster({ directory, etcdDirectory, members, etcdTls: true });
    await etcdctl('n1', '127.0.0.1', 'put', '/kept', 'through every move');
  }, caseMs);
  afterAll(() => cluster.stop());
  return {
    plugin,
    /** Stops etcd, and edits its flags as someone would by hand. */
    reconfigure: async (name: string, from: string, to: string) => {
      await cluster.killEtcd(name);
      const file = join(cluster.member(name).directory, 'etcd.json');
      await writeFile(file, (await readFile(file, 'utf8')).replaceAll(`//${from}:`, `//${to}:`));
    },
    /** Lists the only member at another address, as if the machine had had that address so far. */
    listAt: async (host: string) => {
      const [id = '', , , url = ''] = (await etcdctl('n1', '127.0.0.1', 'member', 'list')).split(', ');
      await etcdctl('n1', '127.0.0.1', 'member', 'update', id, `--peer-urls=${url.replace('127.0.0.1', host)}`);
    },
    /** Asserts that each member serves the data at the given address, and has that address in the member list. */
    expectAt: async (...hosts: string[]) => {
      for (const [at, host] of hosts.entries()) {
        expect(await etcdctl(`n${at + 1}`, host, 'get', '/kept')).toContain('through every move');
        const list = await etcdctl('n1', hosts[0] ?? '', 'member', 'list');
        expect(list).toContain(`started, n${at + 1}, https://${host}:`);
      }
    },
    killAt: (phase: string, ...argv: string[]) => killInPhase(phase, argv, cluster.environment),
  };
}

describe('a single member', () => {
  const { plugin, reconfigure, listAt, expectAt } = clusterOf(1);

  test('refuses an address that the machine does not have, and an invalid address', async () => {
    const ran = await plugin('readdress', `n1=${lost}`, ...consent);
    expect([ran.code, ran.stderr]).toEqual([5, expect.stringContaining('is not an address of this node')]);
    expect((await plugin('readdress', 'n1=cp1')).code).toBe(2);
    expect(done(await plugin('readdress')).stdout).toContain('Nothing to move');
    await expectAt('127.0.0.1');
  });

  test('a mistyped address is no move: readdress refuses, and doctor --fix corrects the flags', async () => {
    await reconfigure('n1', '127.0.0.1', lost);
    const refused = await plugin('readdress', ...consent);
    expect([refused.code, refused.stderr]).toEqual([5, expect.stringContaining('config repair n1 etcd')]);
    const { ran } = JSON.parse((await plugin('doctor', '--fix', '-o', 'json', ...consent)).stdout) as { ran: unknown };
    expect(ran).toEqual([{ args: ['config', 'repair', 'n1', 'etcd'] }]);
    await expectAt('127.0.0.1');
  });

  test('doctor reports the lost address, recover refuses, and readdress repairs the member', async () => {
    await listAt(lost);
    await reconfigure('n1', '127.0.0.1', lost);
    expect((await plugin('doctor')).stdout).toContain(`n1 lacks ${lost}`);
    const refused = await plugin('recover', ...consent);
    expect([refused.code, refused.stderr]).toEqual([5, expect.stringContaining('kubectl etcd readdress')]);
    done(await plugin('readdress', 'n1=127.0.0.21', ...consent));
    await expectAt('127.0.0.21');
  });
});

describe('three members', () => {
  const { plugin, reconfigure, expectAt, killAt } = clusterOf(3);

  test('moves one member while the others keep quorum, and resumes after being killed', async () => {
    await killAt('start-n2', 'readdress', 'n2=127.0.0.12', ...consent);
    done(await plugin('readdress', 'n2=127.0.0.12', ...consent));
    await expectAt('127.0.0.1', '127.0.0.12', '127.0.0.1');
  });

  testAll('moves all members without a quorum, and resumes after being killed', async () => {
    await Promise.all([
      reconfigure('n1', '127.0.0.1', lost),
      reconfigure('n2', '127.0.0.12', lostByN2),
      reconfigure('n3', '127.0.0.1', lostByN3),
    ]);
    await killAt('force-new-cluster', 'readdress', 'n1=127.0.0.31', 'n2=127.0.0.32', 'n3=127.0.0.33', ...consent);
    done(await plugin('readdress', ...consent));
    await expectAt('127.0.0.31', '127.0.0.32', '127.0.0.33');
  });
});
