/**
 * Tests `history` and `undelete` against a real API server, its controllers, and three members. The cases build on each
 * other.
 */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { done, expectCode } from '../support/local/expect-code.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { definition } from '../support/local/put-back-scene.ts';
import { testAll } from '../support/local/tier.ts';
import { comparable, shopKinds, shopObjects, widgetDefinition } from '../support/local/shop.ts';
import { eventually } from '../support/local/until.ts';

jest.setTimeout(240_000);

type Shown = { readonly versions: readonly { readonly revision: number; readonly manager: string | null }[] };

let kubernetes: LocalKubernetes;
const kubectl = (line: string) => kubernetes.kubectl(...line.split(' '));
const plugin = (line: string) => kubernetes.plugin(...line.split(' '));
const contents = async (namespace: string) => comparable(await kubectl(`get ${shopKinds} -n ${namespace} -o json`));
const untilBound = () =>
  eventually(async () => expect(await kubectl('get pvc data-db-0 -n shop -o jsonpath={.status.phase}')).toBe('Bound'));

async function compact(): Promise<void> {
  const { header } = JSON.parse(await kubernetes.etcdctl('get', 'x', '-w', 'json')) as { header: { revision: number } };
  await kubernetes.etcdctl('compact', '--physical', String(header.revision));
}

beforeAll(async () => {
  kubernetes = await LocalKubernetes.start(3);
  await kubernetes.startApiServer();
  await kubernetes.create('default', widgetDefinition);
  await kubectl('wait --for=condition=Established crd --all');
  const forVolumes = ['persistentvolume-binder', 'pvc-protection', 'pv-protection', 'statefulset'];
  kubernetes.startControllers([...forVolumes, 'namespace', 'garbagecollector', 'serviceaccount', 'job']);
  await kubectl('create namespace shop');
  await kubernetes.create('shop', ...shopObjects({ image: 'example.com/a', path: join(kubernetes.directory, 'disk') }));
  // There is no kubelet, so finish the Job's pod by hand.
  await eventually(async () => {
    const pod = (await kubectl('get pods -n shop -l job-name=migrate -o name')).trim();
    await kubectl(`patch ${pod} -n shop --subresource=status --type=merge -p {"status":{"phase":"Succeeded"}}`);
  });
  await kubectl('wait job/migrate -n shop --for=condition=Complete --timeout=60s');
  await untilBound();
});
afterAll(() => kubernetes[Symbol.asyncDispose]());

test('history shows each version after compaction, and omits failed writes and secret values', async () => {
  await kubectl('create secret generic key --from-literal=a=first');
  await expect(kubectl('create secret generic key --from-literal=b=refused')).rejects.toThrow('already exists');
  await kubectl('patch secret key --field-manager=anna -p {"stringData":{"a":"second"}}');
  await kubectl('delete secret key');
  await compact();
  const { stdout } = done(await plugin('history secret/key -o json'));
  const { versions } = JSON.parse(stdout) as Shown;
  expect(versions).toMatchObject([
    { event: 'created', manager: 'kubectl-create', source: expect.stringMatching(/^log on n\d$/) },
    { event: 'changed', manager: 'anna', changes: ['data.a: changed'] },
    { event: 'deleted' },
  ]);
  expect(stdout).not.toContain(btoa('second'));
  done(await plugin('undelete secret/key'));
  expect(await kubectl('get secret key -o jsonpath={.data}')).toBe(`{"a":"${btoa('second')}"}`);
  done(await plugin(`undelete secret/key --overwrite --revision ${versions[0]?.revision ?? 0}`));
  expect(await kubectl('get secret key -o jsonpath={.data}')).toBe(`{"a":"${btoa('first')}"}`);
  const typo = expectCode(await plugin('undelete secret/typo -o json'), 1);
  expect(typo.stderr).toContain('searched log on n1');
  expect(JSON.parse(typo.stdout)).toMatchObject([{ object: 'secret/typo', error: { reason: 'nothing-found' } }]);
});

