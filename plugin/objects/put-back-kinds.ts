/** Adjusts kinds that, if restored unchanged, would make Kubernetes delete something or repeat finished work. */
import type { Message } from '../../core/advice.ts';
import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import { getStringAtPath, getValueAtPath } from '../../core/kubernetes/fields.ts';
import { groupQualifiedKind, withFieldValue, withCopiedFields, type ObjectToApply } from './put-back-form.ts';
import { ownerDisplayName, readLiveObject } from './put-back-owners.ts';
import type { AdaptedObject, ObjectRestoreContext } from './put-back-result.ts';
import { serviceAccountOfToken, isFinishedPodOrJob, isGeneratedToken } from './put-back-selection.ts';
import { pointVolumeAtClaim } from './put-back-volumes.ts';

interface States {
  /** The object as it was stored, with its status. */
  readonly old: ObjectToApply;
  /** The object as it is in the cluster now. */
  readonly now: ObjectToApply | undefined;
}

type Fit = (form: ObjectToApply, states: States, run: ObjectRestoreContext) => AdaptedObject | Promise<AdaptedObject>;

const fits = new Map<string, Fit>([
  ['PersistentVolume', pointVolumeAtClaim],
  ['VolumeSnapshot.snapshot.storage.k8s.io', fitVolumeSnapshot],
  ['VolumeSnapshotContent.snapshot.storage.k8s.io', fitSnapshotContent],
  ['StatefulSet', fitStatefulSet],
  ['Job', fitJob],
  ['Pod', fitPod],
  ['Secret', fitToken],
  ['ServiceAccount', fitAccount],
]);

/** @throws {Failure} `put-back-harmful`, and as `pointVolumeAtClaim`. */
export async function adaptObjectForRestore(
  form: ObjectToApply,
  states: States,
  run: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const isCustom = groupQualifiedKind(form).includes('.') && !groupQualifiedKind(form).endsWith('.k8s.io');
  const fit = fits.get(groupQualifiedKind(form)) ?? (isCustom ? fitCustom : undefined);
  return (await fit?.(form, states, run)) ?? { form };
}

export function unsafeObjectRestoreFailure({ kind, metadata }: ObjectToApply, why: string, next: Message): Failure {
  return refusalFailure({ reason: 'put-back-harmful', what: `${kind} ${metadata.name} was not put back`, why, next });
}

function fitStatefulSet(form: ObjectToApply, { now }: States, run: ObjectRestoreContext): AdaptedObject {
  const policy = getStringAtPath(form, 'spec', 'persistentVolumeClaimRetentionPolicy', 'whenScaled');
  if (now === undefined || !run.overwrite || policy !== 'Delete') return { form };
  const ordinalsOf = (set: ObjectToApply) => {
    const start = Number(getValueAtPath(set, ['spec', 'ordinals', 'start']) ?? 0);
    return { start, end: start + Number(getValueAtPath(set, ['spec', 'replicas']) ?? 1) };
  };
  const [before, after] = [ordinalsOf(now), ordinalsOf(form)];
  if (before.start === before.end || (after.start <= before.start && after.end >= before.end)) return { form };
  const { name, namespace = '' } = form.metadata;
  throw unsafeObjectRestoreFailure(
    form,
    'it would be scaled down, and with whenScaled: Delete, Kubernetes would delete the claims of the other replicas',
    advise`if their data is not needed, scale it yourself first: $ kubectl edit statefulset ${name} -n ${namespace}`,
  );
}

/** Keeps a Job from repeating its work: creates it suspended, restores its status, and only then resumes it. */
async function fitJob(form: ObjectToApply, { old, now }: States, run: ObjectRestoreContext): Promise<AdaptedObject> {
  const suspend = ['spec', 'suspend'];
  const owners = ['metadata', 'ownerReferences'];
  const isFinished = isFinishedPodOrJob(old);
  if (now !== undefined)
    return { form: isFinished || run.isCopy ? withCopiedFields(form, now, [suspend, owners]) : form };
  if (!isFinished && !run.isCopy && getValueAtPath(old, ['status', 'succeeded']) === undefined) return { form };
  const isOfCronJob = old.metadata.ownerReferences?.some((owner) => groupQualifiedKind(owner) === 'CronJob') === true;
  // Detach a finished Job from its CronJob, which would either delete it as surplus history or mistake it for an active
  // Job and start no more.
  const suspended = withFieldValue(
    isOfCronJob && isFinished ? withFieldValue(form, owners, undefined) : form,
    suspend,
    true,
  );
  if (getValueAtPath(await run.api.create(suspended, { dryRun: true }), suspend) !== true)
    throw unsafeObjectRestoreFailure(
      form,
      'it would run again, and this Kubernetes cannot suspend it',
      'create a new Job to run it again',
    );
  // Leave the Job suspended: with its status restored, a finished Job with a TTL would be deleted at once.
  if (isFinished ? getValueAtPath(form, ['spec', 'ttlSecondsAfterFinished']) !== undefined : run.isCopy)
    return {
      form: suspended,
      notes: ['it is suspended, so that it does not run again; set spec.suspend to false to run it'],
    };
  const progress = ['succeeded', 'failed', 'completedIndexes', 'failedIndexes'];
  const fields = isFinished ? [...progress, 'conditions', 'startTime', 'completionTime'] : progress;
  const status = Object.fromEntries(fields.map((name) => [name, getValueAtPath(old, ['status', name])]));
  const finish = async () => {
    await run.api.mergeStatus(form, status);
    await run.api.merge(form, { spec: { suspend: getValueAtPath(form, suspend) ?? false } }, run);
  };
  return { form: suspended, finish };
}

