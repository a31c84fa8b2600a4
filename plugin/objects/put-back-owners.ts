/**
 * Checks owners and deletions in progress, because the garbage collector deletes an object once all its owners are
 * gone.
 */
import { inLines } from '../../core/base/errors/advice.ts';
import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import { httpStatusOf } from '../../core/data/kubernetes/api-status.ts';
import type { KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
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
 * of `liveObject`.
 * @returns the updated object, and the owners that were dropped.
 */
export async function withLiveOwners(
  objectToApply: ObjectToApply,
  liveObject: ObjectToApply | undefined,
  api: KubernetesApi,
): Promise<{ readonly form: ObjectToApply; readonly lostOwners: readonly Owner[] }> {
  const { namespace, ownerReferences = [] } = objectToApply.metadata;
  const owners = [...(liveObject?.metadata.ownerReferences ?? [])];
  const lostOwners: Owner[] = [];
  for (const owner of ownerReferences) {
    if (
      owners.some(
        (candidate) => groupQualifiedKind(candidate) === groupQualifiedKind(owner) && candidate.name === owner.name,
      )
    ) {
      continue;
    }
    // Never restore a pod as the owner of a claim. A StatefulSet sets that reference when it wants the claim deleted
    // with the pod.
    const marksForDeletion =
      groupQualifiedKind(objectToApply) === 'PersistentVolumeClaim' && groupQualifiedKind(owner) === 'Pod';
    const hasOtherController = owner.controller === true && owners.some(({ controller }) => controller === true);
    const liveOwner =
      marksForDeletion || hasOtherController
        ? undefined
        : await readLiveObject(api, owner, { name: owner.name, namespace });
    // A namespaced object can't own a cluster-scoped one.
    const isInScope = liveOwner?.metadata.namespace === undefined || namespace !== undefined;
    if (liveOwner?.metadata.uid !== undefined && isInScope && (await whyBeingDeleted(liveOwner, api)) === undefined) {
      owners.push({ ...owner, uid: liveOwner.metadata.uid });
    } else lostOwners.push(owner);
  }
  return {
    form: withFieldValue(objectToApply, ['metadata', 'ownerReferences'], owners.length === 0 ? undefined : owners),
    lostOwners,
  };
}

/** Says why an object that exists is about to disappear; undefined if it will stay. */
async function whyBeingDeleted(liveObject: ObjectToApply, api: KubernetesApi, depth = 0): Promise<string | undefined> {
  const { namespace, deletionTimestamp, ownerReferences = [] } = liveObject.metadata;
  if (deletionTimestamp !== undefined) return `its deletion began at ${deletionTimestamp}`;
  // Limit the depth, because owner references may form a cycle.
  if (ownerReferences.length === 0 || depth === 8) return undefined;
  for (const owner of ownerReferences) {
    // The garbage collector never deletes an object whose owner it cannot look up.
    const isNamespaced = await api.isNamespaced(owner);
    if (isNamespaced === undefined || (isNamespaced && namespace === undefined)) return undefined;
    const liveOwner = await unknownIfForbidden(readLiveObject(api, owner, { name: owner.name, namespace }));
    if (liveOwner === 'unknown') return undefined;
    if (liveOwner?.metadata.uid !== owner.uid) continue;
    if (liveOwner.metadata.finalizers?.includes('orphan') === true) return undefined;
    if ((await whyBeingDeleted(liveOwner, api, depth + 1)) === undefined) return undefined;
  }
  return `its owner was deleted: ${ownerReferences.map(ownerDisplayName).join(', ')}`;
}

/** @throws {Failure} `being-deleted`, because anything restored now would be deleted again. */
export async function assertNotTerminating(liveObject: ObjectToApply | undefined, api: KubernetesApi): Promise<void> {
  const why = liveObject && (await whyBeingDeleted(liveObject, api));
  if (liveObject === undefined || why === undefined) return;
  const holdsVolumes = ['Namespace', 'PersistentVolumeClaim'].includes(groupQualifiedKind(liveObject));
  throw refusalFailure({
    reason: 'being-deleted',
    what: `${liveObject.kind} ${liveObject.metadata.name} is being deleted`,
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
  const liveObject = await unknownIfForbidden(readLiveObject(api, { apiVersion: 'v1', kind: 'Namespace' }, { name }));
  if (liveObject !== 'unknown') await assertNotTerminating(liveObject, api);
  return liveObject !== undefined;
}

/** Tolerates HTTP 403, because a user may be allowed to restore an object but not to read related objects. */
export async function unknownIfForbidden<Result>(request: Promise<Result>): Promise<Result | 'unknown'> {
  return await request.catch((error: unknown) => {
    if (httpStatusOf(error) === 403) return 'unknown' as const;
    throw error;
  });
}
