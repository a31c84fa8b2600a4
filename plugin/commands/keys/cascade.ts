/** Judges what Kubernetes deletes by itself after `del` or `put`. The garbage collector doesn't care how an owner went away. */
import { Failure } from '../../../core/failure.ts';
import { parseEncryptedValueHeader } from '../../../core/kubernetes/encryption.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/kubernetes/fields.ts';
import { parseObjectKey, type ParsedObjectKey } from '../../../core/kubernetes/key-name.ts';
import { metadataOf } from '../../../core/kubernetes/object.ts';
import { ownerMayMatchResource, parseOwnerReferences, type OwnerReference } from '../../keys/owner-references.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyWithValue } from '../../keys/reader.ts';
import { formatCount } from '../../report/counted.ts';
import { keyChangeRisks } from './dangers.ts';
import { isGarbageCollected, type OwnerLookup } from './stored-owners.ts';

export interface DeletionCascade {
  /** Reasons to refuse without --allow-dangerous. */
  readonly dangers: readonly string[];
  /** Lines for the plan. */
  readonly warnings: readonly string[];
}

export const emptyDeletionCascade: DeletionCascade = { dangers: [], warnings: [] };

const mostNamed = 5;
/** Finalizers that only delay a deletion. Any other may delete something outside the cluster, such as a disk. */
const harmlessFinalizer = /^(kubernetes\.io\/pvc?-protection|batch\.kubernetes\.io\/job-tracking|foregroundDeletion)$/;

/** What follows when these keys go away. What can't be checked counts as a danger, so that the user can override it. */
export async function predictDeletionCascade(removal: KeyDeletionScope, stored: OwnerLookup): Promise<DeletionCascade> {
  const unchecked = (why: string) => ({
    dangers: [`cannot check which objects Kubernetes would delete along with their owners: ${why}`],
    warnings: [],
  });
  const orphans = await findOrphans(removal, stored).catch((thrown: unknown) => {
    if (thrown instanceof Failure && thrown.reason !== 'interrupted') return thrown;
    throw thrown;
  });
  if (orphans instanceof Failure) return unchecked(orphans.message);
  if (orphans === undefined) return unchecked(`more than ${maxOwnedObjects} objects have owners`);
  const { certain, encrypted, possible } = orphans;
  const claims = encrypted.filter(({ resource }) => resource === 'persistentvolumeclaims');
  const dangers: string[] = [];
  for (const [objects, saying] of [
    [certain, (key: string) => `Kubernetes would delete ${key} along with its owner`],
    [[...claims, ...possible], (key: string) => `Kubernetes may delete ${key}, whose owners cannot be checked`],
  ] as const)
    for (const object of objects) {
      const why = dangers.length < mostNamed ? await whyPrecious(object, stored) : undefined;
      if (why !== undefined) dangers.push(`${saying(object.key)}: ${why}`);
    }
  const warnings = [
    ...(certain.length === 0 ? [] : [`Kubernetes then deletes the objects that lose their owner: ${tally(certain)}`]),
    ...(encrypted.length === 0 ? [] : [`not checked for owners, because they are encrypted: ${tally(encrypted)}`]),
  ];
  return { dangers, warnings };
}

/**
 * What follows when one key changes. A new value makes Kubernetes delete objects if it has another UID, a deletion
 * timestamp, or only owners that don't exist.
 * @param change.before the current value; `value` is undefined for a deletion. Both are decrypted if possible.
 */
