/**
 * Without a quorum, `readdress` rebuilds the cluster from one member, so it needs the same safety checks as `recover`.
 */
import { expect } from '@jest/globals';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { run } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

const work = temporaryFolder();

testAll(
  'refuses to lose writes that a backup contains, and doctor warns that the move loses data',
  async () => {
    const etcdDirectory = await directoryOfEtcd();
    await using cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
    const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
    mkdirSync(join(work, 'backups'));
    done(await plugin('store', 'add', 'disk', `node://${join(work, 'backups')}`, '--no-encryption'));
    // n1 falls behind, a backup is saved, the other two lose their data, and n1 moves.
    await cluster.killEtcd('n1');
    await cluster.untilHealthy('n2', 'n3');
    await run([join(etcdDirectory, 'etcdctl'), '--endpoints', cluster.member('n2').clientUrl, 'put', '/late', '1']);
    done(await plugin('snapshot', 'save', '--store', 'disk'));
    for (const name of ['n2', 'n3']) await cluster.loseData(name);
    const file = join(cluster.member('n1').directory, 'etcd.json');
    writeFileSync(
      file,
      readFileSync(file, 'utf8').replaceAll('-peer-urls=http://127.0.0.1:', '-peer-urls=http://127.0.0.11:'),
    );

    const consent = ['--yes', '--cluster-name', 'local'];
    const { stderr } = expectCode(await plugin('readdress', ...consent), 5);
    expect(stderr).toMatch(/kubectl etcd restore \S+ --store disk/);
    expect(done(await plugin('readdress', '--dry-run', '--ignore-snapshots')).stdout).toContain('never received');

    rmSync(join(work, 'backups'), { recursive: true });
    mkdirSync(join(work, 'backups'));
    const { findings } = JSON.parse((await plugin('doctor', '-o', 'json')).stdout) as { findings: { rule: string }[] };
    expect(findings.find(({ rule }) => rule === 'member-list-outdated')).toMatchObject({
      remedies: [{ args: ['readdress'], loses: expect.stringContaining('writes') }],
    });
    expect(expectCode(await plugin('doctor', '--fix', ...consent), 5).stderr).toContain('--allow-data-loss');
  },
  300_000,
);
