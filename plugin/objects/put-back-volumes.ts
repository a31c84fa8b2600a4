/**
 * Binds volumes to their new claims. If `claimRef.uid` matches no claim, or a claim bound to another volume, Kubernetes
 * releases the volume and applies its reclaim policy. A `claimRef` without a UID only reserves the volume, which is
 * always safe.
 */
import * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import type { ObjectToRestore } from './old-object.ts';
import { userSettableFields, listFieldDifferences, withFieldValue, type ObjectToApply } from './put-back-form.ts';
import {
  assertNamespaceNotTerminating,
  assertNotTerminating,
  readLiveObject,
  unknownIfForbidden,
} from './put-back-owners.ts';
import type { AdaptedObject, ObjectRestoreContext } from './put-back-result.ts';

const claimKind = { apiVersion: 'v1', kind: 'PersistentVolumeClaim' };
const volumeKind = { apiVersion: 'v1', kind: 'PersistentVolume' };
const policyPath = ['spec', 'persistentVolumeReclaimPolicy'];

interface ClaimName {
  readonly name: string;
  readonly namespace: string;
}

/** Points a volume at its claim. @throws {Failure} `volume-taken`, `being-deleted`. */
export async function pointVolumeAtClaim(
  volume: ObjectToApply,
  { oldObject, liveObject }: { readonly oldObject: ObjectToApply; readonly liveObject: ObjectToApply | undefined },
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const claimName = claimOf(volume);
  if (liveObject !== undefined) assertVolumeFreeForClaim(liveObject, claimName);
  if (claimName === undefined) return { form: volume };
  await assertNamespaceNotTerminating(claimName.namespace, context.api);
  const claim = await readLiveObject(context.api, claimKind, claimName);
  await assertNotTerminating(claim, context.api);
  const isStillReleased =
    isReleased(oldObject) && liveObject !== undefined && claimUidOf(liveObject) === claimUidOf(oldObject);
  const uid = isStillReleased ? claimUidOf(liveObject) : uidToBind(liveObject ?? volume, claim);
  let adaptedVolume = withFieldValue(volume, ['spec', 'claimRef', 'uid'], uid);
  const incompleteReasons: string[] = [];
  const [oldPolicy, livePolicy] = [getStringAtPath(volume, ...policyPath), getStringAtPath(liveObject, ...policyPath)];
  // Don't restore a destructive reclaim policy yet. A provisioner acts on the volume's phase, which stays Released for
  // a moment after the volume gets its new claim.
  if (
    liveObject !== undefined &&
    (isReleased(liveObject) || claimUidOf(liveObject) !== uid) &&
    ![livePolicy, 'Retain'].includes(oldPolicy)
  ) {
    adaptedVolume = withFieldValue(adaptedVolume, policyPath, livePolicy);
    incompleteReasons.push(
      `it keeps the reclaim policy ${livePolicy ?? ''}: ${oldPolicy ?? ''} would destroy the data of a released volume\nrun this again with --overwrite once it is bound`,
    );
  }
  const boundVolumeName = getStringAtPath(claim, 'spec', 'volumeName');
  if (boundVolumeName !== undefined && boundVolumeName !== volume.metadata.name && !isReleased(oldObject)) {
    incompleteReasons.push(
      `its claim ${formatClaimName(claimName)} has the volume ${boundVolumeName} now\n${swapVolumeAdvice(claimName, context)}`,
    );
  }
  const isWaitingForClaim = claim === undefined && !isReleased(oldObject) && claimUidOf(oldObject) !== undefined;
  const restoreClaimCommand = context.commandFor(`pvc/${claimName.name}`, claimName.namespace);
  return {
    form: adaptedVolume,
    incomplete: incompleteReasons,
    notes: isWaitingForClaim ? [`reserved for its claim ${formatClaimName(claimName)}: ${restoreClaimCommand}`] : [],
  };
}

const volumeListSchema = v.object({
  items: v.array(
    v.object({
      metadata: v.object({ name: v.string() }),
      spec: v.object({ claimRef: v.optional(v.record(v.string(), v.unknown())) }),
    }),
  ),
});

