/**
 * Binds volumes to their new claims. If `claimRef.uid` matches no claim, or a claim bound to another volume, Kubernetes
 * releases the volume and applies its reclaim policy. A `claimRef` without a UID only reserves the volume, which is
 * always safe.
 */
import { omitUndefined } from '../../core/defined.ts';
import { advise, refusalFailure } from '../../core/failure.ts';
import { getStringAtPath, getValueAtPath } from '../../core/kubernetes/fields.ts';
import type { ObjectToRestore } from './old-object.ts';
import { userSettableFields, listFieldDifferences, withFieldValue, type ObjectToApply } from './put-back-form.ts';
import { assertNamespaceNotTerminating, assertNotTerminating, readLiveObject } from './put-back-owners.ts';
import type { AdaptedObject, ObjectRestoreContext } from './put-back-result.ts';

const claimKind = { apiVersion: 'v1', kind: 'PersistentVolumeClaim' };
const volumeKind = { apiVersion: 'v1', kind: 'PersistentVolume' };
const policyPath = ['spec', 'persistentVolumeReclaimPolicy'];

interface ClaimName {
  readonly name: string;
  readonly namespace: string;
}

/** Points a volume at its claim. `now` is the volume in the cluster. @throws {Failure} `volume-taken`, `being-deleted`. */
export async function pointVolumeAtClaim(
  form: ObjectToApply,
  { old, now }: { readonly old: ObjectToApply; readonly now: ObjectToApply | undefined },
  run: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const wanted = claimOf(form);
  if (now !== undefined) assertFreeFor(now, wanted);
  if (wanted === undefined) return { form };
  await assertNamespaceNotTerminating(wanted.namespace, run.api);
  const claim = await readLiveObject(run.api, claimKind, wanted);
  await assertNotTerminating(claim, run.api);
  const isStillReleased = isReleased(old) && now !== undefined && claimUidOf(now) === claimUidOf(old);
  const uid = isStillReleased ? claimUidOf(now) : uidToBind(now ?? form, claim);
  let fitted = withFieldValue(form, ['spec', 'claimRef', 'uid'], uid);
  const incomplete: string[] = [];
  const [oldPolicy, policy] = [getStringAtPath(form, ...policyPath), getStringAtPath(now, ...policyPath)];
  // Don't restore a destructive reclaim policy yet. A provisioner acts on the volume's phase, which stays Released for
  // a moment after the volume gets its new claim.
  if (now !== undefined && (isReleased(now) || claimUidOf(now) !== uid) && ![policy, 'Retain'].includes(oldPolicy)) {
    fitted = withFieldValue(fitted, policyPath, policy);
    incomplete.push(
      `it keeps the reclaim policy ${policy ?? ''}: ${oldPolicy ?? ''} would destroy the data of a released volume\nrun this again with --overwrite once it is bound`,
    );
  }
  const other = getStringAtPath(claim, 'spec', 'volumeName');
  if (other !== undefined && other !== form.metadata.name && !isReleased(old))
    incomplete.push(`its claim ${titleOf(wanted)} has the volume ${other} now\n${howToSwap(wanted, run)}`);
  const isWaiting = claim === undefined && !isReleased(old) && claimUidOf(old) !== undefined;
  const next = run.commandFor(`pvc/${wanted.name}`, wanted.namespace);
  return { form: fitted, incomplete, notes: isWaiting ? [`reserved for its claim ${titleOf(wanted)}: ${next}`] : [] };
}

/**
 * Reserves the old volume for a claim, before the claim is created. `now` is the claim in the cluster.
 * @returns the reasons why the claim can't get its data.
 * @throws {Failure} `volume-taken`, `being-deleted`.
 */
