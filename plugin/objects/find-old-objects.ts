import { omitUndefined } from '../../core/base/encoding/defined.ts';
import {
  wrongUsage,
  advise,
  Failure,
  catchFailure,
  refusalFailure,
  nothingTouched,
} from '../../core/base/errors/failure.ts';
import { parseEncryptedValueHeader } from '../../core/data/kubernetes/encryption.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import {
  resourceKeyPrefixes,
  candidateObjectKeys,
  parseObjectKey,
  type ParsedObjectKey,
} from '../../core/data/kubernetes/key-name.ts';
import { metadataOf } from '../../core/data/kubernetes/object.ts';
import { listFirstNames } from '../../core/base/text/first-names.ts';
import type { CommandInput } from '../connect/context.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
import { convertValuesToServedVersion } from '../keys/convert-values.ts';
import { findObject } from '../keys/custom-resources.ts';
import { LiveKeyReader } from '../keys/live-keys.ts';
import { parseOwnerReferences } from '../keys/owner-references.ts';
import { decodeKeyAsUtf8, type KeyReader, type KeyWithValue, type ListedKey } from '../keys/reader.ts';
import { parseRevisionFlag } from '../keys/revision-flag.ts';
import { SnapshotKeyReader } from '../keys/snapshot-keys.ts';
import type { PutBackCommandFlags } from './flags.ts';
import { originOfRunningEtcd, originOfSnapshot, type ObjectOrigin } from './object-origin.ts';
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
  readonly target: ObjectToRestore;
  /** The named object and everything that is put back with it, in order. */
  readonly all: readonly ObjectToRestore[];
}

/** @throws {Failure} `nothing-found`; `half-deleted` for a namespace whose deletion had already begun. */
export async function findObjectsToRestore(
  options: PutBackCommandInput,
): Promise<ObjectsToRestore & { readonly origin: ObjectOrigin }> {
  const { flags } = options;
  const { from: snapshotFile } = flags;
  const revision = parseRevisionFlag(flags.revision);
  if (snapshotFile === undefined && revision === undefined) {
    throw wrongUsage(
      'no snapshot or revision was given',
      'give a snapshot with --snapshot SNAPSHOT, or an older state of the running etcd with --revision N',
    );
  }
  if (snapshotFile === undefined) {
    using reader = await LiveKeyReader.open({ ...options, flags: {}, revision });
    return { ...(await readObjectsToRestore(reader, options)), origin: await originOfRunningEtcd(options) };
  }
  await using reader = await SnapshotKeyReader.open({ ...options, file: snapshotFile });
  return { ...(await readObjectsToRestore(reader, options)), origin: await originOfSnapshot(reader, options) };
}

type ObjectQuery = DecodeContext & {
  readonly resource: string;
  readonly name: string;
  readonly flags: Pick<PutBackCommandFlags, 'namespace' | 'toNamespace'>;
};

/**
 * Reads the named object, its dependencies, and the objects that were deleted with it.
 * @throws {Failure} `nothing-found`; `half-deleted` if the deletion had already begun in the old state.
 */
