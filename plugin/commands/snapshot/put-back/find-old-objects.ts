import { defined } from '../../../../core/defined.ts';
import { Failure, refusal, wrongUsage } from '../../../../core/failure.ts';
import { textAt, valueAt } from '../../../../core/kubernetes/fields.ts';
import { keyPrefixesOf, keysOf, parseKeyName } from '../../../../core/kubernetes/key-name.ts';
import type { CommandInput, ReachFlags } from '../../../connect/context.ts';
import type { SnapshotFlags } from '../../../snapshot-source/flags.ts';
import { findObject } from '../../keys/custom-resources.ts';
import { LiveKeys } from '../../keys/live-keys.ts';
import { keyText, type KeyReader, type KeyWithValue, type ListedKey } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { asServed } from '../open/as-served.ts';
import { SnapshotKeys } from '../snapshot-keys.ts';
import { objectOf, titleOf, type Decoding, type OldObject } from './old-object.ts';
import { definitionsResource, dependentsOf, isClaimOf, orderOf, withReasonsToLeaveOut } from './put-back-selection.ts';

export type PutBackFlags = ReachFlags &
  SnapshotFlags & {
    readonly namespace?: string;
    readonly from?: string;
    readonly revision?: string;
    readonly index: boolean;
    readonly dryRun?: boolean;
    readonly overwrite?: boolean;
    readonly toNamespace?: string;
    readonly etcdPrefix: string;
    readonly output?: string;
  };

export type PutBackOptions = CommandInput<PutBackFlags> & { readonly resource: string; readonly name: string };

export interface OldObjects {
  /** The object that the user named. */
  readonly wanted: OldObject;
  /** That object and all that come with it, in the order in which they are put back. */
  readonly all: readonly OldObject[];
}

/** @throws {Failure} `nothing-found`; `half-deleted` for a namespace whose deletion had already begun. */
export async function findOldObjects(options: PutBackOptions): Promise<OldObjects> {
  const { flags } = options;
  const { from } = flags;
  const revision = parseRevisionFlag(flags.revision);
  if (from === undefined && revision === undefined)
    throw wrongUsage({
      reason: 'wrong-usage',
      what: 'no snapshot or revision was given',
      next: 'give a snapshot with --snapshot SNAPSHOT, or an older state of the running etcd with --revision N',
    });
  await using undo = new AsyncDisposableStack();
  const reader: KeyReader =
    from === undefined
      ? undo.use(await LiveKeys.open({ ...options, flags: {}, revision }))
      : undo.use(await SnapshotKeys.open({ ...options, file: from }));
  return await oldObjectsIn(reader, options);
}

/**
 * The named object, its dependencies, and the objects that were deleted with it.
 * @throws {Failure} like `findOldObjects`.
 */
export async function oldObjectsIn(
  reader: KeyReader,
  options: Decoding & {
    readonly resource: string;
    readonly name: string;
    readonly flags: { readonly namespace?: string };
  },
): Promise<OldObjects> {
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
  const holdsOthers = ['namespaces', definitionsResource].includes(wanted.resource);
  const finalizers = [valueAt(wanted.object, ['metadata', 'finalizers'])].flat();
  if (holdsOthers || finalizers.includes('foregroundDeletion')) assertNotBegun(wanted, reader);
  const objects = await withRelated(wanted);
  const custom = [...new Set(objects.map((each) => each.resource))].filter((each) => each.includes('.'));
  const definitions: OldObject[] = [];
  for (const each of wanted.resource === definitionsResource ? [] : custom)
    definitions.push(...(await named('crd', each)));
  context.signal.throwIfAborted();
  const before = definitions.map((definition) => ({ ...definition, isDependency: true }));
  // The namespace comes first, so that nothing is touched if it is still terminating.
  return { wanted, all: objects.toSpliced(wanted.resource === 'namespaces' ? 1 : 0, 0, ...before) };

  async function withRelated(own: OldObject): Promise<OldObject[]> {
    const inOrder = (objects: OldObject[]) =>
      objects.sort((one, other) => orderOf(one.resource) - orderOf(other.resource));
    const dependent = (each: OldObject) => ({ ...each, isDependency: true, isDependent: true });
    if (own.resource === 'namespaces') return [own, ...inOrder(withReasonsToLeaveOut(await objectsIn(name)))];
    if (own.resource === definitionsResource) {
      const prefixes = keyPrefixesOf({ typed: name, namespace: undefined, prefix }).slice(0, 1);
      const instances = await objectsOf(await Array.fromAsync(reader.keysWithValues(prefixes)));
      return [own, ...withReasonsToLeaveOut(instances).map(dependent)];
    }
    const within = own.object.metadata.namespace;
    if (within === undefined) return [own];
    if (own.resource === 'statefulsets') {
      for (const each of await named('namespace', within)) assertNotBegun(each, reader);
      // Without its old claims, a StatefulSet would create new ones and start on empty volumes.
      const claims = await objectsIn(within, `${prefix}/persistentvolumeclaims/`);
      const used = claims.filter((claim) => isClaimOf(own.object, claim.object.metadata.name));
      return [...used.map((claim) => ({ ...claim, isDependency: true })), own];
    }
    if (!own.resource.includes('.')) return [own];
    // Include owned objects, or the operator would create a new password or an empty volume.
    const owned = dependentsOf(own, withReasonsToLeaveOut(await objectsIn(within)));
    return [...inOrder(owned).map(dependent), own];
  }

  async function objectsIn(within: string, keyPrefix = `${prefix}/`): Promise<OldObject[]> {
    const listed: ListedKey[] = [];
    for await (const each of reader.keys([keyPrefix]))
      if (parseKeyName(keyText(each), prefix)?.namespace === within) listed.push(each);
    return await objectsOf(await Array.fromAsync(reader.withValues(listed)));
  }

  async function named(typed: string, own: string): Promise<OldObject[]> {
    const found = await reader.find(keysOf({ typed, name: own, namespace: undefined, prefix }));
    return found === undefined ? [] : await objectsOf([found]);
  }

  async function objectsOf(keys: readonly KeyWithValue[]): Promise<OldObject[]> {
    const objects: OldObject[] = [];
    for (const each of await asServed(keys, { ...options, find: (names) => reader.find(names) })) {
      const found = objectOf(each, options);
      const volumeName = found?.resource === 'persistentvolumeclaims' && textAt(found.object, 'spec', 'volumeName');
      const [volume] = typeof volumeName === 'string' ? await named('pv', volumeName) : [];
      if (found !== undefined) objects.push({ ...found, ...defined({ volume }) });
    }
    return objects;
  }
}

function assertNotBegun(old: OldObject, { title }: KeyReader): void {
  const { deletionTimestamp } = old.object.metadata;
  if (deletionTimestamp === undefined) return;
  throw refusal({
    reason: 'half-deleted',
    what: `${titleOf(old)} was already being deleted in ${title}`,
    why: `its deletion began at ${deletionTimestamp}, so some of its objects may be missing`,
    next: 'nothing was touched; "kubectl etcd undelete" finds the state from before that time',
  });
}