test('history names the client that scaled a Deployment, and nobody for the binding of a pod', async () => {
  await kubectl('create deployment cart --image=example.com/a --field-manager=helm');
  for (const replicas of [2, 3]) await kubectl(`scale deploy/cart --replicas ${replicas}`);
  await kubectl('run web --image=example.com/a --field-manager=helm');
  const target = { kind: 'Node', name: 'n1' };
  await kubernetes.create('default', { apiVersion: 'v1', kind: 'Binding', metadata: { name: 'web' }, target });
  const managersOf = async (name: string) =>
    (JSON.parse(done(await plugin(`history ${name} -o json`)).stdout) as Shown).versions.map(({ manager }) => manager);
  expect(await managersOf('deploy/cart')).toEqual(['helm', 'kubectl', 'kubectl']);
  expect(await managersOf('pod/web')).toEqual(['helm', null]);
});

test('a custom resource gets its status back, and a copy says that it has none', async () => {
  const vault = definition('example.com', 'Vault', 'Namespaced');
  const versions = vault.spec.versions.map((version) => ({ ...version, subresources: { status: {} } }));
  await kubernetes.create('default', { ...vault, spec: { ...vault.spec, versions } });
  await kubectl('wait --for=condition=Established crd/vaults.example.com');
  await kubernetes.create('default', { apiVersion: 'example.com/v1', kind: 'Vault', metadata: { name: 'one' } });
  const status = { externalId: 'abc-123', observedGeneration: 1 };
  await kubectl(`patch vault/one --subresource=status --type=merge -p ${JSON.stringify({ status })}`);
  await kubectl('delete vault/one');
  done(await plugin('undelete vault/one'));
  expect(JSON.parse(await kubectl('get vault/one -o jsonpath={.status}'))).toEqual({
    ...status,
    observedGeneration: 0,
  });
  expect(done(await plugin('undelete vault/one --to-namespace kube-public')).stdout).toContain('status is left out');
  expect(await kubectl('get vault/one -n kube-public -o jsonpath={.status}')).toBe('');
});

test("another cluster's objects are refused until the user names that cluster", async () => {
  // The other cluster shares this etcd, under a prefix of its own.
  const store = (key: string, kind: string, metadata: object) =>
    kubernetes.etcdctl('put', `/other/${key}`, JSON.stringify({ apiVersion: 'v1', kind, metadata }));
  await store('namespaces/kube-system', 'Namespace', { name: 'kube-system', uid: 'other' });
  await store('secrets/default/theirs', 'Secret', { name: 'theirs', namespace: 'default', uid: '1' });
  done(await plugin('snapshot save other.db'));
  await kubernetes.etcdctl('del', '/other/secrets/default/theirs');
  for (const command of ['snapshot put-back secret/theirs --snapshot other.db', 'undelete secret/theirs']) {
    const { stdout, stderr } = expectCode(await plugin(`${command} --etcd-prefix /other -o json`), 5);
    expect(JSON.parse(stdout)).toMatchObject([{ outcome: 'failed', error: { reason: 'different-cluster' } }]);
    expect(await kubectl('get secret theirs --ignore-not-found')).toBe('');
    done(await plugin(`${command} --etcd-prefix /other ${/--different-cluster \S+/.exec(stderr)?.[0] ?? ''}`));
    await kubectl('delete secret theirs');
  }
});

testAll('restores the last accepted value, not one that etcd refused during an alarm', async () => {
  const setTo = (value: string) => kubectl(`patch configmap full -p {"data":{"v":"${value}"}}`);
  await kubectl('create configmap full --from-literal=v=first');
  await fetch(`${kubernetes.cluster.member('n1').clientUrl}/v3/maintenance/alarm`, {
    method: 'POST',
    body: JSON.stringify({ action: 'ACTIVATE', alarm: 'NOSPACE', memberID: '1' }),
  });
  await expect(setTo('refused')).rejects.toThrow('space exceeded');
  await kubernetes.etcdctl('alarm', 'disarm');
  await setTo('accepted');
  await kubectl('delete configmap full');
  await compact();
  done(await plugin('undelete configmap/full'));
  expect(await kubectl('get configmap full -o jsonpath={.data.v}')).toBe('accepted');
});

