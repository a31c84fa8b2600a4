/**
 * Compares our decoder with a real API server, for every kind that the server stores. Each object has a value for every
 * field in our decoder's table, and is written straight to etcd, where nothing validates it.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { isObject } from '../../core/data/kubernetes/decode-message.ts';
import { parseLosslessJson, type Json } from '../../core/data/kubernetes/exact-json.ts';
import { getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import { candidateObjectKeys } from '../../core/data/kubernetes/key-name.ts';
import { decodeObject, protobufMagic } from '../../core/data/kubernetes/object.ts';
import { protoMessageNameForKind, findMessageDescriptor } from '../../core/data/kubernetes/schema.ts';
import { toStableApiVersion } from '../../plugin/keys/served-version.ts';
import { ProtobufWriter } from '../bench/protobuf-writer.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';

const timeoutMs = 180_000;
let kubernetes: LocalKubernetes;
let etcd: MemberClient;
beforeAll(async () => {
  kubernetes = await LocalKubernetes.start();
  await kubernetes.startApiServer('--watch-cache=false');
  etcd = new MemberClient({ url: kubernetes.cluster.member('n1').clientUrl, credentials: {} });
}, timeoutMs);
afterAll(async () => {
  etcd[Symbol.dispose]();
  await kubernetes[Symbol.asyncDispose]();
});

const get = async (path: string) => parseLosslessJson(await kubernetes.kubectl('get', '--raw', path)) as Json;

const special: Readonly<Record<string, (writer: ProtobufWriter) => unknown>> = {
  '~apis.meta.v1.ObjectMeta': (writer) => writer.text(1, 'every').number(7, 3).map(11, { label: 'value' }),
  '~apis.meta.v1.Time': (writer) => writer.number(1, 1_700_000_000),
  '~apis.meta.v1.MicroTime': (writer) => writer.number(1, 1_700_000_000).number(2, 5_000),
  '~apis.meta.v1.Duration': (writer) => writer.number(1, 90_000_000_000),
  '~api.resource.Quantity': (writer) => writer.text(1, '512Mi'),
  '~util.intstr.IntOrString': (writer) => writer.number(1, 1).text(3, 'http'),
  '~runtime.RawExtension': (writer) => writer.text(1, '{"id":1234567890123456789}'),
};

/** Writes a sample value. Each field gets a different value, so that swapped fields are noticed. */
function writeField(writer: ProtobufWriter, number: number, type: string, name: string): void {
  if (type === 'string' || type === 'bytes') writer.text(number, name.toLowerCase());
  else if (/^(bool|u?int\d+)$/.test(type)) writer.number(number, type === 'bool' ? 1 : number);
  else writer.message(number, () => writeMessage(writer, type));
}

function writeMessage(writer: ProtobufWriter, type: string): void {
  if (special[type]?.(writer) !== undefined) return;
  for (const [number, field] of findMessageDescriptor(type)?.fields ?? []) {
    if (field.map) writer.message(number, () => writeField(writer.text(1, 'key'), 2, field.type, field.name));
    else writeField(writer, number, field.type, field.name);
  }
}

function filled(apiVersion: string, kind: string): Buffer {
  const envelope = new ProtobufWriter().raw(protobufMagic).message(1, (type) => type.text(1, apiVersion).text(2, kind));
  return envelope.message(2, () => writeMessage(envelope, protoMessageNameForKind(apiVersion, kind) ?? '')).take();
}

/**
 * The paths where our output lacks a field or differs from the server's. Extra fields are fine: our table covers other
 * versions too.
 */
function differences(served: Json | undefined, ours: Json | undefined, path: string): string[] {
  if (typeof served !== 'object' || served === null) return served === ours ? [] : [path];
  const inner = (name: string) => (Array.isArray(ours) ? ours[Number(name)] : getValueAtPath(ours, [name]));
  return Object.entries(served).flatMap(([name, value]) => differences(value, inner(name), `${path}.${name}`));
}

/** The paths of the fields in the server's OpenAPI schema that our decoded object lacks. */
function missing(schema: Json | undefined, ours: Json | undefined, path: string, schemas: Json | undefined): string[] {
  if (ours === undefined) return [path];
  if (!isObject(schema) || path.endsWith('.metadata')) return [];
  const { $ref, allOf, items, additionalProperties, properties } = schema;
  if (typeof $ref === 'string') return missing(getValueAtPath(schemas, $ref.split('/').slice(-1)), ours, path, schemas);
  if (Array.isArray(allOf)) return missing(allOf[0], ours, path, schemas);
  if ((items ?? additionalProperties) !== undefined) {
    return missing(items ?? additionalProperties, Object.values(ours ?? {})[0] as Json, path, schemas);
  }
  return Object.entries(isObject(properties) ? properties : {})
    .filter(([name]) => !['apiVersion', 'kind'].includes(name))
    .flatMap(([name, inner]) => missing(inner, getValueAtPath(ours, [name]), `${path}.${name}`, schemas));
}

