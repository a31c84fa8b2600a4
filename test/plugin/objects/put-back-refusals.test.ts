/** Each refusal to put an object back, beside the nearest case that is allowed. The API server is a list of objects. */
import { afterEach, expect, jest, test } from '@jest/globals';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { KubernetesApi } from '../../../plugin/connect/kubeconfig/kubernetes-api.ts';
import { readObjectsToRestore } from '../../../plugin/objects/find-old-objects.ts';
import { decodeObjectToRestore, type ObjectToRestore } from '../../../plugin/objects/old-object.ts';
import type { ObjectToApply } from '../../../plugin/objects/put-back-form.ts';
import { restoreAllObjects } from '../../../plugin/objects/run-put-back.ts';
import { openScreen } from '../report/screen.ts';

afterEach(() => void jest.restoreAllMocks());

const objectOf = (kind: string, fields: object = {}, metadata: object = {}): ObjectToApply => ({
  apiVersion: { StatefulSet: 'apps/v1', Job: 'batch/v1' }[kind] ?? 'v1',
  kind,
  metadata: {
    name: 'shop',
    ...(!['Namespace', 'PersistentVolume'].includes(kind) && { namespace: 'shop' }),
    ...metadata,
  },
  ...fields,
});
const toRestore = (object: ObjectToApply): ObjectToRestore => ({
  resource: `${object.kind.toLowerCase()}s`,
  key: '',
  object,
  unknownFields: [],
  unreadable: undefined,
  complete: () => Promise.resolve(object),
});
const commandInput = (flags: object = {}, { terminal } = openScreen()) => ({
  resource: 'namespaces',
  name: 'shop',
  flags: { server: 'http://127.0.0.1:1', etcdPrefix: '/registry', differentCluster: 'prod', ...flags },
  origin: { title: 'prod.db', name: 'prod' },
  context: { terminal, signal: new AbortController().signal, environment: { KUBECONFIG: '/nonexistent' } },
  commandFor: () => 'put-back',
});

/** Puts back the objects. The last one is the one that the user named. @returns the failure, the kinds that were written, and the output. */
async function putBack(objects: readonly ObjectToRestore[], live: readonly ObjectToApply[], overwrite = true) {
  const written: string[] = [];
  const api = KubernetesApi.prototype;
  jest.spyOn(api, 'isNamespaced').mockResolvedValue(true);
  jest
    .spyOn(api, 'read')
    .mockImplementation(({ kind }) =>
      Promise.resolve([...live, objectOf('Namespace')].find((each) => each.kind === kind)),
    );
  jest.spyOn(api, 'get').mockResolvedValue({ items: live.filter(({ kind }) => kind === 'PersistentVolume') });
  jest.spyOn(api, 'merge').mockImplementation(({ kind = '' }) => Promise.resolve(void written.push(kind)));
  for (const verb of ['create', 'replace'] as const) {
    jest.spyOn(api, verb).mockImplementation((object, { dryRun }) => {
      if (!dryRun) written.push(object.kind ?? '');
      // Like Kubernetes before 1.21, this server can't suspend a Job.
      if (object.kind === 'Job') return Promise.resolve({ ...object, spec: {} });
      return Promise.resolve({ ...object, unknownField: undefined });
    });
  }
  const all = { target: objects.at(-1), all: objects };
  const screen = openScreen();
  const failure = await catchFailure(restoreAllObjects(all as never, commandInput({ overwrite }, screen) as never));
  await screen.terminal.flush();
  return { failure, written, output: screen.written.stdout + screen.written.stderr };
}

