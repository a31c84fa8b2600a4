/** Adjusts kinds that, if restored unchanged, would make Kubernetes delete something or repeat finished work. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, catchFailure, Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { isObject } from '../../core/data/kubernetes/decode-message.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import {
  droppedFields,
  groupQualifiedKind,
  withFieldValue,
  withCopiedFields,
  type ObjectFields,
  type ObjectToApply,
} from './put-back-form.ts';
import { ownerDisplayName, readLiveObject } from './put-back-owners.ts';
import type { AdaptedObject, ObjectRestoreContext } from './put-back-result.ts';
import { serviceAccountOfToken, isFinishedPodOrJob, isGeneratedToken } from './put-back-selection.ts';
import { pointVolumeAtClaim } from './put-back-volumes.ts';

interface ObjectVersions {
  /** The object as it was stored, with its status. */
  readonly oldObject: ObjectToApply;
  /** The object as it is in the cluster now. */
  readonly liveObject: ObjectToApply | undefined;
}

type Adapter = (
  objectToApply: ObjectToApply,
  versions: ObjectVersions,
  context: ObjectRestoreContext,
) => AdaptedObject | Promise<AdaptedObject>;

const adapters = new Map<string, Adapter>([
  ['PersistentVolume', pointVolumeAtClaim],
  ['VolumeSnapshot.snapshot.storage.k8s.io', adaptVolumeSnapshot],
  ['VolumeSnapshotContent.snapshot.storage.k8s.io', adaptSnapshotContent],
  ['StatefulSet', adaptStatefulSet],
  ['Job', adaptJob],
  ['Pod', adaptPod],
  ['Secret', adaptTokenSecret],
  ['ServiceAccount', adaptServiceAccount],
]);

/**
 * Applies the adapter for the object's kind, if there is one.
 * @throws {Failure} `put-back-harmful`, and the failures of `pointVolumeAtClaim`.
 */
export async function adaptObjectForRestore(
  objectToApply: ObjectToApply,
  versions: ObjectVersions,
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const adapter = adapterOf(objectToApply);
  return (await adapter?.(objectToApply, versions, context)) ?? { form: objectToApply };
}

/** The API groups of Kubernetes itself. Other groups under k8s.io, such as the Gateway API's, are custom resources. */
const builtInGroupPattern =
  /^(admissionregistration|apiextensions|apiregistration|certificates|coordination|discovery|events|(flowcontrol|internal)\.apiserver|networking|node|rbac\.authorization|resource|scheduling|storage|storagemigration)\.k8s\.io\//;

function adapterOf(object: ObjectToApply): Adapter | undefined {
  const kind = groupQualifiedKind(object);
  const isCustom = kind.includes('.') && !builtInGroupPattern.test(object.apiVersion);
  return adapters.get(kind) ?? (isCustom ? adaptCustomResource : undefined);
}

/** Whether the object has a status that we leave to Kubernetes. The adapters of Jobs and custom resources restore it. */
export function dropsStatus(oldObject: ObjectToApply): boolean {
  const status = getValueAtPath(oldObject, ['status']);
  const adapter = adapterOf(oldObject);
  return isObject(status) && Object.keys(status).length > 0 && adapter !== adaptJob && adapter !== adaptCustomResource;
}

export function unsafeObjectRestoreFailure({ kind, metadata }: ObjectToApply, why: string, next: Message): Failure {
  return refusalFailure({ reason: 'put-back-harmful', what: `${kind} ${metadata.name} was not put back`, why, next });
}

