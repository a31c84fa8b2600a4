/**
 * Checks owners and deletions in progress, because the garbage collector deletes an object once all its owners are
 * gone.
 */
import { inLines } from '../../core/advice.ts';
import { advise, refusalFailure } from '../../core/failure.ts';
import { httpStatusOf, type KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
import { groupQualifiedKind, withFieldValue, type ObjectToApply, type Owner } from './put-back-form.ts';

/** Reads an object from the cluster; undefined if there is none. */
export async function readLiveObject(
  api: KubernetesApi,
  { apiVersion, kind }: Pick<ObjectToApply, 'apiVersion' | 'kind'>,
  { name, namespace }: { readonly name: string; readonly namespace?: string | undefined },
): Promise<ObjectToApply | undefined> {
  const metadata = namespace === undefined ? { name } : { name, namespace };
  return (await api.read({ apiVersion, kind, metadata })) as ObjectToApply | undefined;
}

export function ownerDisplayName({ kind, name }: Pick<Owner, 'kind' | 'name'>): string {
  return `${kind} ${name}`;
}

/**
 * Drops the object's owners that are missing or being deleted, and updates the UIDs of the rest. Also keeps the owners
 * of `now`, the object currently in the cluster.
 * @returns the new form, and the owners that were dropped.
 */
export async function withLiveOwners(
  form: ObjectToApply,
  now: ObjectToApply | undefined,
  api: KubernetesApi,
): Promise<{ readonly form: ObjectToApply; readonly lost: readonly Owner[] }> {
  const { namespace, ownerReferences = [] } = form.metadata;
  const owners = [...(now?.metadata.ownerReferences ?? [])];
  const lost: Owner[] = [];
  for (const owner of ownerReferences) {
    if (owners.some((each) => groupQualifiedKind(each) === groupQualifiedKind(owner) && each.name === owner.name))
      continue;
    // A StatefulSet makes a pod the owner of a claim when it wants both deleted.
    const isCondemned = groupQualifiedKind(form) === 'PersistentVolumeClaim' && groupQualifiedKind(owner) === 'Pod';
    const isReplaced = owner.controller === true && owners.some(({ controller }) => controller === true);
    const live =
      isCondemned || isReplaced ? undefined : await readLiveObject(api, owner, { name: owner.name, namespace });
    // A namespaced object can't own a cluster-scoped one.
    const isInScope = live?.metadata.namespace === undefined || namespace !== undefined;
    if (live?.metadata.uid !== undefined && isInScope && (await whyBeingDeleted(live, api)) === undefined)
      owners.push({ ...owner, uid: live.metadata.uid });
    else lost.push(owner);
  }
  return {
    form: withFieldValue(form, ['metadata', 'ownerReferences'], owners.length === 0 ? undefined : owners),
    lost,
  };
}

/** Says why an object that exists is about to disappear; undefined if it will stay. */
async function whyBeingDeleted(live: ObjectToApply, api: KubernetesApi, depth = 0): Promise<string | undefined> {
  const { namespace, deletionTimestamp, ownerReferences = [] } = live.metadata;
  if (deletionTimestamp !== undefined) return `its deletion began at ${deletionTimestamp}`;
  // Owners may form a cycle.
  if (ownerReferences.length === 0 || depth === 8) return undefined;
  for (const owner of ownerReferences) {
    // The garbage collector never deletes an object whose owner it cannot look up.
    const isNamespaced = await api.isNamespaced(owner);
    if (isNamespaced === undefined || (isNamespaced && namespace === undefined)) return undefined;
    const found = await unlessForbidden(readLiveObject(api, owner, { name: owner.name, namespace }));
    if (found === 'unknown') return undefined;
    if (found?.metadata.uid !== owner.uid) continue;
    if (found.metadata.finalizers?.includes('orphan') === true) return undefined;
    if ((await whyBeingDeleted(found, api, depth + 1)) === undefined) return undefined;
  }
  return `its owner was deleted: ${ownerReferences.map(ownerDisplayName).join(', ')}`;
}

/** @throws {Failure} `being-deleted`, because anything restored now would be deleted again. */
export async function assertNotTerminating(live: ObjectToApply | undefined, api: KubernetesApi): Promise<void> {
  const why = live && (await whyBeingDeleted(live, api));
  if (live === undefined || why === undefined) return;
  const holdsVolumes = ['Namespace', 'PersistentVolumeClaim'].includes(groupQualifiedKind(live));
  throw refusalFailure({
    reason: 'being-deleted',
    what: `${live.kind} ${live.metadata.name} is being deleted`,
    why,
    next: inLines([
      'run this again when it is gone',
      ...(holdsVolumes
        ? [advise`a volume keeps its data only if its reclaim policy is Retain by then: $ kubectl get pv`]
        : []),
    ]),
  });
}

/** @returns false if the namespace is known not to exist. @throws {Failure} `being-deleted`. */
export async function assertNamespaceNotTerminating(name: string | undefined, api: KubernetesApi): Promise<boolean> {
  if (name === undefined) return true;
  const live = await unlessForbidden(readLiveObject(api, { apiVersion: 'v1', kind: 'Namespace' }, { name }));
  if (live !== 'unknown') await assertNotTerminating(live, api);
  return live !== undefined;
}

/** Tolerates HTTP 403, because a user may be allowed to restore an object but not to read related objects. */
async function unlessForbidden<Found>(reading: Promise<Found>): Promise<Found | 'unknown'> {
  return await reading.catch((thrown: unknown) => {
    if (httpStatusOf(thrown) === 403) return 'unknown' as const;
    throw thrown;
  });
}