export async function readObjectsToRestore(reader: KeyReader, options: ObjectQuery): Promise<ObjectsToRestore> {
  const { flags, resource, name, context } = options;
  const { etcdPrefix: prefix, namespace } = flags;
  const finder = new OldObjectFinder(reader, options);
  const key = await findObject(reader, { alias: resource, name, namespace, prefix });
  const [target] = await finder.decodeObjects(key === undefined ? [] : [key]);
  if (target === undefined) {
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no ${resource} ${JSON.stringify(name)} in namespace ${namespace ?? 'default'}`,
      next: reader.command('ls', [resource]),
    });
  }
  const isNamespaceOrCrd = ['namespaces', crdResource].includes(target.resource);
  const finalizers = [getValueAtPath(target.object, ['metadata', 'finalizers'])].flat();
  if (isNamespaceOrCrd || finalizers.includes('foregroundDeletion')) assertDeletionNotStarted(target, reader);
  const isCopy = flags.toNamespace !== undefined;
  // Reverting an object that was changed, not deleted, must not touch the objects that it owns or defines.
  const isDeleted = target.unreadable === undefined && (isCopy || !(await finder.wasNotDeleted(target)));
  const contents = isDeleted || target.resource === 'namespaces' ? await finder.contentsOf(target) : [];
  const owners = target.resource === crdResource ? [target, ...contents] : [target];
  const dependents = isDeleted ? await finder.dependentsOf(owners) : [];
  for (const dependent of dependents.filter(({ resource }) => resource === 'namespaces')) {
    contents.push(...(await finder.contentsOf(dependent)));
  }
  const relatedObjects = [...contents, ...dependents];
  const objects = [...(await finder.claimsOf([target, ...dependents])), ...relatedObjects, target];
  const customResources = new Set(objects.map((item) => item.resource).filter((item) => item.includes('.')));
  if (target.resource === crdResource) customResources.delete(name);
  const definitions: ObjectToRestore[] = [];
  for (const resource of customResources) definitions.push(...(await finder.findByName('crd', resource)));
  context.signal.throwIfAborted();
  const objectsByKey = new Map(
    [...objects, ...definitions.map(asDependency)].map((oldObject) => [oldObject.key, oldObject]),
  );
  // If the target is a namespace or a CRD, put it first. The command then fails before changing anything if the target
  // is still being deleted.
  const rankOf = (oldObject: ObjectToRestore) =>
    oldObject === target && isNamespaceOrCrd ? -Infinity : resourceRestoreOrder(oldObject.resource);
  return { target, all: [...objectsByKey.values()].sort((a, b) => rankOf(a) - rankOf(b)) };
}

/** Looks up related objects in a snapshot or an older revision. */
class OldObjectFinder {
  readonly #reader: KeyReader;
  readonly #options: ObjectQuery;
  readonly #prefix: string;

  constructor(reader: KeyReader, options: ObjectQuery) {
    this.#reader = reader;
    this.#options = options;
    this.#prefix = options.flags.etcdPrefix;
  }

  async contentsOf(container: ObjectToRestore): Promise<ObjectToRestore[]> {
    const containerName = container.object.metadata.name;
    if (container.resource === 'namespaces') {
      return withSkipReasons(
        await this.#readObjects(await this.#listKeys(({ namespace: keyNamespace }) => keyNamespace === containerName)),
      );
    }
    if (container.resource !== crdResource) return [];
    const prefixes = resourceKeyPrefixes({ alias: containerName, namespace: undefined, prefix: this.#prefix });
    return withSkipReasons(
      await this.decodeObjects(await Array.fromAsync(this.#reader.keysWithValues(prefixes.slice(0, 1)))),
    );
  }

  /**
   * Finds the dependents of these owners. The dependents must be put back too, or an operator would create a new
   * password or an empty volume.
   */
  async dependentsOf(owners: readonly ObjectToRestore[]): Promise<ObjectToRestore[]> {
    const { flags, resource, name, context, history } = this.#options;
    const ownerNamespaces = new Set(owners.map(({ object }) => object.metadata.namespace));
    // A cluster-scoped custom resource usually owns namespaced objects. Built-in cluster-scoped kinds hardly ever do.
    const mayOwnInAnyNamespace = owners.some(
      (owner) =>
        owner.object.metadata.namespace === undefined && owner.resource.includes('.') && owner.resource !== crdResource,
    );
    if (flags.toNamespace !== undefined) ownerNamespaces.delete(undefined);
    const candidates = await this.#listKeys(
      (key) =>
        (mayOwnInAnyNamespace || ownerNamespaces.has(key.namespace)) && !['events', 'leases'].includes(key.resource),
    );
    const uids = owners.flatMap(({ object }) => object.metadata.uid ?? []);
    const searchResult = await findDependents(uids, {
      reader: this.#reader,
      candidates,
      decrypt: (keys) => this.#toServedVersion(keys),
      laterValueOf: (key) => history?.laterValueOf(key),
    });
    const unreadableKeys = searchResult.unreadable
      .filter((key) => mayHoldUserData(parseObjectKey(decodeKeyAsUtf8(key), this.#prefix)))
      .map(decodeKeyAsUtf8);
    if (unreadableKeys.length > 0) {
      context.terminal.doubt(
        `cannot tell whether these were deleted with ${resource}/${name}, because they cannot be read: ${listFirstNames(unreadableKeys, 10)}`,
      );
    }
    return withSkipReasons(await this.decodeObjects(searchResult.dependents))
      .filter(({ skipReason }) => skipReason === undefined)
      .map((oldObject) => (oldObject.resource === 'persistentvolumeclaims' ? asDependency(oldObject) : oldObject));
  }

  /**
   * Whether the object still exists in the cluster. Returns true if the request to the API server fails, because
   * putting the object back will then fail too, with better advice.
   */
  async wasNotDeleted({ object }: ObjectToRestore): Promise<boolean> {
    const { flags, context } = this.#options;
    const api = new KubernetesApi(loadKubeConfig(flags, context), context.signal);
    const liveObject = await catchFailure(readLiveObject(api, object, object.metadata));
    return (
      liveObject instanceof Failure || (liveObject !== undefined && liveObject.metadata.uid === object.metadata.uid)
    );
  }

  /** Finds the old claims of these StatefulSets, which would otherwise create new claims and start on empty volumes. */
  async claimsOf(owners: readonly ObjectToRestore[]): Promise<ObjectToRestore[]> {
    const claims: ObjectToRestore[] = [];
    for (const { object } of owners.filter((owner) => owner.resource === 'statefulsets')) {
      const statefulSetNamespace = object.metadata.namespace ?? '';
      for (const oldObject of await this.findByName('namespace', statefulSetNamespace)) {
        assertDeletionNotStarted(oldObject, this.#reader);
      }
      const claimKeys = await this.#listKeys(
        (key) => isStatefulSetClaim(object, key.name),
        `${this.#prefix}/persistentvolumeclaims/${statefulSetNamespace}/`,
      );
      claims.push(...(await this.#readObjects(claimKeys)).map(asDependency));
    }
    return claims;
  }

  async #listKeys(
    isWanted: (parsedKey: ParsedObjectKey) => boolean,
    keyPrefix = `${this.#prefix}/`,
  ): Promise<ListedKey[]> {
    const keys: ListedKey[] = [];
    for await (const key of this.#reader.keys([keyPrefix])) {
      const parsedKey = parseObjectKey(decodeKeyAsUtf8(key), this.#prefix);
      if (parsedKey !== undefined && isWanted(parsedKey)) keys.push(key);
    }
    return keys;
  }

  async #readObjects(keys: readonly ListedKey[]): Promise<ObjectToRestore[]> {
    return await this.decodeObjects(await Array.fromAsync(this.#reader.withValues(keys)));
  }

  async #toServedVersion(keys: readonly KeyWithValue[]) {
    return await convertValuesToServedVersion(keys, { ...this.#options, find: (names) => this.#reader.find(names) });
  }

  async findByName(resourceName: string, objectName: string): Promise<ObjectToRestore[]> {
    const storedKey = await this.#reader.find(
      candidateObjectKeys({ alias: resourceName, name: objectName, namespace: undefined, prefix: this.#prefix }),
    );
    return storedKey === undefined ? [] : await this.decodeObjects([storedKey]);
  }

  async decodeObjects(keys: readonly KeyWithValue[]): Promise<ObjectToRestore[]> {
    const objects: ObjectToRestore[] = [];
    for (const servedKey of await this.#toServedVersion(keys)) {
      const oldObject = decodeObjectToRestore(servedKey, this.#options);
      const volumeName =
        oldObject?.resource === 'persistentvolumeclaims' && getStringAtPath(oldObject.object, 'spec', 'volumeName');
      const [volume] = typeof volumeName === 'string' ? await this.findByName('pv', volumeName) : [];
      if (oldObject !== undefined) objects.push({ ...oldObject, ...omitUndefined({ volume }) });
    }
    return objects;
  }
}

function asDependency(oldObject: ObjectToRestore): ObjectToRestore {
  return { ...oldObject, isDependency: true };
}

function assertDeletionNotStarted(oldObject: ObjectToRestore, { title }: KeyReader): void {
  const { deletionTimestamp } = oldObject.object.metadata;
  if (deletionTimestamp === undefined) return;
  throw refusalFailure({
    reason: 'half-deleted',
    what: `${objectDisplayName(oldObject)} was already being deleted in ${title}`,
    why: `its deletion began at ${deletionTimestamp}, so some of its objects may be missing`,
    next: advise`${nothingTouched}; to bring back the state from before that time: $ kubectl etcd undelete RESOURCE/NAME`,
  });
}

interface DependentSearch {
  readonly reader: KeyReader;
  readonly candidates: readonly ListedKey[];
  /** Returns the same keys, decrypted where possible. */
  readonly decrypt: (keys: readonly KeyWithValue[]) => Promise<readonly KeyWithValue[]>;
  readonly laterValueOf: (key: ListedKey) => Buffer | undefined;
}

/**
 * Searches the candidates for dependents of the given owners. Kubernetes deletes dependents along with their owners.
 * @returns the direct and indirect dependents, and the unreadable candidates that may be dependents too.
 */
async function findDependents(
  ownerUids: readonly string[],
  { reader, candidates, decrypt, laterValueOf }: DependentSearch,
): Promise<{ readonly dependents: KeyWithValue[]; readonly unreadable: ListedKey[] }> {
  const dependentsByOwnerUid = new Map<string, { readonly key: string; readonly uid: string }[]>();
  const unreadableKeys: ListedKey[] = [];
  const indexByOwner = (entry: KeyWithValue) => {
    const metadata = metadataOf(entry.value);
    if (metadata === undefined) unreadableKeys.push(entry);
    for (const { uid: ownerUid } of parseOwnerReferences(metadata)) {
      const ownedObjects = dependentsByOwnerUid.get(ownerUid) ?? [];
      ownedObjects.push({ key: entry.key, uid: getStringAtPath(metadata, 'uid') ?? '' });
      dependentsByOwnerUid.set(ownerUid, ownedObjects);
    }
  };
  const encryptedEntries: KeyWithValue[] = [];
  for await (const value of reader.withValues(candidates)) {
    if (parseEncryptedValueHeader(value.value) === undefined) indexByOwner(value);
    else encryptedEntries.push(value);
  }
  const decryptedEntries = await decrypt(encryptedEntries);
  for (const value of decryptedEntries) indexByOwner(value);

  const [uids, keys] = [new Set(ownerUids), new Set<string>()];
  for (const ownerUid of uids) {
    for (const { key, uid } of dependentsByOwnerUid.get(ownerUid) ?? []) {
      if (!uids.has(uid)) keys.add(key);
      uids.add(uid);
    }
  }
  const dependents = decryptedEntries.filter(({ key }) => keys.delete(key));
  for await (const value of reader.withValues(candidates.filter(({ key }) => keys.has(key)))) dependents.push(value);
  // For most deleted objects, a history search reads only the last version. If that version belongs to none of these
  // owners, the object was deleted for another reason.
  const mayBeDependent = (key: ListedKey) => {
    const laterValue = laterValueOf(key);
    const metadata = laterValue && metadataOf(laterValue);
    return metadata === undefined || parseOwnerReferences(metadata).some(({ uid }) => uids.has(uid));
  };
  return { dependents, unreadable: unreadableKeys.filter(mayBeDependent) };
}
