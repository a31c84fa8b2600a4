import { omitUndefined } from '../../core/defined.ts';
import { wrongUsage, advise, Failure, catchFailure, refusalFailure, nothingTouched } from '../../core/failure.ts';
import { parseEncryptedValueHeader } from '../../core/kubernetes/encryption.ts';
import { getStringAtPath, getValueAtPath } from '../../core/kubernetes/fields.ts';
import {
  resourceKeyPrefixes,
  candidateObjectKeys,
  parseObjectKey,
  type ParsedObjectKey,
} from '../../core/kubernetes/key-name.ts';
import { metadataOf } from '../../core/kubernetes/object.ts';
import type { CommandInput } from '../connect/context.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
import { convertValuesToServedVersion } from '../keys/as-served.ts';
import { findObject } from '../keys/custom-resources.ts';
import { LiveKeyReader } from '../keys/live-keys.ts';
import { parseOwnerReferences } from '../keys/owner-references.ts';
import { decodeKeyAsUtf8, type KeyReader, type KeyWithValue, type ListedKey } from '../keys/reader.ts';
import { parseRevisionFlag } from '../keys/revision-flag.ts';
import { SnapshotKeyReader } from '../keys/snapshot-keys.ts';
import type { PutBackCommandFlags } from './flags.ts';
import { decodeObjectToRestore, objectDisplayName, type DecodeContext, type ObjectToRestore } from './old-object.ts';
import { readLiveObject } from './put-back-owners.ts';
import {
  crdResource,
  isStatefulSetClaim,
  mayHoldUserData,
  resourceRestoreOrder,
  withSkipReasons,
} from './put-back-selection.ts';

export type PutBackCommandInput = CommandInput<PutBackCommandFlags> & {
  readonly resource: string;
  readonly name: string;
};

export interface ObjectsToRestore {
  /** The object that the user named. */
  readonly wanted: ObjectToRestore;
  /** The named object and everything that is put back with it, in order. */
  readonly all: readonly ObjectToRestore[];
}

/** @throws {Failure} `nothing-found`; `half-deleted` for a namespace whose deletion had already begun. */
export async function findObjectsToRestore(options: PutBackCommandInput): Promise<ObjectsToRestore> {
  const { flags } = options;
  const { from } = flags;
  const revision = parseRevisionFlag(flags.revision);
  if (from === undefined && revision === undefined)
    throw wrongUsage(
      'no snapshot or revision was given',
      'give a snapshot with --snapshot SNAPSHOT, or an older state of the running etcd with --revision N',
    );
  await using undo = new AsyncDisposableStack();
  const reader: KeyReader =
    from === undefined
      ? undo.use(await LiveKeyReader.open({ ...options, flags: {}, revision }))
      : undo.use(await SnapshotKeyReader.open({ ...options, file: from }));
  return await readObjectsToRestore(reader, options);
}

/**
 * The named object, its dependencies, and the objects that were deleted with it.
 * @throws {Failure} like `findObjectsToRestore`.
 */