export async function predictKeyChangeCascade(
  change: { readonly key: string; readonly before: Buffer | undefined; readonly value: Buffer | undefined },
  stored: OwnerLookup,
): Promise<DeletionCascade> {
  const { key, before, value } = change;
  const [old, next] = [before, value].map((each) => each && parseOwnedObject({ key, value: each }, stored.etcdPrefix));
  const object = next ?? old;
  if (object === undefined || !isGarbageCollected(object.resource)) return emptyDeletionCascade;
  if (value !== undefined && before?.equals(value) === true) return emptyDeletionCascade;
  const isDeleting = (each: Buffer | undefined) =>
    getStringAtPath(each && metadataOf(each), 'deletionTimestamp') !== undefined;
  const whyDoomed =
    isDeleting(value) && !isDeleting(before) ? 'it has a deletion timestamp' : next && (await whyOrphan(next, stored));
  const couldOwn = old !== undefined && (old.uid !== undefined || old.isEncrypted);
  const keepsUid = next?.uid !== undefined && next.uid === old?.uid;
  const removal = {
    keys: [[key]],
    namespace: object.namespace,
    includes: (found: { readonly key: string }) => found.key === key,
    wholePrefixes: [],
  };
  const cascade =
    couldOwn && (!keepsUid || whyDoomed !== undefined)
      ? await predictDeletionCascade(removal, stored)
      : emptyDeletionCascade;
  if (whyDoomed === undefined) return cascade;
  const line = `Kubernetes would delete this object, because ${whyDoomed}`;
  // A claim that is being created may bind a volume at once, and there is no stored claim to check.
  const isNewClaim = old === undefined && object.resource === 'persistentvolumeclaims';
  const why = isNewClaim ? "that may destroy its volume's data" : await whyPrecious(object, stored);
  return why === undefined
    ? { ...cascade, warnings: [line, ...cascade.warnings] }
    : { ...cascade, dangers: [`${line}: ${why}`, ...cascade.dangers] };
}

async function whyOrphan({ owners, namespace }: OwnedObject, stored: OwnerLookup): Promise<string | undefined> {
  for (const owner of owners) if (await stored.exists(owner, namespace)) return undefined;
  const [first] = owners;
  return first && `its owner ${first.kind} ${first.name} with the UID ${first.uid} was not found`;
}

/** Why losing the object would be worse than losing something that a controller creates again. */
async function whyPrecious(object: OwnedObject, { reader, etcdPrefix }: OwnerLookup): Promise<string | undefined> {
  const [danger] = await keyChangeRisks({ key: object.key, value: undefined, etcdPrefix }, reader);
  if (danger !== undefined) return danger;
  if (object.resource === 'secrets') return 'it may hold the only copy of a password or key';
  if (object.resource === 'persistentvolumes') return "that may destroy the volume's data";
  const finalizer = object.finalizers.find((each) => !harmlessFinalizer.test(each));
  return finalizer && `its finalizer ${finalizer} may delete something outside the cluster`;
}

function tally(objects: readonly OwnedObject[]): string {
  const byResource = [...Map.groupBy(objects, ({ resource }) => resource)];
  const parts = byResource.map(([resource, { length }]) => `${resource}: ${length}`);
  return `${formatCount(objects.length, 'object')} (${parts.join(', ')})`;
}

// Works out which objects Kubernetes' garbage collector deletes once some keys are gone.

interface KeyDeletionScope {
  /** The keys that go away, in batches. */
  readonly keys: AsyncIterable<readonly string[]> | Iterable<readonly string[]>;
  /** Set if they are all in this namespace, and so can own nothing outside it. */
  readonly namespace: string | undefined;
  readonly includes: (found: KeyWithValue) => boolean;
  /** Prefixes whose keys all go away, so that their values needn't be read. */
  readonly wholePrefixes: readonly string[];
}

interface OwnedObject extends ParsedObjectKey {
  /** As text. */
  readonly key: string;
  readonly uid: string | undefined;
  readonly isEncrypted: boolean;
  readonly owners: readonly OwnerReference[];
  readonly finalizers: readonly string[];
}

interface OrphanedObjects {
  /** The objects that lose their last owner, directly or indirectly. */
  readonly certain: readonly OwnedObject[];
  /** The objects whose owners are unknown, because the node can't decrypt them. */
  readonly encrypted: readonly OwnedObject[];
  /** The objects that those own. */
  readonly possible: readonly OwnedObject[];
}

/** Limits memory. Kubernetes supports 150,000 pods. */
const maxOwnedObjects = 300_000;
/** Keeps each request's URL short. */
const prefixesAtOnce = 20;

