import { describe, expect, test } from '@jest/globals';
import { parseKeyName } from '../../../../core/kubernetes/key-name.ts';
import type { EncryptionProvider } from '../../../../core/snapshot/keys/decryptable.ts';
import { dangersOf } from '../../../../plugin/commands/keys/dangers.ts';
import { whyUnreadable, type NewValue, type Surroundings } from '../../../../plugin/commands/keys/unreadable-value.ts';
import { ProtobufWriter } from '../../../bench/protobuf-writer.ts';

const json = (value: object) => Buffer.from(JSON.stringify(value));

describe('keys that the cluster needs', () => {
  const volume = (uid: string, persistentVolumeReclaimPolicy: string, name = 'data') =>
    json({ spec: { persistentVolumeReclaimPolicy, claimRef: { namespace: 'shop', name, uid } } });
  const claim = (uid: string, volumeName: string) => json({ metadata: { uid }, spec: { volumeName } });
  const stored = new Map([
    ['/registry/example.com/widgets/shop/blue', json({})],
    ['/registry/persistentvolumeclaims/shop/data', claim('1', 'disk')],
    ['/registry/persistentvolumeclaims/shop/kept', claim('2', 'retained')],
    ['/registry/persistentvolumes/disk', volume('1', 'Delete')],
    ['/registry/persistentvolumes/retained', volume('2', 'Retain', 'kept')],
  ]);
  const all = [...stored].map(([key, value]) => ({ key, value, createRevision: 1, modRevision: 1 }));
  const reader: Parameters<typeof dangersOf>[1] = {
    keys: ([prefix = '']) => ReadableStream.from(all.filter(({ key }) => key.startsWith(prefix))),
    find: (keys) => Promise.resolve(all.find(({ key }) => keys.includes(key))),
  };
  const definitions = '/registry/apiextensions.k8s.io/customresourcedefinitions';

  test.each<[key: string, value: Buffer | undefined, why: RegExp]>([
    ['/registry/configmaps/shop/cart', undefined, /^$/],
    ['/other/key', Buffer.from('text'), /^$/],
    ['/registry/namespaces/shop', undefined, /objects in the namespace/],
    ['/registry/clusterrolebindings/system:node', undefined, /permissions/],
    ['/registry/clusterrolebindings/anna', undefined, /^$/],
    ['/registry/ranges/serviceips', undefined, /addresses/],
    ['/registry/services/endpoints/default/kubernetes', undefined, /API server/],
    ['compact_rev_key', Buffer.from('1'), /coordinate compaction/],
    [`${definitions}/widgets.example.com`, undefined, /objects of this definition/],
    [`${definitions}/gadgets.example.com`, undefined, /^$/],
    ['/registry/persistentvolumeclaims/shop/data', undefined, /destroy its data/],
    ['/registry/persistentvolumeclaims/shop/data', claim('other', 'disk'), /destroy its data/],
    ['/registry/persistentvolumeclaims/shop/data', claim('1', 'disk'), /^$/],
    ['/registry/persistentvolumeclaims/shop/kept', undefined, /^$/],
    ['/registry/persistentvolumes/disk', volume('stale', 'Delete'), /destroy its data/],
    ['/registry/persistentvolumes/disk', volume('1', 'Delete'), /^$/],
    ['/registry/persistentvolumes/disk', undefined, /^$/],
  ])('case %#: warns only if needed before changing %s', async (key, value, why) => {
    expect((await dangersOf({ key, value, etcdPrefix: '/registry' }, reader)).join()).toMatch(why);
  });
});