/**
 * Fills in the volume of a claim that was still Pending in the old state. Kubernetes writes the volume's `claimRef`
 * first, so a volume may have the old claim's UID although the claim doesn't name it. That volume would stay Released.
 */
export async function withPendingVolume(
  claim: ObjectToRestore,
  { api, isCopy }: ObjectRestoreContext,
): Promise<ObjectToRestore> {
  const volumeNamePath = ['spec', 'volumeName'];
  if (isCopy || getStringAtPath(claim.object, ...volumeNamePath) !== undefined) {
    return claim;
  }
  const withNote = (text: string) => ({ ...claim, notes: [`it was not bound to a volume yet; ${text}`] });
  const list = await unknownIfForbidden(api.get('list the volumes', '/api/v1/persistentvolumes', volumeListSchema));
  if (list === 'unknown') return withNote('you may not list volumes, so none was looked for');
  const { name, namespace, uid } = claim.object.metadata;
  const volumes = list.items.filter(
    ({ spec: { claimRef } }) =>
      claimRef?.['name'] === name && claimRef['namespace'] === namespace && claimRef['uid'] !== undefined,
  );
  if (volumes.length === 0) return claim;
  const [volume, secondVolume] = volumes.filter(({ spec }) => spec.claimRef?.['uid'] === uid);
  if (volume === undefined || secondVolume !== undefined) {
    const volumeNames = volumes.map(({ metadata }) => metadata.name).join(', ');
    return withNote(`these volumes name a claim called ${name}, but were left as they are: ${volumeNames}`);
  }
  const withVolume = (object: ObjectToApply) => withFieldValue(object, volumeNamePath, volume.metadata.name);
  return { ...claim, object: withVolume(claim.object), complete: async () => withVolume(await claim.complete()) };
}

/**
 * Reserves the old volume for a claim, before the claim is created.
 * @returns the reasons why the claim can't get its data.
 * @throws {Failure} `volume-taken`, `being-deleted`.
 */
export async function reserveVolume(
  { object: oldClaim, volume: oldVolume }: ObjectToRestore,
  liveClaim: ObjectToApply | undefined,
  context: ObjectRestoreContext & { readonly create: (volume: ObjectToRestore) => Promise<void> },
): Promise<readonly string[]> {
  const volumeName = getStringAtPath(oldClaim, 'spec', 'volumeName');
  if (volumeName === undefined) return [];
  const claim = { name: oldClaim.metadata.name, namespace: oldClaim.metadata.namespace ?? 'default' };
  const currentVolumeName = getStringAtPath(liveClaim, 'spec', 'volumeName');
  if (liveClaim !== undefined && currentVolumeName === undefined && !context.overwrite) {
    return [
      `it does not ask for its old volume ${volumeName}\n${context.commandFor(`pvc/${claim.name}`, claim.namespace)} --overwrite`,
    ];
  }
  if (currentVolumeName !== undefined && currentVolumeName !== volumeName) {
    return [`it has the volume ${currentVolumeName} now instead of ${volumeName}\n${swapVolumeAdvice(claim, context)}`];
  }
  const volume = await readLiveObject(context.api, volumeKind, { name: volumeName });
  if (volume === undefined) {
    const belongsToClaim =
      oldVolume !== undefined && formatClaimName(claimOf(oldVolume.object)) === formatClaimName(claim);
    if (!belongsToClaim) {
      return [`its volume ${volumeName} is gone, and the old state has no copy that belongs to this claim`];
    }
    const policy = getStringAtPath(oldVolume.object, ...policyPath);
    if (policy === 'Retain') return await context.create(oldVolume).then(() => []);
    return [
      [
        `its volume ${volumeName} is gone, and with the reclaim policy ${policy ?? ''} its data may be gone too`,
        `if the disk still exists: ${context.commandFor(`pv/${volumeName}`)}`,
        'if not, the claim stays Pending: replace it with a new one to start on an empty volume',
      ].join('\n'),
    ];
  }
  await assertNotTerminating(volume, context.api);
  assertVolumeFreeForClaim(volume, claim);
  if (oldVolume !== undefined && isAnotherDisk(volume, oldVolume.object)) {
    return [`its volume ${volumeName} has been replaced by one with another disk`];
  }
  const uid = uidToBind(volume, liveClaim);
  if (claimOf(volume) !== undefined && claimUidOf(volume) === uid) return [];
  const claimRef = { ...claimKind, ...claim, uid: uid ?? null, resourceVersion: null };
  const metadata = omitUndefined({ resourceVersion: volume.metadata.resourceVersion });
  await context.api.merge(volume, { metadata, spec: { claimRef } }, context);
  context.report({
    object: `persistentvolumes/${volumeName}`,
    outcome: 'rebound',
    changes: [`to claim ${formatClaimName(claim)}`],
  });
  const policy = getStringAtPath(volume, ...policyPath);
  return isReleased(volume) && policy !== 'Retain'
    ? [
        `its volume ${volumeName} had been released with the reclaim policy ${policy ?? ''}: check that the data is still there`,
      ]
    : [];
}

