/**
 * With authentication enabled, a current etcd refuses even the agent's status request. The cluster still has quorum,
 * and no command may claim otherwise.
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { etcdAuthHint } from '../../core/base/protocol/auth-required.ts';
import type { StatusDocument } from '../../plugin/status/document.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach } from '../support/local/tier.ts';

const consent = '--yes --cluster-name local';

// etcd uses the client certificate's name as the user name, and its error for an unknown user differs between versions.
const withCertificate = 'with a certificate that names no user';
describeEach(['without a certificate', withCertificate], [withCertificate])('an agent %s', (how) => {
  const etcdTls = how === withCertificate;
  const work = temporaryFolder();
  let cluster: LocalCluster;
  const plugin = (line: string) => runPlugin(line.split(' '), { environment: cluster.environment, cwd: work });

  beforeAll(async () => {
    const etcdDirectory = await directoryOfEtcd('testing');
    cluster = await startLocalCluster({ directory: work, etcdDirectory, tls: true, etcdTls });
    const { clientUrl, directory } = cluster.member('n1');
    const pki = etcdTls ? ['--cacert=pki/ca.crt', '--cert=pki/peer.crt', '--key=pki/peer.key'] : [];
    for (const line of ['user add root:only-for-this-test', 'user grant-role root root', 'auth enable']) {
      const argv = [`--endpoints=${clientUrl}`, ...pki, ...line.split(' ')];
      execFileSync(join(etcdDirectory, 'etcdctl'), argv, { cwd: directory, stdio: 'pipe', timeout: 20_000 });
    }
  }, 60_000);
  afterAll(() => cluster.stop());

  test.each(['status', 'doctor', 'member list', 'alarm list', 'defrag --dry-run', 'member rejoin n2 --dry-run'])(
    '%s reports neither an unresponsive member nor lost quorum',
    async (line) => {
      const { code, stdout, stderr } = await plugin(line);
      expect([0, 1, 3, 5]).toContain(code);
      if (code !== 0) {
        expect(stdout + stderr).toMatch(/authentication is enabled|cannot tell whether there is a quorum/);
      }
      expect(stdout + stderr).not.toMatch(/does not answer|no member|no quorum|quorum (is )?lost/i);
    },
  );

  test.each(['status', 'doctor'])('%s explains how to give the agent access', async (line) => {
    expect((await plugin(line)).stdout).toContain(String(etcdAuthHint));
  });

  test('recover refuses, and stops no member', async () => {
    const { stderr } = expectCode(await plugin(`recover ${consent}`), 5);
    expect(stderr).toMatch(/authentication is enabled|quorum is not lost/);
    expect(cluster.members.map(({ etcd }) => etcd.exitCode ?? etcd.signalCode)).toEqual([null, null, null]);
  });

  test('still reports the authentication error of the other members when one member is down', async () => {
    await cluster.killEtcd('n1');
    await cluster.untilHealthy('n2', 'n3');
    const { members } = JSON.parse((await plugin('status -o json')).stdout) as StatusDocument;
    expect(members.map(({ status }) => status === 'wants a user')).toEqual([false, true, true]);
    expect((await plugin('status')).stdout).toMatch(/^n2 .* authentication required /m);
  });
});