/** Where Tekton, Kubeflow, Argo Workflows, Velero and others record that a run is over. */
const endTimes = ['completionTime', 'completionTimestamp', 'finishedAt'];

/** Sends a custom resource with its old status. The API server ignores that status if it is a subresource. */
async function fitCustom(form: ObjectToApply, { old, now }: States, run: ObjectRestoreContext): Promise<AdaptedObject> {
  if (now !== undefined || getValueAtPath(old, ['status']) === undefined) return { form };
  const withStatus = withCopiedFields(form, old, [['status']]);
  const end = endTimes.find((name) => getStringAtPath(old, 'status', name) !== undefined);
  // A copy must not inherit the original's status.
  if (end === undefined) return { form: run.isCopy ? form : withStatus };
  const isKept = getStringAtPath(await run.api.create(withStatus, { dryRun: true }), 'status', end) !== undefined;
  return isKept ? { form: withStatus } : { form, leftOut: `it had finished (status.${end}), and would run again` };
}

function fitPod(form: ObjectToApply, { old, now }: States): AdaptedObject {
  if (now !== undefined) return { form };
  if (isFinishedPodOrJob(old))
    throw unsafeObjectRestoreFailure(form, 'it had finished, and would run again', 'create a new Pod to run it again');
  const controller = form.metadata.ownerReferences?.find((owner) => owner.controller === true);
  if (controller === undefined) return { form };
  throw unsafeObjectRestoreFailure(
    form,
    `${ownerDisplayName(controller)} makes its own pods, and would delete one if there were too many`,
    'put back the Deployment, or whatever else runs this pod',
  );
}

/**
 * Adjusts a service account's token Secret, which Kubernetes deletes if the account is gone or has another UID. The old
 * token would be invalid anyway.
 */
async function fitToken(form: ObjectToApply, { now }: States, run: ObjectRestoreContext): Promise<AdaptedObject> {
  const name = serviceAccountOfToken(form);
  if (name === undefined) return { form };
  const { namespace } = form.metadata;
  const account = await readLiveObject(run.api, { apiVersion: 'v1', kind: 'ServiceAccount' }, { name, namespace });
  if (account === undefined)
    throw unsafeObjectRestoreFailure(
      form,
      `Kubernetes would delete it at once, because there is no ServiceAccount ${name}`,
      advise`put that back first: $ ${run.commandFor(`serviceaccount/${name}`, namespace)}`,
    );
  const uid = ['metadata', 'annotations', 'kubernetes.io/service-account.uid'];
  if (getValueAtPath(form, uid) === undefined || getValueAtPath(form, uid) === account.metadata.uid) return { form };
  const notes =
    now === undefined ? [`it gets a new token: the old one was tied to the deleted ServiceAccount ${name}`] : [];
  return { form: withCopiedFields(form, now, [uid, ['data', 'token']]), notes };
}

/** Keeps a ServiceAccount's current references to generated tokens, since the old tokens aren't restored. */
function fitAccount(form: ObjectToApply, { now }: States): AdaptedObject {
  const secretsOf = (account: ObjectToApply | undefined, isGenerated: boolean) =>
    [getValueAtPath(account, ['secrets']) ?? []]
      .flat()
      .filter((secret) => isGeneratedToken(getStringAtPath(secret, 'name'), form.metadata.name) === isGenerated);
  const secrets = [...secretsOf(now, true), ...secretsOf(form, false)];
  return { form: withFieldValue(form, ['secrets'], secrets.length === 0 ? undefined : secrets) };
}

const source = ['spec', 'source'];

/**
 * Points a VolumeSnapshotContent at its existing snapshot. With the volume as its source, the driver would take a new
 * snapshot.
 */
function fitSnapshotContent(form: ObjectToApply, { old, now }: States): AdaptedObject {
  if (now !== undefined) return { form: withCopiedFields(form, now, [source]) };
  const snapshotHandle = getStringAtPath(old, 'status', 'snapshotHandle');
  return { form: snapshotHandle === undefined ? form : withFieldValue(form, source, { snapshotHandle }) };
}

/**
 * Points a VolumeSnapshot at its old content. With the claim as its source, it would capture today's data under the old
 * name.
 */
async function fitVolumeSnapshot(
  form: ObjectToApply,
  { old, now }: States,
  run: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const name = getStringAtPath(old, 'status', 'boundVolumeSnapshotContentName');
  if (name === undefined || (now !== undefined && now.metadata.uid === old.metadata.uid)) return { form };
  const fitted = withFieldValue(form, source, { volumeSnapshotContentName: name });
  const content = await readLiveObject(
    run.api,
    { apiVersion: form.apiVersion, kind: 'VolumeSnapshotContent' },
    { name },
  );
  const command = run.commandFor(`volumesnapshotcontent/${name}`);
  if (content === undefined)
    return {
      form: fitted,
      incomplete: [`its content is gone; if the storage system still has the snapshot: ${command}`],
    };
  const uid = getStringAtPath(content, 'spec', 'volumeSnapshotRef', 'uid');
  if (uid === undefined || uid === now?.metadata.uid) return { form: fitted };
  const incomplete = [
    `its content ${name} is still bound to the old VolumeSnapshot\nmake sure that its deletionPolicy is Retain, delete it, then: ${command}`,
  ];
  return { form: fitted, incomplete };
}