/** The UID for the volume's `claimRef`; undefined where Kubernetes can complete the binding itself. */
function uidToBind(volume: ObjectToApply, claim: ObjectToApply | undefined): string | undefined {
  const uid = claim?.metadata.uid;
  if (uid === claimUidOf(volume)) return uid;
  // If the claim was bound before, we must set its UID ourselves. Kubernetes never binds a claim twice, so the claim
  // stays Lost until the volume's claimRef has that UID.
  const wasBound = getStringAtPath(claim, 'metadata', 'annotations', 'pv.kubernetes.io/bind-completed') !== undefined;
  return wasBound && getStringAtPath(claim, 'spec', 'volumeName') === volume.metadata.name ? uid : undefined;
}

/** Refuses a volume that belongs to another claim. Even a released volume may hold the data of its last claim. */
function assertVolumeFreeForClaim(volume: ObjectToApply, claim: ClaimName | undefined): void {
  const currentClaim = claimOf(volume);
  if (currentClaim === undefined || formatClaimName(currentClaim) === formatClaimName(claim)) return;
  throw refusalFailure({
    reason: 'volume-taken',
    what: `volume ${volume.metadata.name} belongs to the claim ${formatClaimName(currentClaim)} now`,
    next: advise`the volume was left as it is: $ kubectl describe pv ${volume.metadata.name}`,
  });
}

function isAnotherDisk(liveObject: ObjectToApply, oldObject: ObjectToApply): boolean {
  if (liveObject.metadata.uid === oldObject.metadata.uid || oldObject.kind === '') return false;
  const diskSourcePaths = [['csi', 'volumeHandle'], ['hostPath', 'path'], ['local', 'path'], ['nfs']];
  const sourceOf = (volume: ObjectToApply) =>
    diskSourcePaths.map((path) => getValueAtPath(userSettableFields(volume), ['spec', ...path]));
  return listFieldDifferences(sourceOf(liveObject), sourceOf(oldObject)).length > 0;
}

function swapVolumeAdvice({ name, namespace }: ClaimName, context: ObjectRestoreContext): string {
  const command = context.commandFor(`pvc/${name}`, namespace);
  return `to go back to the old volume, save what you need from the new one, stop the pods that use it, delete the claim, then: ${command}`;
}

function isReleased(volume: ObjectToApply): boolean {
  return ['Released', 'Failed'].includes(getStringAtPath(volume, 'status', 'phase') ?? '');
}

function claimOf(volume: ObjectToApply): ClaimName | undefined {
  const name = getStringAtPath(volume, 'spec', 'claimRef', 'name');
  return name === undefined
    ? undefined
    : { name, namespace: getStringAtPath(volume, 'spec', 'claimRef', 'namespace') ?? '' };
}

function claimUidOf(volume: ObjectToApply): string | undefined {
  return getStringAtPath(volume, 'spec', 'claimRef', 'uid');
}

function formatClaimName(claim: ClaimName | undefined): string {
  return claim === undefined ? '' : `${claim.namespace}/${claim.name}`;
}
