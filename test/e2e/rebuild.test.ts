/** Rebuilds a lost cluster on three bare machines, from nothing but a bucket. */
import { describe, expect, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { bridge } from '../lab/where.ts';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { makeBucket, startSwift, type SwiftServer } from '../integration/stores/swift-server.ts';
import { testAll } from '../support/local/tier.ts';
import { encrypts } from './encrypts.ts';
import { becomesAnother, expectWholeAtNewAddresses } from './rebuilding.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import type { Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { useStageToSpoil } from './own-lab.ts';

const bucket = 's3://etcd-backups/demo';

/** A workload that must survive the rebuild, and a Node object for a worker, since the default lab has none. */
const workload = {
  apiVersion: 'apps/v1',
  kind: 'Deployment',
  metadata: { name: 'shop' },
  spec: {
    selector: { matchLabels: { app: 'shop' } },
    template: {
      metadata: { labels: { app: 'shop' } },
      spec: {
        hostNetwork: true,
        automountServiceAccountToken: false,
        tolerations: [{ operator: 'Exists' }],
        containers: [{ name: 'shop', image: 'k8s.gcr.io/pause:3.2', args: ['the-shop-is-open'] }],
      },
    },
  },
};
const worker = { apiVersion: 'v1', kind: 'Node', metadata: { name: 'worker-9' } };

describe('rebuild', () => {
  let stage: Stage;
  let ssh: SshToNodes;
  let swift: SwiftServer;
  let identity: string;
  let token: string;
  useStageToSpoil({}, async (ready, cleanup) => {
    stage = ready;
    ssh = cleanup.use(await sshToNodes(stage));
    swift = cleanup.adopt(await startSwift({ address: bridge.address }), (server) => server.stop());
    await makeBucket(swift, 'etcd-backups');
    identity = await generateIdentity();
    writeFileSync(join(stage.work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
    const secret = Buffer.alloc(32, 7).toString('base64');
    await Promise.all(stage.lab.nodes.map(({ name }) => stage.shell(name, encrypts(secret))));
    const untilRestarted = 'until pgrep -f encryption-provider-confi[g]; do sleep 0.5; done';
    for (const { name } of stage.lab.nodes) {
      done(await stage.lab.on(name, ['sh', '-c', untilRestarted], { timeoutMs: 120_000 }));
    }
    await stage.lab.untilHealthy({ timeoutMs: 150_000 });
    await stage.kubectl('create', 'secret', 'generic', 'sealed', '--from-literal=word=swordfish');
    const stored = await stage.lab.etcdctl('cp1', ['get', '/registry/secrets/default/sealed']);
    expect(stored.stdout).toContain('k8s:enc:aescbc');
    await stage.kubectl(
      'create',
      'clusterrolebinding',
      'old-token',
      '--clusterrole=view',
      '--serviceaccount=default:default',
    );
    const annotations = { 'kubernetes.io/service-account.name': 'default' };
    const type = 'kubernetes.io/service-account-token';
    const account = { apiVersion: 'v1', kind: 'Secret', type, metadata: { name: 'old', annotations } };
    for (const object of [account, workload, worker]) {
      await stage.shell(
        'cp1',
        `echo '${JSON.stringify(object)}' | kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f -`,
      );
    }
    await untilShopIsOpen();
    const issued = async () =>
      (await stage.kubectl('get', 'secret', 'old', '-o', 'jsonpath={.data.token}')) !== '' || 'no token';
    await until('a token', issued, { timeoutMs: 30_000 });
    const found = await stage.kubectl('get', 'secret', 'old', '-o', 'jsonpath={.data.token}');
    token = Buffer.from(found, 'base64').toString();
    await backUp();
  });

  const untilShopIsOpen = async () => {
    const look = async () => {
      const found = stage.lab.nodes.map(({ name }) => stage.shell(name, 'pgrep -f the-shop-is-ope[n] || true'));
      return (await Promise.all(found)).some((pids) => pids !== '') || 'the shop is closed';
    };
    await until('the workload', look, { timeoutMs: 120_000 });
  };
  const environment = () => ({
    PATH: ssh.PATH,
    AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
    AWS_ENDPOINT_URL_S3: swift.endpoint,
    AWS_REGION: swift.region,
  });
  const plugin = (...argv: string[]) => stage.plugin(argv, { environment: environment() });
  const backUp = async () => {
    const recipient = await identityToRecipient(identity);
    const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--credentials-env'];
    done(await plugin('store', 'add', 'offsite', bucket, ...server, '--encrypt-to', recipient));
    done(await plugin('schedule', 'set', 'main', '--cron', '0 3 * * *', '--store', 'offsite'));
    done(await plugin('schedule', 'run', 'main'));
  };
  const rebuildArguments = [
    'rebuild',
    '--snapshot',
    bucket,
    '--ssh',
    'deploy@ssh-cp1,deploy@ssh-cp2,deploy@ssh-cp3',
    '--identity',
    'key.txt',
  ];
  const rebuild = (...more: string[]) => plugin(...rebuildArguments, ...more);
  /** Runs rebuild and kills it as soon as it prints `words`. */
  const killedAt = async (words: string, ...more: string[]) => {
    const ran = await stage.plugin([...rebuildArguments, ...more], {
      environment: { ...environment(), ...pluginCoordinates },
      meanwhile: (child, output) => {
        child.stderr?.on('data', () => {
          if (output.stderr.includes(words)) child.kill('SIGKILL');
        });
      },
    });
    expect({ signal: ran.signal, said: ran.stderr }).toEqual({ signal: 'SIGKILL', said: ran.stderr });
  };
  /** @param address the address of the first API server. */
  const expectServed = async (address: string) => {
    const kubectl = (...argv: string[]) => stage.kubectl('--server', `https://${address}:6443`, ...argv);
    expect(await kubectl('get', 'secret', 'sealed', '-o', 'jsonpath={.data.word}')).toBe('c3dvcmRmaXNo');
    // With the administrator's kubeconfig, its certificate would be accepted in place of a bad token.
    const onlyToken = ['--kubeconfig=/dev/null', '--insecure-skip-tls-verify', `--token=${token}`];
    expect(await kubectl(...onlyToken, 'get', 'namespaces', '-o', 'name')).toContain('kube-system');
    const { document } = await stage.status(['--access', stage.accessFile]);
    expect(document.members.map(({ status }) => status)).toEqual(['healthy', 'healthy', 'healthy']);
    expect((await plugin('schedule', 'status', '--access', stage.accessFile)).stdout).toMatch(
      /^1 of 1 schedules on time[^]*enough to restore the data, and to rebuild the control plane/,
    );
    await untilShopIsOpen();
    return kubectl;
  };

  test(
    'rebuilds on three wiped machines with the old names and addresses',
    async () => {
      const drill = done(await plugin('drill', `${bucket}/latest`, '--rebuild', '--identity', 'key.txt'));
      expect(drill.stdout).toContain('have everything to rebuild the cluster');
      const refused = expectCode(await rebuild(...consent), 5);
      expect(refused.stderr).toContain('this machine already has files of a control plane');
      await stage.lab.happens('wipe', 'cp1', 'cp2', 'cp3');
      const ran = await rebuild(...consent);
      done(ran);
      expect(ran.stderr).toMatch(/^Saved \S+ to offsite; scheduled backups continue/m);
      expect(ran.stderr).not.toContain('worker-9');
      process.stderr.write(`    rebuilt in ${(ran.tookMs / 1000).toFixed(0)} s\n`);
      await expectServed('10.99.0.11');
      await expectWholeCluster({ lab: stage.lab, run: (argv) => plugin(...argv) });
    },
    3 * caseMs,
  );

  testAll(
    'rebuilds on machines with new names and addresses, after being killed during setup and again during the restore',
    async () => {
      await stage.lab.happens('wipe', 'cp1', 'cp2', 'cp3');
      await Promise.all([1, 2, 3].map((number) => stage.shell(`cp${number}`, becomesAnother(number))));
      // One machine has no kubeadm.
      await stage.shell('cp3', 'rm "$(command -v kubeadm)"');
      const more = ['--endpoint', 'new1:6443', ...consent];
      await killedAt('manifests are in place', ...more);
      await killedAt('start-etcd on', ...more);
      const ran = await rebuild(...more);
      done(ran);
      expect(ran.stderr).toMatch(/^Saved \S+ to offsite; scheduled backups continue/m);
      expect(ran.stderr).toMatch(/Run this for each:\n +ssh -t deploy@worker-9 .*https:\/\/new1:6443/);
      const kubectl = await expectServed('10.99.0.21');
      expect((await kubectl('get', 'nodes', '-o', 'name')).trim().split('\n')).toEqual([
        'node/new1',
        'node/new2',
        'node/new3',
        'node/worker-9',
      ]);
      const records = await kubectl('get', 'configmaps', '-A', '-o', 'yaml');
      expect(records).toContain('controlPlaneEndpoint: new1:6443');
      expect(records).not.toMatch(/server: https:\/\/cp1|advertiseAddress: 10\.99\.0\.1\d/);
      // This worker is only a Node, so its kubelet never connects. doctor advises deleting such a Node.
      await kubectl('delete', 'node', 'worker-9');
      await expectWholeAtNewAddresses(stage);
    },
    3 * caseMs,
  );
});