/** Fields that the server derives from others whenever it reads an object, or that one of its own controllers writes. */
const recomputed = [
  /\.resourceVersion$/,
  /\.spec\.serviceAccount$/,
  /^(Node\.spec\.podCIDRs|Pod\.status\.podIPs|Secret\.data)\./,
  /^(Namespace\.metadata\.labels\.kubernetes|DaemonSet\.metadata\.annotations\.deprecated)\./,
  /^StatefulSet\.spec\.volumeClaimTemplates\.0\.(kind|apiVersion)$/,
  /^FlowSchema\.(metadata\.managedFields|status\.conditions)\./,
];

test(
  'decodes every field of every kind as the API server does, even if the object is stored in a beta version',
  async () => {
    const table = await kubernetes.kubectl('api-resources', '--verbs=watch', '--no-headers');
    const wrong: string[] = [];
    const compared: string[] = [];
    const documents = new Map<string, Json>();
    for (const [, plural = '', apiVersion = '', namespaced, kind = ''] of table.matchAll(
      /^(\S+).* (\S+) +(true|false) +(\w+)$/gm,
    )) {
      // These are stored as JSON, and are covered by the next test.
      if (/^api(extensions|registration)\./.test(apiVersion)) continue;
      const root = apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`;
      const namespace = namespaced === 'true' ? 'default' : undefined;
      const key = candidateObjectKeys({ alias: plural, name: 'every', namespace, prefix: '/registry' }).find(
        (candidate) =>
          new RegExp(`^/registry/(${plural}|services/\\w+|minions|controllers|ingress)/${namespace ?? 'every'}`).test(
            candidate,
          ),
      );
      const betas = ['v1beta1', 'v1beta2'].map((beta) => apiVersion.replace(/v1$/, beta));
      for (const version of [apiVersion, ...betas.filter((beta) => toStableApiVersion({ apiVersion: beta, kind }))]) {
        const value = filled(version, kind);
        const storedObject = decodeObject(value);
        if (!('object' in storedObject) || key === undefined) throw new Error(`cannot store ${kind}`);
        const ours = toStableApiVersion(storedObject.object) ?? storedObject.object;
        await etcd.put(key, value, 10_000);
        const served = await get(`${root}${namespace ? '/namespaces/default' : ''}/${plural}/every`);
        await etcd.delete(key, 10_000);
        wrong.push(...storedObject.unknown, ...differences(served, ours, kind));
        compared.push(`${version} ${kind}`);
        if (version !== apiVersion) continue;
        documents.set(root, documents.get(root) ?? (await get(`/openapi/v3${root}`)));
        const schemas = getValueAtPath(documents.get(root), ['components', 'schemas']);
        const schema = getValueAtPath(schemas, [`io.k8s.api${protoMessageNameForKind(apiVersion, kind) ?? ''}`]);
        wrong.push(...(schema === undefined ? [kind] : missing(schema, ours, kind, schemas)));
      }
    }
    expect(wrong.filter((path) => !recomputed.some((pattern) => pattern.test(path)))).toEqual([]);
    expect(compared).toEqual(expect.arrayContaining(['v1 Pod', 'resource.k8s.io/v1beta2 ResourceClaim']));
  },
  timeoutMs,
);

const version = (name: string, property: string) => ({
  name,
  served: true,
  storage: name === 'v1',
  schema: { openAPIV3Schema: { type: 'object', properties: { [property]: { type: 'string' } } } },
  subresources: { status: {} },
  additionalPrinterColumns: [{ name: property, type: 'string', jsonPath: `.${property}` }],
  selectableFields: [{ jsonPath: `.${property}` }],
});
const webhook = { clientConfig: { url: 'https://127.0.0.1:1/' }, conversionReviewVersions: ['v1'] };
const definition = (plural: string, spec: object) => ({
  apiVersion: 'apiextensions.k8s.io/v1',
  kind: 'CustomResourceDefinition',
  metadata: { name: `${plural}.example.com` },
  spec: { group: 'example.com', scope: 'Cluster', names: { plural, kind: `K${plural}` }, ...spec },
});

test.each([
  definition('alike', { versions: [version('v1', 'size'), version('v2', 'size')] }),
  definition('different', {
    versions: [version('v1', 'size'), version('v2', 'weight')],
    conversion: { strategy: 'Webhook', webhook },
  }),
  {
    apiVersion: 'apiregistration.k8s.io/v1',
    kind: 'APIService',
    metadata: { name: 'v1.example.org' },
    spec: { group: 'example.org', version: 'v1', groupPriorityMinimum: 5, versionPriority: 5 },
  },
])('converts $metadata.name to v1 as the API server does', async (object) => {
  await kubernetes.create('default', object);
  const path = `${object.kind.toLowerCase()}s/${object.metadata.name}`;
  const key = `/registry/${object.apiVersion.replace('v1', '')}${path}`;
  const storedObject = decodeObject(Buffer.from(await kubernetes.etcdctl('get', '--print-value-only', key)));
  const ours = 'object' in storedObject ? (toStableApiVersion(storedObject.object) ?? storedObject.object) : {};
  const served = await get(`/apis/${object.apiVersion}/${path}`);
  expect([ours['apiVersion'], ours['spec']]).toEqual([object.apiVersion, getValueAtPath(served, ['spec'])]);
});