const deleting = { deletionTimestamp: '2026-11-21T08:00:00Z' };
const config = (colour: string, metadata = {}) => objectOf('ConfigMap', { data: { colour } }, metadata);
const ownerReferences = [{ apiVersion: 'apps/v1', kind: 'ReplicaSet', name: 'shop', uid: '1', controller: true }];
const replicaSet = objectOf('ReplicaSet', {}, { uid: '1' });
const volumeOf = (name: string) => objectOf('PersistentVolume', { spec: { claimRef: { namespace: 'shop', name } } });
const claim = objectOf('PersistentVolumeClaim', { spec: { volumeName: 'shop' } });
const statefulSet = (replicas: number, whenScaled = 'Delete') =>
  objectOf('StatefulSet', { spec: { replicas, persistentVolumeClaimRetentionPolicy: { whenScaled } } });
const token = objectOf(
  'Secret',
  { type: 'kubernetes.io/service-account-token' },
  { annotations: { 'kubernetes.io/service-account.name': 'shop' } },
);
const finished = { status: { phase: 'Succeeded' } };

test.each<[what: string, old: ObjectToApply, live: ObjectToApply[], reason: Reason]>([
  ['an object that is being deleted', config('red'), [config('blue', deleting)], 'being-deleted'],
  ['an object whose owner was deleted', config('red'), [config('blue', { ownerReferences })], 'being-deleted'],
  [
    'an object in a namespace that is being deleted',
    config('red'),
    [objectOf('Namespace', {}, deleting)],
    'being-deleted',
  ],
  ['a volume whose claim is being deleted', volumeOf('shop'), [objectOf(claim.kind, {}, deleting)], 'being-deleted'],
  [
    'a volume whose namespace is being deleted',
    volumeOf('shop'),
    [objectOf('Namespace', {}, deleting)],
    'being-deleted',
  ],
  ['a volume that another claim has now', volumeOf('shop'), [volumeOf('other')], 'volume-taken'],
  ["a StatefulSet that would delete replicas' claims", statefulSet(1), [statefulSet(3)], 'put-back-harmful'],
  ['a finished Pod', objectOf('Pod', finished), [], 'put-back-harmful'],
  ['a Pod that has a controller', objectOf('Pod', {}, { ownerReferences }), [replicaSet], 'put-back-harmful'],
  ["a finished Job that can't be suspended", objectOf('Job', finished), [], 'put-back-harmful'],
  ['a token without its account', token, [], 'put-back-harmful'],
])('refuses %s', async (_, old, live, reason) => {
  expect(await putBack([toRestore(old)], live)).toMatchObject({ failure: { reason, exit: 5 }, written: [] });
});

test.each<[what: string, old: ObjectToApply, live: ObjectToApply[]]>([
  ['an object that has changed', config('red'), [config('blue')]],
  ['a claim whose volume waits for it', claim, [volumeOf('shop')]],
  ['a StatefulSet with more replicas', statefulSet(3), [statefulSet(1)]],
  ["a StatefulSet that keeps replicas' claims", statefulSet(1, 'Retain'), [statefulSet(3, 'Retain')]],
  ['a Pod on its own', objectOf('Pod'), []],
  ['a token whose account exists', token, [objectOf('ServiceAccount')]],
])('puts back %s', async (_, old, live) => {
  expect(await putBack([toRestore(old)], live)).toMatchObject({ failure: 0, written: [old.kind] });
});

test('overwrites nothing without --overwrite', async () => {
  expect(await putBack([toRestore(config('red'))], [config('blue')], false)).toMatchObject({
    failure: { reason: 'object-exists' },
    written: [],
  });
});

test.each([
  ['that differs from the live one', { data: { password: 'hunter2' } }, 'data.password: changed'],
  ['that the API server drops', { unknownField: 'hunter2' }, 'did not keep unknownField: changed'],
])("doesn't show a Secret's value %s", async (_, fields, expectedLine) => {
  const live = objectOf('Secret', { data: { password: 'hunter3' } });
  const { output } = await putBack([toRestore(objectOf('Secret', fields))], [live]);
  expect(output).not.toContain('hunter');
  expect(output).toContain(expectedLine);
});

