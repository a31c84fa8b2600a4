import * as v from 'valibot';
import type { ValueToDecode } from '../../core/backups/open-messages.ts';
import { scratchClusterApi } from '../../core/api/routes/scratch-cluster.ts';
import { catchFailure, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { groupResourceOf } from '../../core/data/kubernetes/api-group.ts';
import { ignoreNotFound } from '../../core/data/kubernetes/api-status.ts';
import { stringifyLosslessJson } from '../../core/data/kubernetes/exact-json.ts';
import { parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { decodeObject, type StoredObject } from '../../core/data/kubernetes/object.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/base/protocol/json-lines.ts';
import {
  nodesWithAgent,
  openSession,
  type ClusterNodeInfo,
  type ClusterConnection,
} from '../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags } from '../connect/context.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
import { Progress } from '../report/progress.ts';
import { decodeKeyAsUtf8 } from './reader.ts';
import { toStableApiVersion, toServedCrdVersion } from './served-version.ts';

type DecodedObject = Extract<StoredObject, { form: 'protobuf' | 'json' }>;

export type ServedVersionOptions = CommandInput<ClusterAccessFlags & { readonly etcdPrefix: string }> & {
  /** Looks up a key in the source that the values came from. Used for the definitions of custom resources. */
  readonly find: (keys: readonly string[]) => Promise<StoredValue | undefined>;
};

const resourceListSchema = v.object({ resources: v.array(v.object({ kind: v.string() })) });
const crdKind = { apiVersion: 'apiextensions.k8s.io/v1', kind: 'CustomResourceDefinition' } as const;

/**
 * Returns the same keys, with each value in a form that `decodeObject` reads completely, and in an API version that the
 * cluster serves.
 *
 * A temporary API server on a node reads the values that are encrypted, have an unknown encoding or unknown fields, or
 * can't be converted here. Starting that server takes seconds, so pass as many keys at once as possible. A value that
 * can't be read is left unchanged, and `unread` says why.
 */
export async function convertValuesToServedVersion<Key extends StoredValue>(
  keys: readonly Key[],
  options: ServedVersionOptions,
): Promise<(Key & { readonly unread?: string })[]> {
  const { flags, context } = options;
  const api = new KubernetesApi(loadKubeConfig(flags, context), context.signal);
  const fetchServedKinds = memoize(async (apiVersion) => {
    const root = apiVersion.includes('/') ? '/apis' : '/api';
    const list = await ignoreNotFound(api.get('list its resources', `${root}/${apiVersion}`, resourceListSchema));
    return (list?.resources ?? []).map(({ kind }) => kind);
  });
  const definitionKey = (name: string) => `${flags.etcdPrefix}/apiextensions.k8s.io/customresourcedefinitions/${name}`;
  const findStoredDefinition = memoize((resource) => options.find([definitionKey(resource)]));
  const findCrd = memoize(async (name) => {
    const liveDefinition = await api.read({ ...crdKind, metadata: { name } });
    const storedDefinition = liveDefinition === undefined ? await findStoredDefinition(name) : undefined;
    const decoded = storedDefinition && decodeObject(storedDefinition.value);
    return decoded !== undefined && 'object' in decoded ? decoded.object : liveDefinition;
  });

  const results: (Key & { readonly unread?: string })[] = [...keys];
  const undecodedKeys = new Map<number, Key>();
  for (const [index, key] of keys.entries()) {
    const storedObject = decodeObject(key.value);
    if (key.value.length === 0) continue;
    const isFullyDecoded = 'unknown' in storedObject && storedObject.unknown.length === 0;
    const converted = isFullyDecoded ? await toServedVersion(key, storedObject) : undefined;
    if (converted === undefined) undecodedKeys.set(index, key);
    else results[index] = converted;
  }
  if (undecodedKeys.size === 0) return results;

  const definitions: StoredValue[] = [];
  for (const resource of new Set([...undecodedKeys.values()].flatMap((key) => customResourceOf(key) ?? []))) {
    const definition = (await findStoredDefinition(resource)) ?? (await findLiveDefinition(resource));
    if (definition !== undefined) definitions.push(definition);
  }
  const decodedValues = await decodeValuesOnNode([...undecodedKeys.values()], { ...options, definitions });
  for (const [position, [index, key]] of [...undecodedKeys].entries()) {
    const jsonOrReason = decodedValues[position];
    if (!Buffer.isBuffer(jsonOrReason)) {
      results[index] = { ...key, unread: jsonOrReason ?? 'the node did not read it' };
      continue;
    }
    const decodedKey = { ...key, value: jsonOrReason };
    const storedObject = decodeObject(jsonOrReason);
    results[index] =
      ('object' in storedObject ? await toServedVersion(decodedKey, storedObject) : undefined) ?? decodedKey;
  }
  return results;

  /** A search of the history reads only some keys, so it may lack a definition that the cluster still has. */
  async function findLiveDefinition(resource: string): Promise<StoredValue | undefined> {
    const definition = await catchFailure(findCrd(resource));
    if (definition === undefined || definition instanceof Failure) return undefined;
    return { key: definitionKey(resource), value: Buffer.from(stringifyLosslessJson(definition)) };
  }

  /** Converts the value to an API version that the cluster serves; undefined if only an API server can convert it. */
  async function toServedVersion(key: Key, { apiVersion, kind, object }: DecodedObject) {
    const withObject = (converted: object) =>
      converted === object ? key : { ...key, value: Buffer.from(stringifyLosslessJson(converted)) };
    try {
      if ((await fetchServedKinds(apiVersion)).includes(kind)) return key;
      const resource = customResourceOf(key);
      if (resource === undefined) {
        const stableObject = toStableApiVersion(object);
        const isServed =
          stableObject !== undefined && (await fetchServedKinds(apiVersion.replace(/\/.*/, '/v1'))).includes(kind);
        return isServed ? withObject(stableObject) : undefined;
      }
      const definition = await findCrd(resource);
      const converted = definition === undefined ? object : toServedCrdVersion(definition, object);
      if (converted !== undefined) return withObject(converted);
      return { ...key, unread: `it is stored as ${apiVersion}, which its definition no longer serves` };
    } catch (error) {
      // Leave the value unchanged if the API server is down or denies the request. The caller will hit the same error,
      // and has better advice for it.
      if (!(error instanceof Failure) || context.signal.aborted) throw error;
      return key;
    }
  }

  function customResourceOf(key: Key): string | undefined {
    const { resource = '' } = parseObjectKey(decodeKeyAsUtf8(key), flags.etcdPrefix) ?? {};
    const { group = '' } = groupResourceOf(resource);
    return resource.includes('.') && !/^api(extensions|registration)\.k8s\.io$/.test(group) ? resource : undefined;
  }
}

function memoize<Value>(compute: (name: string) => Promise<Value>): (name: string) => Promise<Value> {
  const cache = new Map<string, Promise<Value>>();
  return (name) => {
    const value = cache.get(name) ?? compute(name);
    cache.set(name, value);
    return value;
  };
}

interface StoredValue {
  /** The key as a byte string, with one character per byte. */
  readonly key: string;
  readonly value: Buffer;
}

/**
 * Reads the values through a scratch API server, on the first node that can run one.
 * @param options.definitions the CRDs of any custom resources among the values.
 * @returns each value's JSON, or the reason why it couldn't be read.
 */
async function decodeValuesOnNode(
  values: readonly StoredValue[],
  { definitions, context, open }: CommandInput<object> & { readonly definitions: readonly StoredValue[] },
): Promise<readonly (Buffer | string)[]> {
  const { terminal, signal } = context;
  using _progress = new Progress(terminal, 'starting a scratch API server to read the objects');
  let firstErrorMessage: string | undefined;
  const recordFailure = (error: unknown): undefined => {
    if (!(error instanceof Failure) || signal.aborted) throw error;
    firstErrorMessage ??= messageOf(error);
  };
  const connection = await open().catch(recordFailure);
  for (const node of connection === undefined ? [] : nodesWithAgent(connection)) {
    const results = connection && (await decodeOnNode(connection, node).catch(recordFailure));
    if (results !== undefined) return results;
  }
  return values.map(() => `no scratch API server could read it: ${firstErrorMessage ?? 'no node has an agent'}`);

  async function decodeOnNode(
    nodeConnection: ClusterConnection,
    node: ClusterNodeInfo,
  ): Promise<readonly (Buffer | string)[]> {
    using session = await openSession(nodeConnection, node, signal);
    const { bytes } = await session.stream(scratchClusterApi.decodeValues.request({ bytes: requestLines() }), signal);
    const results: (Buffer | string)[] = [];
    for await (const responseLine of parseJsonLines(bytes, scratchClusterApi.decodeValues.lines, {
      what: 'the objects',
      node: node.name,
    })) {
      if (responseLine.event === 'failed') throw failureFromRecord(responseLine.failure, node.name);
      results.push(responseLine.event === 'read' ? Buffer.from(responseLine.json) : responseLine.why);
    }
    if (results.length !== values.length) throw truncatedResponseFailure('reading the objects', node.name);
    return results;
  }

  // eslint-disable-next-line @typescript-eslint/require-await -- a request body is an async iterable
  async function* requestLines(): AsyncGenerator<Buffer, void, undefined> {
    for (const [index, entry] of [...definitions, ...values].entries()) {
      const isDefinition = index < definitions.length;
      const line: ValueToDecode = { key: decodeKeyAsUtf8(entry), base64: entry.value.toString('base64'), isDefinition };
      yield Buffer.from(`${JSON.stringify(line)}\n`);
    }
  }
}