function adaptStatefulSet(
  desiredSet: ObjectToApply,
  { liveObject }: ObjectVersions,
  context: ObjectRestoreContext,
): AdaptedObject {
  const policy = getStringAtPath(desiredSet, 'spec', 'persistentVolumeClaimRetentionPolicy', 'whenScaled');
  if (liveObject === undefined || !context.overwrite || policy !== 'Delete') return { form: desiredSet };
  const ordinalsOf = (statefulSet: ObjectToApply) => {
    const start = Number(getValueAtPath(statefulSet, ['spec', 'ordinals', 'start']) ?? 0);
    return { start, end: start + Number(getValueAtPath(statefulSet, ['spec', 'replicas']) ?? 1) };
  };
  const [liveOrdinals, desiredOrdinals] = [ordinalsOf(liveObject), ordinalsOf(desiredSet)];
  if (
    liveOrdinals.start === liveOrdinals.end ||
    (desiredOrdinals.start <= liveOrdinals.start && desiredOrdinals.end >= liveOrdinals.end)
  ) {
    return { form: desiredSet };
  }
  const { name, namespace = '' } = desiredSet.metadata;
  throw unsafeObjectRestoreFailure(
    desiredSet,
    'it would be scaled down, and with whenScaled: Delete, Kubernetes would delete the claims of the other replicas',
    advise`if their data is not needed, scale it yourself first: $ kubectl edit statefulset ${name} -n ${namespace}`,
  );
}

/** Keeps a Job from repeating its work: creates it suspended, restores its status, and only then resumes it. */
async function adaptJob(
  job: ObjectToApply,
  { oldObject, liveObject }: ObjectVersions,
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const suspendPath = ['spec', 'suspend'];
  const ownersPath = ['metadata', 'ownerReferences'];
  const isFinished = isFinishedPodOrJob(oldObject);
  if (liveObject !== undefined) {
    return { form: isFinished || context.isCopy ? withCopiedFields(job, liveObject, [suspendPath, ownersPath]) : job };
  }
  if (!isFinished && !context.isCopy && getValueAtPath(oldObject, ['status', 'succeeded']) === undefined) {
    return { form: job };
  }
  const isOwnedByCronJob =
    oldObject.metadata.ownerReferences?.some((owner) => groupQualifiedKind(owner) === 'CronJob') === true;
  // Detach a finished Job from its CronJob, which would either delete it as surplus history or mistake it for an active
  // Job and start no more.
  const suspendedJob = withFieldValue(
    isOwnedByCronJob && isFinished ? withFieldValue(job, ownersPath, undefined) : job,
    suspendPath,
    true,
  );
  if (getValueAtPath(await context.api.create(suspendedJob, { dryRun: true }), suspendPath) !== true) {
    throw unsafeObjectRestoreFailure(
      job,
      'it would run again, and this Kubernetes cannot suspend it',
      'create a new Job to run it again',
    );
  }
  // Leave the Job suspended: with its status restored, a finished Job with a TTL would be deleted at once.
  if (isFinished ? getValueAtPath(job, ['spec', 'ttlSecondsAfterFinished']) !== undefined : context.isCopy) {
    return {
      form: suspendedJob,
      notes: ['it is suspended, so that it does not run again; set spec.suspend to false to run it'],
    };
  }
  const progressFields = ['succeeded', 'failed', 'completedIndexes', 'failedIndexes'];
  const fields = isFinished ? [...progressFields, 'conditions', 'startTime', 'completionTime'] : progressFields;
  const status = Object.fromEntries(fields.map((name) => [name, getValueAtPath(oldObject, ['status', name])]));
  const resume = async () => {
    await context.api.mergeStatus(job, status);
    await context.api.merge(job, { spec: { suspend: getValueAtPath(job, suspendPath) ?? false } }, context);
  };
  const finish = async () => {
    const failure = await catchFailure(resume());
    return failure instanceof Failure ? [`it stays suspended: ${failure.message}`] : [];
  };
  return { form: suspendedJob, finish };
}

/** The status fields in which Tekton, Kubeflow, Argo Workflows, Velero and others record that a run has finished. */
const endTimeFields = ['completionTime', 'completionTimestamp', 'finishedAt'];

