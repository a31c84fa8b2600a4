/** The only survivor is stopped and nearly at its quota, and there is an older backup that would fit. */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from '@jest/globals';
import { withFlags, type EtcdProcessSpec } from '../../agent/setups/process.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

testAll(
  'doctor --fix asks for a larger quota, and then keeps the writes since the backup',
  async () => {
    const [work, etcdDirectory] = [temporaryFolder(), await directoryOfEtcd()];
    const cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
    const { clientUrl, directory } = cluster.member('n1');
    const plugin = (line: string) => runPlugin(line.split(' '), { environment: cluster.environment, cwd: work });
    const etcdctl = (line: string, input = '') =>
      execFileSync(join(etcdDirectory, 'etcdctl'), [`--endpoints=${clientUrl}`, ...line.split(' ')], {
        env: {},
        input,
        encoding: 'utf8',
      });
    const setQuota = (bytes: string) => {
      const file = join(directory, 'etcd.json');
      const spec = JSON.parse(readFileSync(file, 'utf8')) as EtcdProcessSpec;
      const command = withFlags(spec.command, new Map([['quota-backend-bytes', bytes]]));
      writeFileSync(file, JSON.stringify({ ...spec, command }));
    };
    try {
      etcdctl('put /early x');
      done(await plugin(`store add disk node://${join(work, 'store')} --no-encryption`));
      done(await plugin('schedule set daily --every 1d --store disk'));
      done(await plugin('schedule run daily'));
      for (let at = 0; at < 4; at += 1) etcdctl(`put /late/${at}`, 'x'.repeat(1024 ** 2));
      etcdctl('defrag');
      await cluster.killEtcd('n1');
      for (const name of ['n2', 'n3']) await cluster.powerOff(name);
      setQuota(String(5 * 1024 ** 2));

      const fix = 'doctor --fix --dead n2,n3 --allow-data-loss --yes --cluster-name local';
      const stopped = expectCode(await plugin(fix), 4);
      expect(stopped.stderr).toMatch(/Stopped: .* is not possible yet .* set quota-backend-bytes/);
      setQuota(/set quota-backend-bytes to (\d+)/.exec(stopped.stdout)?.[1] ?? '');
      // The two missing members remain as warnings.
      const recovered = expectCode(await plugin(fix), 3);
      expect(recovered.stdout + recovered.stderr).toMatch(/don't run the installer.* until n2, n3 have rejoined/);
      expect((await plugin('status')).stdout).toMatch(/don't run the installer.* until n2, n3 have rejoined/);
      expect((await plugin('doctor')).stdout).toMatch(/don't run the installer.* until n2 has rejoined/);
      expect(etcdctl('get /late/ --prefix --keys-only').match(/late/g)).toHaveLength(4);
      expect(etcdctl('put /after x')).toBe('OK\n');
    } finally {
      await cluster.stop();
    }
  },
  300_000,
);