test('restores a namespace and its CRD from the log, without rerunning a finished Job', async () => {
  const before = await contents('shop');
  await kubernetes.create('default', { apiVersion: 'v1', kind: 'Node', metadata: { name: 'replaced' } });
  await kubectl('delete namespace/shop');
  await kubectl('delete crd/widgets.example.com');
  await compact();
  const brief = done(await plugin('history --deleted')).stdout;
  expect(brief).toMatch(/^NAMESPACE.*\nshop .* namespaces\/shop [^]*\nNot shown: .*pods/);
  const listed = done(await plugin('history --deleted -n shop -o wide')).stdout;
  expect(listed).toMatch(/^shop +StatefulSet db +pods\/db-0 .* log on n\d +found$/m);
  await kubectl('cordon replaced');
  await kubectl('delete node/replaced');
  expect(done(await plugin('undelete namespace/shop --dry-run')).stdout).toContain('widgets.example.com/big would be');
  const { stdout, stderr } = done(await plugin('undelete namespace/shop'));
  expect(stderr).toMatch(
    /^Using namespaces\/shop .* from: .*log on n\d[^]*\nPut back \d+ objects.* Kubernetes recreates \d+ others .*\n$/m,
  );
  expect(stderr).not.toContain('minions/replaced');
  expect(brief + stdout).not.toContain('pods/db-0');
  await untilBound();
  expect(await contents('shop')).toEqual(before);
  expect(await kubectl('get job migrate -n shop -o jsonpath={.status.succeeded}')).toBe('1');
  expect(await kubectl('get pods -n shop -l job-name=migrate -o name')).toBe('');
});

testAll("a copy in another namespace reuses neither the original's volume nor its address", async () => {
  done(await plugin('snapshot save copy.db'));
  const { stdout } = expectCode(
    await plugin('snapshot put-back namespace/shop --snapshot copy.db --to-namespace twin'),
    1,
  );
  expect(stdout.match(/failed|incomplete.*/g)).toEqual([expect.stringContaining('the copy gets an empty volume')]);
  expect(stdout).toContain('secrets/sh.helm.release.v1.shop.v1 left out');
  expect(await kubectl('get pv disk -o jsonpath={.spec.claimRef.namespace}/{.status.phase}')).toBe('shop/Bound');
  expect(await kubectl('get rolebinding reader -n twin -o jsonpath={.subjects[0].namespace}')).toBe('twin');
  expect(await kubectl('get pods -n twin -l job-name=migrate -o name')).toBe('');
  expectCode(await plugin('snapshot put-back pv/disk --snapshot copy.db --to-namespace twin'), 2);
});

testAll('restores a custom resource together with the Secret that was garbage-collected with it', async () => {
  const uid = await kubectl('get widget big -n shop -o jsonpath={.metadata.uid}');
  const ownerReferences = [{ apiVersion: 'example.com/v1', kind: 'Widget', name: 'big', uid, controller: true }];
  await kubernetes.create('shop', { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'made', ownerReferences } });
  await kubectl('delete widget big -n shop');
  await kubectl('delete secret made -n shop --ignore-not-found');
  expect(done(await plugin('undelete wd/big -n shop')).stdout).toBe(
    'secrets/made created\nwidgets.example.com/big created\n',
  );
  expect(await kubectl('get secret made -n shop -o jsonpath={..ownerReferences[*].uid}')).toBe(
    await kubectl('get widget big -n shop -o jsonpath={.metadata.uid}'),
  );
});