/**
 * Gives a custom resource its old status, where operators keep things like the ID of a cloud resource. If the status is
 * a subresource, the API server ignores it at creation, so it takes a second request.
 */
async function adaptCustomResource(
  customResource: ObjectToApply,
  { oldObject, liveObject }: ObjectVersions,
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const oldStatus = getValueAtPath(oldObject, ['status']);
  if (!isObject(oldStatus) || Object.keys(oldStatus).length === 0) return { form: customResource };
  const status = withoutObservedGeneration(oldStatus);
  if (liveObject !== undefined) {
    const isRecreated = !context.isCopy && liveObject.metadata.uid !== oldObject.metadata.uid;
    const differs = droppedFields(status, getValueAtPath(liveObject, ['status'])).length > 0;
    return {
      form: customResource,
      notes: isRecreated && differs ? ['it keeps its status, which is not the old one'] : [],
    };
  }
  const objectWithStatus = withFieldValue(customResource, ['status'], status);
  const endTimeField = endTimeFields.find((name) => getStringAtPath(oldObject, 'status', name) !== undefined);
  if (endTimeField === undefined) {
    if (context.isCopy) {
      return { form: customResource, notes: ["its status is left out, because it is the original's"] };
    }
    const finish = async (createdObject: unknown) => {
      const isKept = droppedFields({ status }, createdObject).length === 0;
      const result = isKept ? createdObject : await catchFailure(context.api.mergeStatus(customResource, status));
      if (result instanceof Failure) return [`its status was not put back: ${result.message}`];
      return droppedFields({ status }, result).map((change) => `the API server did not keep ${change}`);
    };
    return { form: objectWithStatus, finish };
  }
  const isStatusKept =
    getStringAtPath(await context.api.create(objectWithStatus, { dryRun: true }), 'status', endTimeField) !== undefined;
  return isStatusKept
    ? { form: objectWithStatus }
    : { form: customResource, skipReason: `it had finished (status.${endTimeField}), and would run again` };
}

/** A new object starts at generation 1. With the old numbers, its controller would think that it has nothing to do. */
function withoutObservedGeneration(status: ObjectFields): ObjectFields {
  const reset = (fields: ObjectFields): ObjectFields =>
    'observedGeneration' in fields ? { ...fields, observedGeneration: 0 } : fields;
  const { conditions } = status;
  if (!Array.isArray(conditions)) return reset(status);
  return {
    ...reset(status),
    conditions: conditions.map((condition) => (isObject(condition) ? reset(condition) : condition)),
  };
}

function adaptPod(pod: ObjectToApply, { oldObject, liveObject }: ObjectVersions): AdaptedObject {
  if (liveObject !== undefined) return { form: pod };
  if (isFinishedPodOrJob(oldObject)) {
    throw unsafeObjectRestoreFailure(pod, 'it had finished, and would run again', 'create a new Pod to run it again');
  }
  const controller = pod.metadata.ownerReferences?.find((owner) => owner.controller === true);
  if (controller === undefined) return { form: pod };
  throw unsafeObjectRestoreFailure(
    pod,
    `${ownerDisplayName(controller)} makes its own pods, and would delete one if there were too many`,
    'put back the Deployment, or whatever else runs this pod',
  );
}

/**
 * Adjusts a service account's token Secret, which Kubernetes deletes if the account is gone or has another UID. If the
 * UID has changed, we drop the old token, which would be invalid anyway.
 */