test.each([
  ['back from another claim', volumeOf('other')],
  ['if that is being deleted', objectOf('PersistentVolume', {}, deleting)],
])("creates a claim, but doesn't take its volume %s", async (_, volume) => {
  expect(await putBack([toRestore(claim)], [volume])).toMatchObject({
    failure: { reason: 'not-all-put-back' },
    written: ['PersistentVolumeClaim'],
  });
});

const pendingClaim = objectOf('PersistentVolumeClaim', { spec: {} }, { uid: 'old' });
const releasedVolume = (uid: string, name = 'disk') =>
  objectOf(
    'PersistentVolume',
    {
      spec: { claimRef: { namespace: 'shop', name: 'shop', uid }, persistentVolumeReclaimPolicy: 'Retain' },
      status: { phase: 'Released' },
    },
    { name },
  );

test('gives a claim that was still Pending the volume that has its old UID', async () => {
  expect(await putBack([toRestore(pendingClaim)], [releasedVolume('old')])).toMatchObject({
    failure: 0,
    written: ['PersistentVolume', 'PersistentVolumeClaim'],
    output: expect.stringContaining('persistentvolumes/disk rebound'),
  });
  expect(jest.spyOn(KubernetesApi.prototype, 'create').mock.lastCall?.[0]).toMatchObject({
    spec: { volumeName: 'disk' },
  });
});

test.each([
  ['a volume with the UID of another claim', [releasedVolume('other')], 'disk'],
  ['two volumes with its old UID', [releasedVolume('old'), releasedVolume('old', 'twin')], 'disk, twin'],
])("reports, but doesn't give a claim that was still Pending, %s", async (_, volumes, names) => {
  expect(await putBack([toRestore(pendingClaim)], volumes)).toMatchObject({
    written: ['PersistentVolumeClaim'],
    output: expect.stringContaining(`were left as they are: ${names}\n`),
  });
});

test('a claim that was still Pending keeps the volume that it has been bound to since', async () => {
  expect(await putBack([toRestore(pendingClaim)], [claim])).toMatchObject({ failure: 0, written: [] });
});

test("doesn't start a StatefulSet on empty volumes if its claim couldn't be put back", async () => {
  const set = objectOf('StatefulSet', { spec: { volumeClaimTemplates: [{ metadata: { name: 'data' } }] } });
  const itsClaim = { ...claim, metadata: { ...claim.metadata, name: 'data-shop-0' } };
  const complete = () => Promise.reject(new Failure({ reason: 'value-undecodable', what: 'it is damaged' }));
  expect(await putBack([{ ...toRestore(itsClaim), complete }, toRestore(set)], [])).toMatchObject({
    failure: { reason: 'not-all-put-back' },
    written: [],
  });
});

const stored = (key: string, value: string) => ({ key, value: Buffer.from(value), createRevision: 2, modRevision: 2 });

test.each<[what: string, value: string, reason: Reason]>([
  ['is encrypted', 'k8s:enc:aescbc:v1:key1:secret', 'value-encrypted'],
  ["isn't an object", 'text', 'value-undecodable'],
  ['is in no backup', '', 'history-incomplete'],
])('refuses an object whose old value %s', async (_, value, reason) => {
  const context = { ...commandInput(), history: { revision: 2, caveatsOf: () => undefined } };
  const old = decodeObjectToRestore(stored('/registry/secrets/shop/shop', value), context as never);
  expect(await putBack(old ? [old] : [], [])).toMatchObject({ failure: { reason }, written: [] });
});

test('refuses an old state in which the namespace was already being deleted', async () => {
  const key = stored('/registry/namespaces/shop', JSON.stringify(objectOf('Namespace', {}, deleting)));
  const reader = { title: 'the snapshot', find: () => Promise.resolve(key), keys: () => ReadableStream.from([]) };
  await expect(readObjectsToRestore(reader as never, commandInput() as never)).rejects.toMatchObject({
    reason: 'half-deleted',
  });
});