export async function reserveVolume(
  { object: old, volume: oldVolume }: ObjectToRestore,
  now: ObjectToApply | undefined,
  run: ObjectRestoreContext & { readonly create: (volume: ObjectToRestore) => Promise<void> },
): Promise<readonly string[]> {
  const name = getStringAtPath(old, 'spec', 'volumeName');
  if (name === undefined) return [];
  const claim = { name: old.metadata.name, namespace: old.metadata.namespace ?? 'default' };
  const current = getStringAtPath(now, 'spec', 'volumeName');
  if (now !== undefined && current === undefined && !run.overwrite)
    return [
      `it does not ask for its old volume ${name}\n${run.commandFor(`pvc/${claim.name}`, claim.namespace)} --overwrite`,
    ];
  if (current !== undefined && current !== name)
    return [`it has the volume ${current} now instead of ${name}\n${howToSwap(claim, run)}`];
  const volume = await readLiveObject(run.api, volumeKind, { name });
  if (volume === undefined) {
    const isOwn = oldVolume !== undefined && titleOf(claimOf(oldVolume.object)) === titleOf(claim);
    if (!isOwn) return [`its volume ${name} is gone, and the old state has no copy that belongs to this claim`];
    const policy = getStringAtPath(oldVolume.object, ...policyPath);
    if (policy === 'Retain') return await run.create(oldVolume).then(() => []);
    return [
      [
        `its volume ${name} is gone, and with the reclaim policy ${policy ?? ''} its data may be gone too`,
        `if the disk still exists: ${run.commandFor(`pv/${name}`)}`,
        'if not, the claim stays Pending: replace it with a new one to start on an empty volume',
      ].join('\n'),
    ];
  }
  await assertNotTerminating(volume, run.api);
  assertFreeFor(volume, claim);
  if (oldVolume !== undefined && isAnotherDisk(volume, oldVolume.object))
    return [`its volume ${name} has been replaced by one with another disk`];
  const uid = uidToBind(volume, now);
  if (claimOf(volume) !== undefined && claimUidOf(volume) === uid) return [];
  const claimRef = { ...claimKind, ...claim, uid: uid ?? null, resourceVersion: null };
  const metadata = omitUndefined({ resourceVersion: volume.metadata.resourceVersion });
  await run.api.merge(volume, { metadata, spec: { claimRef } }, run);
  run.report({ object: `persistentvolumes/${name}`, outcome: 'rebound', changes: [`to claim ${titleOf(claim)}`] });
  const policy = getStringAtPath(volume, ...policyPath);
  return isReleased(volume) && policy !== 'Retain'
    ? [
        `its volume ${name} had been released with the reclaim policy ${policy ?? ''}: check that the data is still there`,
      ]
    : [];
}

/** The UID for the volume's `claimRef`; undefined where Kubernetes can complete the binding itself. */
function uidToBind(volume: ObjectToApply, claim: ObjectToApply | undefined): string | undefined {
  const uid = claim?.metadata.uid;
  if (uid === claimUidOf(volume)) return uid;
  // Kubernetes never binds a claim twice. A claim that was bound before stays Lost until the volume's claimRef has its
  // UID.
  const wasBound = getStringAtPath(claim, 'metadata', 'annotations', 'pv.kubernetes.io/bind-completed') !== undefined;
  return wasBound && getStringAtPath(claim, 'spec', 'volumeName') === volume.metadata.name ? uid : undefined;
}

/** Refuses a volume that belongs to another claim. Even a released volume may hold the data of its last claim. */
function assertFreeFor(volume: ObjectToApply, claim: ClaimName | undefined): void {
  const holder = claimOf(volume);
  if (holder === undefined || titleOf(holder) === titleOf(claim)) return;
  throw refusalFailure({
    reason: 'volume-taken',
    what: `volume ${volume.metadata.name} belongs to the claim ${titleOf(holder)} now`,
    next: advise`the volume was left as it is: $ kubectl describe pv ${volume.metadata.name}`,
  });
}

function isAnotherDisk(now: ObjectToApply, old: ObjectToApply): boolean {
  if (now.metadata.uid === old.metadata.uid || old.kind === '') return false;
  const sources = [['csi', 'volumeHandle'], ['hostPath', 'path'], ['local', 'path'], ['nfs']];
  const sourceOf = (volume: ObjectToApply) =>
    sources.map((path) => getValueAtPath(userSettableFields(volume), ['spec', ...path]));
  return listFieldDifferences(sourceOf(now), sourceOf(old)).length > 0;
}

function howToSwap({ name, namespace }: ClaimName, run: ObjectRestoreContext): string {
  const command = run.commandFor(`pvc/${name}`, namespace);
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

function titleOf(claim: ClaimName | undefined): string {
  return claim === undefined ? '' : `${claim.namespace}/${claim.name}`;
}
