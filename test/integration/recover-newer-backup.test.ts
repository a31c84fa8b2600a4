import { expect, jest, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(120_000);

let work: string;
let cluster: LocalCluster;
let backup: string;
const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });

// n1 falls behind, a backup is saved, and then the other two lose their data.
useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  mkdirSync(join(work, 'disk/backups'), { recursive: true });
  done(await plugin('store', 'add', 'disk', `node://${join(work, 'disk/backups')}`, '--no-encryption'));
  await cluster.killEtcd('n1');
  await until(
    'the other two take a write',
    () => {
      const argv = ['--endpoints', cluster.member('n2').clientUrl, '--command-timeout=2s', 'put', '/acknowledged', '1'];
      try {
        execFileSync(join(ready.etcdDirectory, 'etcdctl'), argv, { stdio: 'pipe' });
        return Promise.resolve(true);
      } catch {
        return Promise.resolve('no leader yet');
      }
    },
    { timeoutMs: 60_000 },
  );
  const saved = done(await plugin('snapshot', 'save', '--store', 'disk', '-o', 'json'));
  backup = (JSON.parse(saved.stdout) as { name: string }).name;
  for (const name of ['n2', 'n3']) await cluster.loseData(name);
});

test('recover refuses to lose writes that a backup has, and the commands it suggests work', async () => {
  const { stderr } = expectCode(await plugin('recover', '--dry-run'), 5);
  expect(stderr).toContain(`kubectl etcd restore ${backup} --store disk`);
  done(await plugin('restore', backup, '--store', 'disk', '--dry-run'));
  done(await plugin('recover', '--dry-run', '--ignore-snapshots'));
});

test("uses the agents' records if the store cannot be listed", async () => {
  renameSync(join(work, 'disk/backups'), join(work, 'disk/away'));
  writeFileSync(join(work, 'disk/backups'), '');
  const { stderr } = expectCode(await plugin('recover', '--dry-run'), 5);
  expect(stderr).toContain('warning: store disk may have a newer backup');
  expect(stderr).toContain(backup);
});

testAll('a deleted backup does not block recover', async () => {
  rmSync(join(work, 'disk/backups'));
  mkdirSync(join(work, 'disk/backups'));
  done(await plugin('recover', '--dry-run'));
});

test('recover reports unreachable members, without a warning about stores, if no agent answers', async () => {
  for (const name of ['n1', 'n2', 'n3']) await cluster.killAgent(name);
  const { stderr } = expectCode(await plugin('recover', '--dry-run', '--dead', 'n2,n3'), 5);
  expect(stderr).toContain('no member that could be reached has usable data');
  expect(stderr).not.toContain('warning:');
});