async function adaptTokenSecret(
  secret: ObjectToApply,
  { liveObject }: ObjectVersions,
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const accountName = serviceAccountOfToken(secret);
  if (accountName === undefined) return { form: secret };
  const { namespace } = secret.metadata;
  const account = await readLiveObject(
    context.api,
    { apiVersion: 'v1', kind: 'ServiceAccount' },
    { name: accountName, namespace },
  );
  if (account === undefined) {
    throw unsafeObjectRestoreFailure(
      secret,
      `Kubernetes would delete it at once, because there is no ServiceAccount ${accountName}`,
      advise`put that back first: $ ${context.commandFor(`serviceaccount/${accountName}`, namespace)}`,
    );
  }
  const uidPath = ['metadata', 'annotations', 'kubernetes.io/service-account.uid'];
  if (getValueAtPath(secret, uidPath) === undefined || getValueAtPath(secret, uidPath) === account.metadata.uid) {
    return { form: secret };
  }
  const notes =
    liveObject === undefined
      ? [`it gets a new token: the old one was tied to the deleted ServiceAccount ${accountName}`]
      : [];
  return { form: withCopiedFields(secret, liveObject, [uidPath, ['data', 'token']]), notes };
}

/** Keeps a ServiceAccount's current references to generated tokens, since the old tokens aren't restored. */
function adaptServiceAccount(serviceAccount: ObjectToApply, { liveObject }: ObjectVersions): AdaptedObject {
  const secretsOf = (account: ObjectToApply | undefined, isGenerated: boolean) =>
    [getValueAtPath(account, ['secrets']) ?? []]
      .flat()
      .filter(
        (secret) => isGeneratedToken(getStringAtPath(secret, 'name'), serviceAccount.metadata.name) === isGenerated,
      );
  const secrets = [...secretsOf(liveObject, true), ...secretsOf(serviceAccount, false)];
  return { form: withFieldValue(serviceAccount, ['secrets'], secrets.length === 0 ? undefined : secrets) };
}

const sourcePath = ['spec', 'source'];

/**
 * Points a VolumeSnapshotContent at its existing snapshot. If the volume stayed its source, the driver would take a new
 * snapshot.
 */
function adaptSnapshotContent(
  snapshotContent: ObjectToApply,
  { oldObject, liveObject }: ObjectVersions,
): AdaptedObject {
  if (liveObject !== undefined) return { form: withCopiedFields(snapshotContent, liveObject, [sourcePath]) };
  const snapshotHandle = getStringAtPath(oldObject, 'status', 'snapshotHandle');
  return {
    form:
      snapshotHandle === undefined ? snapshotContent : withFieldValue(snapshotContent, sourcePath, { snapshotHandle }),
  };
}

/**
 * Points a VolumeSnapshot at its old content. If the claim stayed its source, a new snapshot of the current data would
 * be taken under the old name.
 */
async function adaptVolumeSnapshot(
  volumeSnapshot: ObjectToApply,
  { oldObject, liveObject }: ObjectVersions,
  context: ObjectRestoreContext,
): Promise<AdaptedObject> {
  const contentName = getStringAtPath(oldObject, 'status', 'boundVolumeSnapshotContentName');
  if (contentName === undefined || (liveObject !== undefined && liveObject.metadata.uid === oldObject.metadata.uid)) {
    return { form: volumeSnapshot };
  }
  const adaptedSnapshot = withFieldValue(volumeSnapshot, sourcePath, { volumeSnapshotContentName: contentName });
  const content = await readLiveObject(
    context.api,
    { apiVersion: volumeSnapshot.apiVersion, kind: 'VolumeSnapshotContent' },
    { name: contentName },
  );
  const command = context.commandFor(`volumesnapshotcontent/${contentName}`);
  if (content === undefined) {
    return {
      form: adaptedSnapshot,
      incomplete: [`its content is gone; if the storage system still has the snapshot: ${command}`],
    };
  }
  const uid = getStringAtPath(content, 'spec', 'volumeSnapshotRef', 'uid');
  if (uid === undefined || uid === liveObject?.metadata.uid) return { form: adaptedSnapshot };
  const incompleteReasons = [
    `its content ${contentName} is still bound to the old VolumeSnapshot\nmake sure that its deletionPolicy is Retain, delete it, then: ${command}`,
  ];
  return { form: adaptedSnapshot, incomplete: incompleteReasons };
}