/** Undefined if more than `maxOwnedObjects` other objects have owners. */
async function findOrphans(removal: KeyDeletionScope, stored: OwnerLookup): Promise<OrphanedObjects | undefined> {
  const { reader, etcdPrefix } = stored;
  const byOwnerName = new Map<string, OwnedObject[]>();
  const encrypted: OwnedObject[] = [];
  let count = 0;
  for await (const found of candidates(removal, stored)) {
    const object = removal.includes(found) ? undefined : parseOwnedObject(found, etcdPrefix);
    if (object === undefined || (object.owners.length === 0 && !object.isEncrypted)) continue;
    if ((count += 1) > maxOwnedObjects) return undefined;
    if (object.isEncrypted) encrypted.push(object);
    for (const { name } of object.owners) {
      const owned = byOwnerName.get(name) ?? [];
      owned.push(object);
      byOwnerName.set(name, owned);
    }
  }

  const goneUids = new Set<string>();
  const orphans = new Set<OwnedObject>();
  const isKept = async ({ owners, namespace }: OwnedObject) => {
    for (const owner of owners) if (!goneUids.has(owner.uid) && (await stored.exists(owner, namespace))) return true;
    return false;
  };
  const remove = async (first: OwnedObject) => {
    const waiting = [first];
    for (const owner of waiting)
      for (const dependent of byOwnerName.get(owner.name) ?? []) {
        const reference = dependent.owners.find((each) => refersTo(each, owner, dependent));
        if (reference === undefined || orphans.has(dependent)) continue;
        goneUids.add(reference.uid);
        if (await isKept(dependent)) continue;
        orphans.add(dependent);
        waiting.push(dependent);
      }
  };
  if (byOwnerName.size > 0)
    for await (const keys of removal.keys) {
      const named = keys.filter((key) =>
        byOwnerName.has(parseObjectKey(decodeKeyAsUtf8({ key }), etcdPrefix)?.name ?? ''),
      );
      for await (const found of reader.withValues(named.map((key) => ({ key, createRevision: 0, modRevision: 0 })))) {
        const owner = parseOwnedObject(found, etcdPrefix);
        if (owner !== undefined) await remove(owner);
      }
    }
  const certain = [...orphans];
  for (const object of encrypted) await remove(object);
  return { certain, encrypted, possible: [...orphans].slice(certain.length) };
}

async function* candidates(
  { namespace, wholePrefixes }: KeyDeletionScope,
  stored: OwnerLookup,
): AsyncGenerator<KeyWithValue> {
  const prefixes = (await stored.resources())
    .filter(({ isNamespaced }) => isNamespaced || namespace === undefined)
    .map(({ prefix }) => (namespace === undefined ? prefix : `${prefix}${encodeKeyAsByteString(namespace)}/`))
    .filter((prefix) => !wholePrefixes.some((whole) => prefix.startsWith(whole)));
  for (let at = 0; at < prefixes.length; at += prefixesAtOnce)
    yield* stored.reader.keysWithValues(prefixes.slice(at, at + prefixesAtOnce));
}

/** An encrypted owner's UID is unknown, so it is recognized by its resource and name. */
function refersTo(reference: OwnerReference, owner: OwnedObject, dependent: OwnedObject): boolean {
  if (!owner.isEncrypted) return reference.uid === owner.uid;
  const isInReach = owner.namespace === undefined || owner.namespace === dependent.namespace;
  return isInReach && reference.name === owner.name && ownerMayMatchResource(reference, owner.resource);
}

/** Undefined if the key is not that of a Kubernetes object. */
function parseOwnedObject(found: Pick<KeyWithValue, 'key' | 'value'>, etcdPrefix: string): OwnedObject | undefined {
  const key = decodeKeyAsUtf8(found);
  const name = parseObjectKey(key, etcdPrefix);
  if (name === undefined) return undefined;
  const metadata = metadataOf(found.value);
  return {
    ...name,
    key,
    uid: getStringAtPath(metadata, 'uid'),
    isEncrypted: parseEncryptedValueHeader(found.value) !== undefined,
    owners: parseOwnerReferences(metadata),
    finalizers: [getValueAtPath(metadata, ['finalizers'])].flat().filter((each) => typeof each === 'string'),
  };
}
