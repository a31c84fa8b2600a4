/** Two of three members lose their data, and form an empty cluster that overtakes the third member's index and revision. */
import { expect } from '@jest/globals';
import { kubeSystemKey } from '../../core/data/keyspace/cluster-uid.ts';
import { prefix, Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testRows } from '../support/local/tier.ts';

interface Variant {
  /** Whether the new cluster leaves out the third member, and so has another ID. The third member then keeps running. */
  readonly isPair?: true;
  readonly hasNamespace?: true;
  readonly isStopped?: true;
  readonly command: 'doctor --fix --allow-data-loss' | 'recover --allow-data-loss';
}

const fix = 'doctor --fix --allow-data-loss';
const leaseKey = '/registry/leases/kube-system/kube-scheduler';

testRows<[string, Variant]>({
  usual: [],
  others: [
    ['has the old IDs, and serves', { hasNamespace: true, command: fix }],
    ['has another ID, and serves beside the third member', { isPair: true, hasNamespace: true, command: fix }],
    ['has no kube-system namespace, and has stopped', { isStopped: true, command: fix }],
    ['has no kube-system namespace, and serves', { command: 'recover --allow-data-loss' }],
  ],
})(
  "keeps the third member's data if the new cluster %s",
  async (_, { isPair, hasNamespace, isStopped, command }) => {
    await using stack = new AsyncDisposableStack();
    const directory = temporaryFolder();
    const etcdDirectory = await directoryOfEtcd();
    const cluster = stack.use(await startLocalCluster({ directory, etcdDirectory, tls: true }));
    const scene = new Scene(cluster, etcdDirectory);
    const put = (key: string, value: object) =>
      callEtcd(cluster.member('n1'), 'kv/put', { key: base64(key), value: base64(JSON.stringify(value)) });
    const putNamespace = async (ageMs: number) => {
      const creationTimestamp = `${new Date(Date.now() - ageMs).toISOString().slice(0, 19)}Z`;
      const metadata = { name: 'kube-system', uid: crypto.randomUUID(), creationTimestamp };
      if (hasNamespace) await put(kubeSystemKey, { apiVersion: 'v1', kind: 'Namespace', metadata });
    };
    await putNamespace(86_400_000);
    await scene.write(30);
    await scene.flushed('n3');

    await scene.powerCut();
    for (const node of ['n1', 'n2']) {
      // A running agent would keep etcd from starting on an empty directory.
      await cluster.killAgent(node);
      await cluster.loseData(node);
      if (isPair) await scene.configure(node, (words) => words.map((word) => word.replace(/,n3=.*/, '')));
    }
    await scene.start('n1', 'n2', ...(isPair ? ['n3'] : []));
    for (const node of ['n1', 'n2']) await cluster.restartAgent(node);
    await cluster.untilHealthy('n1', 'n2');
    await putNamespace(0);
    for (let count = 0; count < 80; count += 1) await put(leaseKey, {});
    if (isStopped) await scene.powerCut();

    const { code, stdout, stderr } = await scene.plugin(...command.split(' '), '--yes', '--cluster-name', 'local');
    expect(stdout + stderr).toContain('Recover local from n3');
    // Warnings may remain, such as for the missing backups.
    expectCode({ code, stdout, stderr }, code === 3 ? 3 : 0);
    for (const node of scene.nodes) {
      const keys = (await scene.etcdctl(node, ['get', '/registry/', '--prefix', '--keys-only'])).split('\n');
      expect(keys.filter((key) => key.startsWith(prefix) || key === leaseKey)).toEqual([...scene.written]);
      expect((await scene.etcdctl(node, ['member', 'list'])).match(/, started, .*, false$/gm)).toHaveLength(3);
    }
    // Clients have seen the new cluster's revisions, so none of them may be used again.
    const { header } = (await put('/after', {})) as { header: { revision: string } };
    expect(Number(header.revision)).toBeGreaterThan(82);
  },
  240_000,
);