testAll(
  'a StatefulSet from a deleted namespace gets its claim back, although the claim was deleted first',
  async () => {
    const uid = await kubectl('get namespace shop -o jsonpath={.metadata.uid}');
    const ownerReferences = [{ apiVersion: 'v1', kind: 'Namespace', name: 'shop', uid }];
    const role = { apiVersion: 'rbac.authorization.k8s.io/v1', kind: 'ClusterRole' };
    await kubernetes.create('default', { ...role, metadata: { name: 'of-shop', ownerReferences } });
    await kubectl('create configmap just-before -n shop');
    await kubectl('delete configmap just-before -n shop');
    await kubectl('delete namespace/shop');
    await kubectl('delete clusterrole of-shop --ignore-not-found');
    await compact();
    expect(expectCode(await plugin('undelete sts/db -n shop'), 1).stderr).toContain(
      'first: kubectl create namespace shop',
    );
    await kubectl('create namespace shop');
    expect(done(await plugin('undelete sts/db -n shop')).stdout).toContain('persistentvolumeclaims/data-db-0 created');
    await untilBound();

    const { stdout, stderr } = expectCode(await plugin('undelete namespace/shop --overwrite'), 3);
    expect(stdout).toContain('clusterroles/of-shop created');
    const advice = /to bring them back too: kubectl etcd (.*)/.exec(stderr)?.[1] ?? '';
    expect((await plugin(advice)).stdout).toContain('configmaps/just-before created');
    await kubectl('get clusterrole/of-shop configmap/just-before -n shop');
  },
);

testAll(
  "an object older than one member's log is found in another log or a backup, or is reported as lost",
  async () => {
    await kubectl('create namespace old');
    await kubectl('create secret generic early -n old --from-literal=a=b');
    done(await plugin('snapshot save --store ./store'));
    const walOf = (node: string) => join(kubernetes.cluster.member(node).directory, 'data/member/wal');
    const segments = (node: string) => readdirSync(walOf(node)).filter((file) => file.endsWith('.wal'));
    // Deletes a member's oldest log segment, as etcd would after four more segments.
    const purge = (node: string) => rmSync(join(walOf(node), segments(node).sort()[0] ?? ''));
    const ballast = { apiVersion: 'v1', kind: 'ConfigMap', data: { a: 'x'.repeat(1_000_000) } };
    for (let count = 0; ['n1', 'n2', 'n3'].some((node) => segments(node).length < 2); count += 1) {
      await kubernetes.create(
        'default',
        ...[0, 1, 2, 3, 4, 5, 6, 7].map((at) => ({ ...ballast, metadata: { name: `b${count}-${at}` } })),
      );
    }
    await kubectl('create configmap late -n old');
    const renewal = 'get lease -n kube-system -o jsonpath={.items[*].spec.renewTime}';
    const renewed = await kubectl(renewal);
    await eventually(async () =>
      expect(Date.parse(await kubectl(renewal))).toBeGreaterThan(Date.parse(renewed) + 11_000),
    );
    await kubectl('delete namespace old');
    await compact();
    purge('n1');
    purge('n3');
    const { versions } = JSON.parse(done(await plugin('history secret/early -n old -o json')).stdout) as Shown;
    expect(versions).toMatchObject([{ event: 'created', source: 'log on n2' }, { event: 'deleted' }]);
    done(await plugin('undelete namespace/old --dry-run'));
    await kubernetes.cluster.killAgent('n2');
    const { stdout, stderr } = expectCode(await plugin('undelete namespace/old'), 1);
    expect(stderr).toContain('warning: skipping the log on n2');
    expect(stdout).toContain('configmaps/late created');
    expect(stdout).toMatch(/secrets\/early failed\n.*no backup or etcd log has the value/);
    expect(done(await plugin('undelete namespace/old --store ./store --allow-unsigned')).stdout).toContain(
      'secrets/early created',
    );
    expect(await kubectl('get configmap/late secret/early -n old -o jsonpath={..data.a}')).toBe(btoa('b'));
  },
);
