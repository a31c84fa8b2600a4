/** Tests `snapshot put-back` of typical objects against a real API server. Each case has its own namespace. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { done, expectCode } from '../support/local/expect-code.ts';
import { type LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { definition, object, pods, sceneOn, startForPutBack } from '../support/local/put-back-scene.ts';
import { comparable } from '../support/local/shop.ts';
import { testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import { usualKinds, usualObjects } from '../support/local/usual-objects.ts';

jest.setTimeout(180_000);

let kubernetes: LocalKubernetes;
const scene = (namespace: string) => sceneOn(kubernetes, namespace);

beforeAll(async () => {
  kubernetes = await startForPutBack();
});
afterAll(() => kubernetes[Symbol.asyncDispose]());

type Scene = Awaited<ReturnType<typeof scene>>;
const ownedBy = async (here: Scene, apiVersion: string, kind: string, name: string) => {
  const uid = await here.field(`${kind}/${name}`, '{.metadata.uid}');
  return { ownerReferences: [{ apiVersion, kind, name, uid }] };
};
const deleteAll = (here: Scene, ...names: string[]) => here.kubectl('delete', '--ignore-not-found', ...names);

test('every common kind is restored unchanged, and its field manager can still apply it', async () => {
  const here = await scene('usual');
  const apply = (replicas: number) => {
    const deployment = object('Deployment', 'applied', { apiVersion: 'apps/v1', spec: { ...pods, replicas } });
    writeFileSync(join(kubernetes.directory, 'applied.json'), JSON.stringify(deployment));
    return here.kubectl('apply', '--server-side', '--field-manager=flux', '-f', 'applied.json');
  };
  await apply(2);
  await eventually(() => here.field('sa/default', '{.metadata.name}'));
  await here.create(...usualObjects);
  const contents = async () => comparable(await here.kubectl('get', usualKinds, '-o', 'json'));
  const before = await contents();
  await here.save();
  await here.kubectl('delete', 'namespace/usual');
  expect(done(await here.putBack('namespace/usual')).stdout).not.toMatch(/left out|^ /m);
  expect(await contents()).toEqual(before);
  expect(done(await here.putBack('namespace/usual', '--overwrite')).stdout).toMatch(/^(\S+ unchanged\n)+$/);
  await apply(3);
});

testAll('a Service whose node port is taken keeps its cluster IP, and the new port is reported', async () => {
  const here = await scene('port');
  const service = (name: string) =>
    object('Service', name, { spec: { type: 'NodePort', ports: [{ port: 80, nodePort: 30007 }] } });
  await here.create(service('web'));
  const address = await here.field('service/web', '{.spec.clusterIP}');
  await here.save();
  await here.kubectl('delete', 'service/web');
  await here.create(service('other'));
  expect(done(await here.putBack('service/web')).stdout).toContain('not free: spec.ports[0].nodePort: 30007 ->');
  expect(await here.field('service/web', '{.spec.clusterIP}')).toBe(address);
  expect(expectCode(await here.putBack('service/web', '--overwrite'), 1).stdout).toContain('did not keep spec.ports');
});

testAll('putting back an object restores its dependents, and reports those that were replaced since', async () => {
  const here = await scene('owned');
  await here.create(
    object('Deployment', 'cart', { apiVersion: 'apps/v1', spec: pods }),
    object('ServiceAccount', 'ci'),
  );
  const owner = await ownedBy(here, 'apps/v1', 'Deployment', 'cart');
  const token = { annotations: { 'kubernetes.io/service-account.name': 'ci' } };
  await here.create(
    object('ConfigMap', 'settings', {}, owner),
    object('Secret', 'password', { stringData: { a: 'old' } }, owner),
    object('Secret', 'ci-token', { type: 'kubernetes.io/service-account-token' }, token),
  );
  await eventually(async () => expect(await here.field('secret/ci-token', '{.data.token}')).not.toBe(''));
  await here.save();
  await deleteAll(here, 'deploy/cart', 'cm/settings', 'secret/password', 'sa/ci', 'secret/ci-token');
  await here.create(object('Secret', 'password', { stringData: { a: 'new' } }));
  expect(expectCode(await here.putBack('deploy/cart'), 5).stdout).toBe(
    'secrets/password exists, and differs\n  data.a: changed\nconfigmaps/settings created\ndeployments/cart created\n',
  );
  done(await here.putBack('deploy/cart', '--overwrite'));
  const uid = await here.field('deploy/cart', '{.metadata.uid}');
  expect(await here.field('secret/password', '{.data.a} {..ownerReferences[*].uid}')).toBe(`${btoa('old')} ${uid}`);
  expect(done(await here.putBack('sa/ci')).stdout).toContain('serviceaccounts/ci created\nsecrets/ci-token created');
});

testAll('putting back a cluster-scoped owner restores the namespace that it owned, with its contents', async () => {
  const here = await scene('tenant');
  await here.create(object('Tenant', 'one', { apiVersion: 'example.com/v1' }), object('ConfigMap', 'inside'));
  await here.patch('namespace/tenant', { metadata: await ownedBy(here, 'example.com/v1', 'Tenant', 'one') });
  const held = await ownedBy(here, 'v1', 'Namespace', 'tenant');
  await here.create(object('ClusterRole', 'tenant', { apiVersion: 'rbac.authorization.k8s.io/v1' }, held));
  await here.save();
  await here.patch('cm/inside', { metadata: { finalizers: ['example.com/hold'] } });
  await here.kubectl('delete', 'tenant/one');
  expect(expectCode(await here.putBack('clusterrole/tenant'), 5).stderr).toContain('its owner was deleted');
  await here.patch('cm/inside', { metadata: { finalizers: null } });
  await deleteAll(here, 'namespace/tenant', 'clusterrole/tenant');
  expect(done(await here.putBack('tenant/one')).stdout).toContain('configmaps/inside created');
  expect(await here.field('clusterrole/tenant', '{..ownerReferences[*].uid}')).toBe(
    await here.field('namespace/tenant', '{.metadata.uid}'),
  );
});

testAll('a field that the schema no longer has is reported as lost', async () => {
  const here = await scene('pruned');
  await here.create(definition('example.com', 'Gadget', 'Namespaced'));
  await here.kubectl('wait', '--for=condition=Established', 'crd/gadgets.example.com');
  await here.create(object('Gadget', 'one', { apiVersion: 'example.com/v1', size: 3 }));
  await here.save();
  const schema = { openAPIV3Schema: { type: 'object' } };
  await here.patch('crd/gadgets.example.com', {
    spec: { versions: [{ name: 'v1', served: true, storage: true, schema }] },
  });
  await here.until('gadget/one', '{.size}', '');
  await here.kubectl('delete', 'gadget/one');
  for (const outcome of ['created', 'unchanged']) {
    expect(expectCode(await here.putBack('gadget/one'), 1).stdout).toBe(
      `gadgets.example.com/one ${outcome}\n  incomplete: the API server did not keep size: 3 -> nothing\n`,
    );
  }
});

testAll('--overwrite restores finalizers, lists those added since, and gives advice for immutable fields', async () => {
  const here = await scene('fixed');
  const fixed = (a: string) => object('ConfigMap', 'fixed', { immutable: true, data: { a } });
  await here.create(fixed('old'), object('ConfigMap', 'held', {}, { finalizers: ['example.com/old'] }));
  await here.save();
  await here.patch('cm/held', { metadata: { finalizers: ['example.com/new'] } });
  await here.kubectl('delete', 'cm/fixed');
  await here.create(fixed('new'));
  const { stdout } = expectCode(await here.putBack('namespace/fixed', '--overwrite'), 1);
  expect(stdout).toContain('it keeps the finalizer example.com/new, which was added since');
  expect(await here.field('cm/held', '{.metadata.finalizers[*]}')).toBe('example.com/new example.com/old');
  const [, deletion = '', again = ''] = /to replace it: kubectl (.*) && kubectl etcd (.*)/.exec(stdout) ?? [];
  await kubernetes.kubectl(...deletion.split(' '));
  done(await kubernetes.plugin(...again.split(' ')));
  expect(await here.field('cm/fixed', '{.data.a}')).toBe('old');
});