describe('values that the API server could not read', () => {
  const metadata = { name: 'a', namespace: 'shop' };
  const of = (apiVersion: string, kind: string) => (fields: object) => json({ apiVersion, kind, metadata, ...fields });
  const [configMap, secret, widget] = [of('v1', 'ConfigMap'), of('v1', 'Secret'), of('example.com/v1', 'Widget')];
  const deployment = (spec: object) => of('apps/v1', 'Deployment')({ spec });
  const container = (fields: object) => deployment({ template: { spec: { containers: [fields] } } });
  const protobuf = (content: (object: ProtobufWriter) => unknown) => {
    const envelope = new ProtobufWriter().message(1, (type) => type.text(1, 'v1').text(2, 'ConfigMap'));
    const whole = envelope.message(2, (object) =>
      content(object.message(1, (own) => own.text(1, 'a').text(3, 'shop'))),
    );
    return Buffer.concat([Buffer.from('k8s\0'), whole.take()]);
  };
  const definition = { spec: { names: { kind: 'Widget' }, versions: [{ name: 'v1' }] } };

  function why(path: string, stored: Buffer, more: Partial<NewValue & Surroundings> = {}): string {
    const name = parseKeyName(`/registry/${path}/shop/a`) ?? { resource: '', namespace: '', name: '' };
    const around = {
      name,
      encryption: null,
      samples: [],
      definition: path.includes('widgets') ? definition : undefined,
    };
    return whyUnreadable({ stored, decrypted: undefined, isOldValue: false, ...more }, { ...around, ...more }) ?? '';
  }

  test.each<[path: string, value: Buffer, why: RegExp]>([
    ['configmaps', configMap({ data: { a: '1' }, immutable: null, newField: 1 }), /^$/],
    ['configmaps', Buffer.from('text'), /not a Kubernetes object.*no configmaps can be listed/],
    ['configmaps', secret({}), /is a Secret/],
    ['configmaps', configMap({ apiVersion: 'apps/v1' }), /apiVersion "apps\/v1"/],
    ['configmaps', configMap({ apiVersion: 'v2' }), /cannot check v2 ConfigMap/],
    ['configmaps', configMap({ apiVersion: undefined }), /apiVersion ""/],
    ['configmaps', configMap({ metadata: { name: 'a', namespace: 'test' } }), /is test\/a/],
    ['configmaps', configMap({ data: { port: 80 } }), /data.port is not a string/],
    ['configmaps', configMap({ data: [] }), /data is not an object/],
    ['configmaps', configMap({ immutable: 'true' }), /immutable is not true or false/],
    ['configmaps', configMap({ metadata: { ...metadata, creationTimestamp: '2026-02-30T00:00:00Z' } }), /not a time/],
    ['configmaps', protobuf((object) => object.text(50, 'newer')), /^$/],
    ['configmaps', protobuf((object) => object.number(2, 7)), /data is damaged/],
    ['configmaps', protobuf(() => undefined).subarray(0, -2), /damaged/],
    ['secrets', secret({ data: { a: 'hunter2' } }), /data.a is not base64/],
    ['deployments', deployment({ replicas: '3' }), /spec.replicas is not a 32-bit integer/],
    ['deployments', deployment({ replicas: 2 ** 31 }), /32-bit/],
    ['deployments', Buffer.from(deployment({ replicas: 3 }).toString().replace('3', '3.0')), /32-bit/],
    ['deployments', container({ resources: { limits: { cpu: 0.5, memory: '1Gi' } } }), /^$/],
    ['deployments', container({ resources: { limits: { memory: '1GB' } } }), /memory is not a quantity/],
    ['deployments', container({ livenessProbe: { httpGet: { port: true } } }), /httpGet.port is not a string or an/],
    ['deployments', container({ args: 'one' }), /containers\[0\].args is not a list/],
    ['deployments', of('apps/v1beta1', 'Deployment')({}), /cannot check/],
    ['example.com/widgets', widget({ spec: 1 }), /^$/],
    ['example.com/widgets', widget({ apiVersion: 'example.com/v2' }), /apiVersion/],
    ['example.com/widgets', widget({ kind: 'Gadget' }), /is a Gadget/],
    ['example.com/widgets', widget({ metadata: { ...metadata, labels: { a: 1 } } }), /labels.a is not a string/],
  ])('case %#: warns only if needed before writing to %s', (path, value, expected) =>
    expect(why(path, value)).toMatch(expected),
  );

  const using = (...providers: EncryptionProvider[]) => ({
    encryption: { file: 'enc.yaml', resources: [{ resources: ['secrets'], providers }] },
  });
  const cbc: EncryptionProvider = { provider: 'aescbc', keyNames: ['k1'] };
  const kms: EncryptionProvider = { provider: 'kms', version: 'v2', keyNames: ['vault'] };
  const identity: EncryptionProvider = { provider: 'identity', keyNames: [] };
  const [byCbc, byKms] = [Buffer.from('k8s:enc:aescbc:v1:k1:x'), Buffer.from('k8s:enc:kms:v2:vault:x')];
  const sample = {
    form: 'encrypted',
    encryption: { provider: 'kms', version: 'v2', keyName: 'vault', sealedBytes: 1 },
  } as const;

  test.each<[what: string, value: Buffer, more: Partial<NewValue & Surroundings>, why: RegExp]>([
    ['plain', secret({}), using(cbc, identity), /in plain text/],
    ['plain, while encryption is being turned off', secret({}), using(identity, cbc), /^$/],
    ['plain, among encrypted ones', secret({}), { encryption: undefined, samples: [sample] }, /in plain text/],
    ['encrypted', byCbc, { ...using(cbc), decrypted: secret({}) }, /^$/],
    ['encrypted, of another kind', byCbc, { ...using(cbc), decrypted: configMap({}) }, /is a ConfigMap/],
    ['encrypted and damaged', byCbc, { ...using(cbc), isOldValue: true }, /is damaged/],
    ['encrypted, without a configuration', byCbc, {}, /does not use/],
    ['encrypted by a KMS', byKms, using(kms), /cannot be checked/],
    ['encrypted by a KMS, saved from this key', byKms, { ...using(kms), isOldValue: true }, /^$/],
    ['encrypted by a KMS that is gone', byKms, { ...using(cbc), isOldValue: true }, /does not use/],
  ])('checks a Secret: %s', (_what, value, more, expected) => expect(why('secrets', value, more)).toMatch(expected));
});