export async function readObjectsToRestore(
  reader: KeyReader,
  options: DecodeContext & {
    readonly resource: string;
    readonly name: string;
    readonly flags: Pick<PutBackCommandFlags, 'namespace' | 'toNamespace'>;
  },
): Promise<ObjectsToRestore> {
  const { flags, resource, name, context } = options;
  const { etcdPrefix: prefix, namespace } = flags;
  const key = await findObject(reader, { typed: resource, name, namespace, prefix });
  const [wanted] = await objectsOf(key === undefined ? [] : [key]);
  if (wanted === undefined)
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no ${resource} ${JSON.stringify(name)} in namespace ${namespace ?? 'default'}`,
      next: reader.command('ls', [resource]),
    });
  const holdsOthers = ['namespaces', crdResource].includes(wanted.resource);
  const finalizers = [getValueAtPath(wanted.object, ['metadata', 'finalizers'])].flat();
  if (holdsOthers || finalizers.includes('foregroundDeletion')) assertNotBegun(wanted, reader);
  const isCopy = flags.toNamespace !== undefined;
  // Reverting an object that was changed, not deleted, must not touch the objects that it owns or defines.
  const isDeleted = wanted.unreadable === undefined && (isCopy || !(await wasNotDeleted(wanted)));
  const contents = isDeleted || wanted.resource === 'namespaces' ? await contentsOf(wanted) : [];
  const owners = wanted.resource === crdResource ? [wanted, ...contents] : [wanted];
  const dependents = isDeleted ? await dependentsOf(owners) : [];
  for (const each of dependents.filter(({ resource }) => resource === 'namespaces'))
    contents.push(...(await contentsOf(each)));
  const others = [...contents, ...dependents];
  const objects = [...(await claimsOf([wanted, ...dependents])), ...others, wanted];
  const custom = new Set(objects.map((each) => each.resource).filter((each) => each.includes('.')));
  if (wanted.resource === crdResource) custom.delete(name);
  const definitions: ObjectToRestore[] = [];
  for (const each of custom) definitions.push(...(await named('crd', each)));
  context.signal.throwIfAborted();
  const once = new Map([...objects, ...definitions.map(asDependency)].map((each) => [each.key, each]));
  // A namespace or a definition comes first, so that nothing is touched if it is still being deleted.
  const rankOf = (each: ObjectToRestore) =>
    each === wanted && holdsOthers ? -Infinity : resourceRestoreOrder(each.resource);
  return { wanted, all: [...once.values()].sort((one, other) => rankOf(one) - rankOf(other)) };

  async function contentsOf(own: ObjectToRestore): Promise<ObjectToRestore[]> {
    const ownName = own.object.metadata.name;
    if (own.resource === 'namespaces')
      return withSkipReasons(await objectsIn(await listed(({ namespace: within }) => within === ownName)));
    if (own.resource !== crdResource) return [];
    const prefixes = resourceKeyPrefixes({ typed: ownName, namespace: undefined, prefix }).slice(0, 1);
    return withSkipReasons(await objectsOf(await Array.fromAsync(reader.keysWithValues(prefixes))));
  }

  /**
   * Finds the dependents of these owners. If they weren't put back too, an operator would create a new password or an
   * empty volume.
   */
  async function dependentsOf(owners: readonly ObjectToRestore[]): Promise<ObjectToRestore[]> {
    const scopes = new Set(owners.map(({ object }) => object.metadata.namespace));
    // A cluster-scoped custom resource usually owns namespaced objects. Built-in cluster-scoped kinds hardly ever do.
    const isAnywhere = owners.some(
      (each) =>
        each.object.metadata.namespace === undefined && each.resource.includes('.') && each.resource !== crdResource,
    );
    if (isCopy) scopes.delete(undefined);
    const candidates = await listed(
      (each) => (isAnywhere || scopes.has(each.namespace)) && !['events', 'leases'].includes(each.resource),
    );
    const uids = owners.flatMap(({ object }) => object.metadata.uid ?? []);
    const found = await findDependents(uids, { reader, candidates, decrypt: served });
    const unknown = found.unreadable
      .filter((each) => mayHoldUserData(parseObjectKey(decodeKeyAsUtf8(each), prefix)))
      .map(decodeKeyAsUtf8);
    if (unknown.length > 0)
      context.terminal.note(
        `warning: cannot tell whether these were deleted with ${resource}/${name}, because they cannot be read: ${unknown.slice(0, 10).join(', ')}${unknown.length > 10 ? ` and ${unknown.length - 10} more` : ''}`,
      );
    return withSkipReasons(await objectsOf(found.dependents))
      .filter(({ leftOut }) => leftOut === undefined)
      .map((each) => (each.resource === 'persistentvolumeclaims' ? asDependency(each) : each));
  }

  /**
   * Whether the object still exists. Assumes so if the API server can't say, since putting it back then fails with
   * better advice.
   */
  async function wasNotDeleted({ object }: ObjectToRestore): Promise<boolean> {
    const api = new KubernetesApi(loadKubeConfig(flags, context), context.signal);
    const live = await catchFailure(readLiveObject(api, object, object.metadata));
    return live instanceof Failure || (live !== undefined && live.metadata.uid === object.metadata.uid);
  }

  /** Finds the old claims of these StatefulSets, which would otherwise create new claims and start on empty volumes. */
  async function claimsOf(owners: readonly ObjectToRestore[]): Promise<ObjectToRestore[]> {
    const claims: ObjectToRestore[] = [];
    for (const { object } of owners.filter((each) => each.resource === 'statefulsets')) {
      const within = object.metadata.namespace ?? '';
      for (const each of await named('namespace', within)) assertNotBegun(each, reader);
      const used = await listed(
        (each) => isStatefulSetClaim(object, each.name),
        `${prefix}/persistentvolumeclaims/${within}/`,
      );
      claims.push(...(await objectsIn(used)).map(asDependency));
    }
    return claims;
  }

  async function listed(isWanted: (name: ParsedObjectKey) => boolean, keyPrefix = `${prefix}/`): Promise<ListedKey[]> {
    const keys: ListedKey[] = [];
    for await (const each of reader.keys([keyPrefix])) {
      const own = parseObjectKey(decodeKeyAsUtf8(each), prefix);
      if (own !== undefined && isWanted(own)) keys.push(each);
    }
    return keys;
  }

  async function objectsIn(keys: readonly ListedKey[]): Promise<ObjectToRestore[]> {
    return await objectsOf(await Array.fromAsync(reader.withValues(keys)));
  }

  async function served(keys: readonly KeyWithValue[]) {
    return await convertValuesToServedVersion(keys, { ...options, find: (names) => reader.find(names) });
  }

  async function named(typed: string, own: string): Promise<ObjectToRestore[]> {
    const found = await reader.find(candidateObjectKeys({ typed, name: own, namespace: undefined, prefix }));
    return found === undefined ? [] : await objectsOf([found]);
  }

  async function objectsOf(keys: readonly KeyWithValue[]): Promise<ObjectToRestore[]> {
    const objects: ObjectToRestore[] = [];
    for (const each of await served(keys)) {
      const found = decodeObjectToRestore(each, options);
      const volumeName =
        found?.resource === 'persistentvolumeclaims' && getStringAtPath(found.object, 'spec', 'volumeName');
      const [volume] = typeof volumeName === 'string' ? await named('pv', volumeName) : [];
      if (found !== undefined) objects.push({ ...found, ...omitUndefined({ volume }) });
    }
    return objects;
  }
}

function asDependency(old: ObjectToRestore): ObjectToRestore {
  return { ...old, isDependency: true };
}

function assertNotBegun(old: ObjectToRestore, { title }: KeyReader): void {
  const { deletionTimestamp } = old.object.metadata;
  if (deletionTimestamp === undefined) return;
  throw refusalFailure({
    reason: 'half-deleted',
    what: `${objectDisplayName(old)} was already being deleted in ${title}`,
    why: `its deletion began at ${deletionTimestamp}, so some of its objects may be missing`,
    next: advise`${nothingTouched}; to bring back the state from before that time: $ kubectl etcd undelete RESOURCE/NAME`,
  });
}

// Finds the objects that Kubernetes deletes along with their owners.

interface Search {
  readonly reader: KeyReader;
  readonly candidates: readonly ListedKey[];
  /** Returns the same keys, decrypted where possible. */
  readonly decrypt: (keys: readonly KeyWithValue[]) => Promise<readonly KeyWithValue[]>;
}

/**
 * @param owners the owners' UIDs.
 * @returns the candidates that they own, directly or indirectly, and the candidates whose owner references can't be
 * read.
 */
async function findDependents(
  owners: readonly string[],
  { reader, candidates, decrypt }: Search,
): Promise<{ readonly dependents: KeyWithValue[]; readonly unreadable: ListedKey[] }> {
  const byOwner = new Map<string, { readonly key: string; readonly uid: string }[]>();
  const unreadable: ListedKey[] = [];
  const index = (each: KeyWithValue) => {
    const metadata = metadataOf(each.value);
    if (metadata === undefined) unreadable.push(each);
    for (const { uid: owner } of parseOwnerReferences(metadata)) {
      const owned = byOwner.get(owner) ?? [];
      owned.push({ key: each.key, uid: getStringAtPath(metadata, 'uid') ?? '' });
      byOwner.set(owner, owned);
    }
  };
  const encrypted: KeyWithValue[] = [];
  for await (const each of reader.withValues(candidates))
    if (parseEncryptedValueHeader(each.value) === undefined) index(each);
    else encrypted.push(each);
  const decrypted = await decrypt(encrypted);
  for (const each of decrypted) index(each);

  const [uids, keys] = [new Set(owners), new Set<string>()];
  for (const owner of uids)
    for (const { key, uid } of byOwner.get(owner) ?? []) {
      if (!uids.has(uid)) keys.add(key);
      uids.add(uid);
    }
  const dependents = decrypted.filter(({ key }) => keys.delete(key));
  for await (const each of reader.withValues(candidates.filter(({ key }) => keys.has(key)))) dependents.push(each);
  return { dependents, unreadable };
}
