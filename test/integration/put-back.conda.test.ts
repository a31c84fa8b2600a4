/**
 * Tests `snapshot put-back` against a real API server and the controllers that bind, release and delete volumes. Each
 * case has its own namespace.
 */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { done, expectCode } from '../support/local/expect-code.ts';
import type { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { object, pods, sceneOn, startForPutBack } from '../support/local/put-back-scene.ts';
import { testAllConcurrent, testRows } from '../support/local/tier.ts';

jest.setTimeout(180_000);

let kubernetes: LocalKubernetes;
const scene = (namespace: string) => sceneOn(kubernetes, namespace);

beforeAll(async () => {
  kubernetes = await startForPutBack();
});
afterAll(() => kubernetes[Symbol.asyncDispose]());

/** Sets up a namespace whose snapshot contains the claim `data`, bound to a volume. */
async function withBoundClaim(namespace: string, policy: string) {
  const here = await scene(namespace);
  await here.create(here.volume(policy), here.claim('data'));
  await here.untilBound('data');
  await here.save();
  return here;
}

describe('volumes', () => {
  testRows({
    concurrent: true,
    usual: [['volume-first', 'pv/volume-first', 0, 'pvc/data']],
    others: [['claim-first', 'pvc/data', 1, 'pv/claim-first']],
  })(
    'rebinds a volume whose reclaim policy is Delete to its new claim (put-back order: %s)',
    async (namespace, first, code, second) => {
      const here = await withBoundClaim(namespace, 'Delete');
      await here.lose('pv');
      await here.until('pvc/data', '{.status.phase}', 'Lost');
      await here.lose('pvc');
      expect(expectCode(await here.putBack(first), code).stdout).toContain(`kubectl etcd snapshot put-back ${second}`);
      done(await here.putBack(second));
      await here.untilBound('data');
      for (const name of [first, second]) {
        expect(done(await here.putBack(name, '--overwrite')).stdout).toMatch(/ unchanged\n$/);
      }
      await here.untilBound('data');
    },
  );

  testAllConcurrent('rebinds a claim that has lost its volume', async () => {
    const here = await withBoundClaim('lost', 'Delete');
    await here.lose('pv');
    await here.until('pvc/data', '{.status.phase}', 'Lost');
    done(await here.putBack('pv/lost'));
    await here.untilBound('data');
  });

  testAllConcurrent('restoring a claim also restores its retained volume', async () => {
    const here = await withBoundClaim('along', 'Retain');
    await here.kubectl('delete', 'pvc/data', 'pv/along');
    expect(done(await here.putBack('pvc/data')).stdout).toBe(
      'persistentvolumes/along created\npersistentvolumeclaims/data created\n',
    );
    await here.untilBound('data');
  });

  testAllConcurrent(
    "--overwrite restores a released volume's Delete policy only after the volume is bound again",
    async () => {
      const here = await withBoundClaim('rescued', 'Delete');
      await here.patch('pv/rescued', { spec: { persistentVolumeReclaimPolicy: 'Retain' } });
      await here.kubectl('delete', 'pvc/data');
      await here.until('pv/rescued', '{.status.phase}', 'Released');
      done(await here.putBack('pvc/data', '--dry-run'));
      expect(expectCode(await here.putBack('pv/rescued', '--overwrite'), 1).stdout).toContain(
        'keeps the reclaim policy Retain',
      );
      done(await here.putBack('pvc/data'));
      await here.untilBound('data');
      expect(done(await here.putBack('pv/rescued', '--overwrite')).stdout).toContain('"Retain" -> "Delete"');
      await here.untilBound('data');
    },
  );

  testAllConcurrent('rebinds the volume of a claim that was still Pending in the snapshot', async () => {
    const here = await scene('pending');
    await here.create(here.claim('data'));
    await here.save();
    await here.create(here.volume('Retain'));
    await here.untilBound('data');
    await here.kubectl('delete', 'namespace/pending');
    await here.until('pv/pending', '{.status.phase}', 'Released');
    expect(done(await here.putBack('namespace/pending')).stdout).toContain('persistentvolumes/pending rebound');
    await here.untilBound('data');
    expect(done(await here.putBack('pvc/data')).stdout).toBe('persistentvolumeclaims/data unchanged\n');
  });

  test.concurrent('a volume is never taken from another claim', async () => {
    const here = await withBoundClaim('taken', 'Retain');
    await here.kubectl('delete', 'pvc/data');
    await here.patch('pv/taken', { spec: { claimRef: null, persistentVolumeReclaimPolicy: 'Retain' } });
    await here.create(here.claim('other'));
    await here.untilBound('other');
    expect(expectCode(await here.putBack('pv/taken', '--overwrite'), 5).stderr).toContain(
      'belongs to the claim taken/other',
    );
    expect(expectCode(await here.putBack('pvc/data', '--overwrite'), 1).stdout).toContain(
      'belongs to the claim taken/other',
    );
    await here.untilBound('other');
  });

  testAllConcurrent('a volume stays reserved if its claim is bound to a different volume', async () => {
    const here = await withBoundClaim('moved', 'Delete');
    await here.lose('pv');
    await here.until('pvc/data', '{.status.phase}', 'Lost');
    await here.lose('pvc');
    await here.create(here.volume('Delete', 'moved-new'), here.claim('data'));
    await here.untilBound('data', 'moved-new');
    for (const name of ['pv/moved', 'pvc/data']) {
      expect(expectCode(await here.putBack(name, '--overwrite'), 1).stdout).toContain('has the volume moved-new now');
    }
    await here.until('pv/moved', '{.status.phase}', 'Available');
    await here.untilBound('data', 'moved-new');
    // Follow the printed advice.
    await here.kubectl('delete', 'pvc/data');
    done(await here.putBack('pvc/data'));
    await here.untilBound('data');
  });

  testAllConcurrent('a volume is not given to a claim that is being deleted', async () => {
    const here = await withBoundClaim('going', 'Delete');
    await here.lose('pv');
    await here.patch('pvc/data', { metadata: { finalizers: ['example.com/hold'] } });
    await here.kubectl('delete', 'pvc/data', '--wait=false');
    for (const name of ['pv/going', 'pvc/data']) {
      expect(expectCode(await here.putBack(name), 5).stderr).toContain('PersistentVolumeClaim data is being deleted');
    }
    expect(await here.kubectl('get', 'pv/going', '--ignore-not-found')).toBe('');
  });

  testRows({ concurrent: true, usual: [['set', 'statefulset/db']], others: [['whole', 'namespace/whole']] })(
    'in the namespace "%s", a StatefulSet starts on its old volume after %s was deleted',
    async (namespace, name) => {
      const here = await scene(namespace);
      await here.create(here.volume('Retain'), here.statefulSet({ whenDeleted: 'Delete' }));
      await here.untilBound('data-db-0');
      await here.until('pvc/data-db-0', '{.metadata.ownerReferences[0].name}', 'db');
      await here.save();
      await here.kubectl('delete', name);
      await here.until(`pv/${namespace}`, '{.status.phase}', 'Released');
      await here.create(here.volume('Retain', `${namespace}-empty`));
      expect(done(await here.putBack(name)).stdout).toContain(`persistentvolumes/${namespace} rebound`);
      await here.untilBound('data-db-0');
      const owner = await here.field('statefulset/db', '{.metadata.uid}');
      expect(await here.field('pvc/data-db-0', '{.metadata.ownerReferences[*].uid}')).toBe(owner);
    },
  );

  test.concurrent('--overwrite does not scale down a StatefulSet that would lose its claims', async () => {
    const here = await scene('scaled');
    await here.create(here.statefulSet({ whenScaled: 'Delete' }));
    await here.save();
    await here.patch('statefulset/db', { spec: { replicas: 2 } });
    const { code, stdout, stderr } = await here.putBack('statefulset/db', '--overwrite');
    expect(code).not.toBe(0);
    expect(stdout + stderr).toContain('Kubernetes would delete the claims');
    expect(await here.field('statefulset/db', '{.spec.replicas}')).toBe('2');
  });

  testAllConcurrent(
    'a VolumeSnapshot points to its old snapshot, and its VolumeSnapshotContent has no stale UID',
    async () => {
      const here = await scene('snap');
      const apiVersion = 'snapshot.storage.k8s.io/v1';
      const volumeSnapshotRef = { name: 'night', namespace: 'snap' };
      await here.create(
        object('VolumeSnapshot', 'night', {
          apiVersion,
          spec: { source: { persistentVolumeClaimName: 'data' } },
          status: { boundVolumeSnapshotContentName: 'content' },
        }),
        object('VolumeSnapshotContent', 'content', {
          apiVersion,
          spec: { source: { volumeHandle: 'disk' }, volumeSnapshotRef: { ...volumeSnapshotRef, uid: 'old' } },
          status: { snapshotHandle: 'snap-1' },
        }),
      );
      await here.save();
      await here.kubectl('delete', 'volumesnapshot/night', 'volumesnapshotcontent/content');
      expect(expectCode(await here.putBack('volumesnapshot/night'), 1).stdout).toContain(
        'put-back volumesnapshotcontent/content',
      );
      done(await here.putBack('volumesnapshotcontent/content'));
      done(await here.putBack('volumesnapshot/night'));
      expect(JSON.parse(await here.field('volumesnapshot/night', '{.spec.source}'))).toEqual({
        volumeSnapshotContentName: 'content',
      });
      expect(JSON.parse(await here.field('volumesnapshotcontent/content', '{.spec}'))).toEqual({
        source: { snapshotHandle: 'snap-1' },
        volumeSnapshotRef,
      });
    },
  );
});

describe('other objects', () => {
  const database = object('Database', 'db', { apiVersion: 'example.com/v1' });
  const ownedBy = (uid: string) => ({
    ownerReferences: [{ apiVersion: 'example.com/v1', kind: 'Database', name: 'db', uid, controller: true }],
  });

  testAllConcurrent('a namespace comes back with everything that controllers do not recreate', async () => {
    const here = await scene('shop');
    await here.create(database, object('ServiceAccount', 'ci'));
    const token = { annotations: { 'kubernetes.io/service-account.name': 'ci' } };
    const template = { spec: { ...pods.template.spec, restartPolicy: 'Never' } };
    await here.create(
      object(
        'Secret',
        'password',
        { stringData: { a: 'b' } },
        ownedBy(await here.field('database/db', '{.metadata.uid}')),
      ),
      object('Secret', 'ci-token', { type: 'kubernetes.io/service-account-token' }, token),
      object('Service', 'outside', { spec: { ports: [{ port: 5432 }] } }),
      object('Endpoints', 'outside', { subsets: [{ addresses: [{ ip: '192.0.2.10' }], ports: [{ port: 5432 }] }] }),
      object('Job', 'migrate', { apiVersion: 'batch/v1', spec: { template } }),
      object('Lease', 'leader', { apiVersion: 'coordination.k8s.io/v1' }),
    );
    const time = '2026-01-01T00:00:00Z';
    const conditions = ['SuccessCriteriaMet', 'Complete'].map((type) => ({ type, status: 'True' }));
    const status = JSON.stringify({ status: { conditions, startTime: time, completionTime: time } });
    await here.kubectl('patch', 'job/migrate', '--subresource=status', '--type=merge', '-p', status);
    const accountOfToken = '{.metadata.annotations.kubernetes\\.io/service-account\\.uid}';
    await here.until('secret/ci-token', accountOfToken, await here.field('sa/ci', '{.metadata.uid}'));
    await here.patch('sa/default', { imagePullSecrets: [{ name: 'registry' }] });
    await here.save();
    await here.kubectl('delete', 'namespace/shop');

    expect(done(await here.putBack('namespace/shop')).stdout).toContain('leases/leader left out: it is out of date\n');
    expect(await here.field('secret/password', '{.metadata.ownerReferences[*].uid}')).toBe(
      await here.field('database/db', '{.metadata.uid}'),
    );
    await here.until('secret/ci-token', accountOfToken, await here.field('sa/ci', '{.metadata.uid}'));
    expect(await here.field('endpoints/outside', '{.subsets[0].addresses[0].ip}')).toBe('192.0.2.10');
    expect(await here.field('sa/default', '{.imagePullSecrets[0].name}')).toBe('registry');
    expect(await here.field('job/migrate', '{.spec.suspend} {.status.completionTime}')).toBe(`false ${time}`);
    expect(done(await here.putBack('namespace/shop')).stdout).not.toMatch(/created|differs/);
  });

  testAllConcurrent('64-bit integers and unusual text come back exactly, and are printed exactly', async () => {
    const here = await scene('exact');
    const data = { tab: '\tindented\nnot indented\n', breaks: 'a\u0085b\u2028c', odd: '\u007f\ufeff\uffff😀' };
    const big = '1234567890123456789';
    const spec = {
      ...pods,
      template: { ...pods.template, spec: { ...pods.template.spec, terminationGracePeriodSeconds: 1 } },
    };
    await here.create(
      object('ConfigMap', 'text', { data }),
      database,
      object('Deployment', 'slow', { apiVersion: 'apps/v1', spec }),
    );
    const setId = (id: string) => here.kubectl('patch', 'database/db', '--type=merge', '-p', `{"id":${id}}`);
    await setId(big);
    await here.kubectl(
      'patch',
      'deploy/slow',
      '-p',
      `{"spec":{"template":{"spec":{"terminationGracePeriodSeconds":${big}}}}}`,
    );
    await here.save();
    const expectAsBefore = async () => {
      expect(JSON.parse(await here.field('cm/text', '{.data}'))).toEqual(data);
      expect(await here.field('database/db', '{.id}')).toBe(big);
      expect(await here.field('deploy/slow', '{..terminationGracePeriodSeconds}')).toBe(big);
    };
    const names = ['cm/text', 'database/db', 'deploy/slow'];
    await here.kubectl('delete', ...names);
    done(await here.putBack('namespace/exact'));
    await setId('1234567890123456788');
    expect(done(await here.putBack('database/db', '--overwrite')).stdout).toContain(`1234567890123456788 -> ${big}`);
    await expectAsBefore();

    await here.kubectl('delete', ...names);
    for (const name of names) {
      const { stdout } = done(await kubernetes.plugin('snapshot', 'get', 'exact.db', name, '-n', 'exact'));
      writeFileSync(join(kubernetes.directory, 'printed.yaml'), stdout);
      await here.kubectl('create', '--validate=false', '-f', 'printed.yaml');
    }
    await expectAsBefore();
  });

  test.concurrent('an object is not given to an owner that is being deleted', async () => {
    const here = await scene('owners');
    await here.create({ ...database, metadata: { name: 'db', finalizers: ['example.com/hold'] } });
    await here.create(object('ConfigMap', 'settings', {}, ownedBy(await here.field('database/db', '{.metadata.uid}'))));
    await here.save();
    await here.kubectl('delete', 'database/db', '--wait=false');
    expect(expectCode(await here.putBack('cm/settings'), 5).stderr).toContain('its owner was deleted: Database db');
    await here.kubectl('delete', 'cm/settings');
    expect(done(await here.putBack('cm/settings')).stderr).toContain(
      'configmaps/settings no longer belongs to Database db',
    );
    expect(await here.field('cm/settings', '{.metadata.ownerReferences}')).toBe('');
  });

  testAllConcurrent('refuses a namespace that is terminating, either now or in the snapshot', async () => {
    const here = await scene('ending');
    await here.create(
      object('ConfigMap', 'held', {}, { finalizers: ['example.com/hold'] }),
      object('ConfigMap', 'free'),
    );
    await here.save();
    await here.kubectl('delete', 'namespace/ending', '--wait=false');
    for (const name of ['namespace/ending', 'cm/free']) {
      expect(expectCode(await here.putBack(name), 5).stderr).toContain('Namespace ending is being deleted');
    }
    await here.save('late');
    const late = await kubernetes.plugin('snapshot', 'put-back', 'namespace/ending', '--snapshot', 'late.db');
    expect(expectCode(late, 5).stderr).toContain('was already being deleted in late.db');
  });

  test.concurrent('--overwrite removes what was added since, and keeps finalizers and addresses', async () => {
    const here = await scene('changed');
    const service = object('Service', 'cart', { spec: { ports: [{ port: 80 }] } });
    await here.create(object('Deployment', 'cart', { apiVersion: 'apps/v1', spec: pods }), service);
    await here.save();
    const spec = { template: { spec: { nodeSelector: { disk: 'none' } } } };
    await here.patch('deploy/cart', { metadata: { finalizers: ['example.com/hold'] }, spec });
    await here.kubectl('delete', 'service/cart');
    await here.create({ ...service, spec: { ports: [{ port: 81 }] } });
    const address = await here.field('service/cart', '{.spec.clusterIP}');
    expect(expectCode(await here.putBack('deploy/cart'), 5).stdout).toContain(
      'nodeSelector: {"disk":"none"} -> nothing',
    );
    done(await here.putBack('namespace/changed', '--overwrite'));
    expect(await here.field('deploy/cart', '{.spec.template.spec.nodeSelector}{.metadata.finalizers[*]}')).toBe(
      'example.com/hold',
    );
    expect(await here.field('service/cart', '{.spec.clusterIP} {.spec.ports[*].port}')).toBe(`${address} 80`);
  });
});
