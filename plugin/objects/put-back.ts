/** Puts back one object. */
import pRetry from 'p-retry';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure, messageOf, catchFailure } from '../../core/base/errors/failure.ts';
import { httpStatusOf } from '../../core/data/kubernetes/api-status.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { isNoResponseFailure } from '../connect/kubeconfig/api-failure.ts';
import { objectDisplayName, type ObjectToRestore } from './old-object.ts';
import {
  userSettableFields,
  listFieldDifferences,
  prepareForReplace,
  groupQualifiedKind,
  nonStatusManagedFields,
  droppedFields,
  redactSecretChanges,
  type ObjectToApply,
  type Owner,
} from './put-back-form.ts';
import { adaptObjectForRestore } from './put-back-kinds.ts';
import { assertNotTerminating, ownerDisplayName, readLiveObject, withLiveOwners } from './put-back-owners.ts';
import type { AdaptedObject, ObjectRestoreContext, ObjectRestoreResult } from './put-back-result.ts';
import { reserveVolume, withPendingVolume } from './put-back-volumes.ts';

/**
 * How many times we try a write that fails with a conflict. Controllers update objects all the time, especially right
 * after creation.
 */
const maxAttempts = 8;

/**
 * Creates the object. If it already exists, compares the live object with the old version, and replaces it if
 * `context.overwrite` is set.
 * @returns the result, and the object's former owners that don't exist.
 * @throws {Failure} the API server's error, or a refusal if restoring the object would do harm.
 */
export async function restoreObject(
  oldObject: ObjectToRestore,
  context: ObjectRestoreContext,
): Promise<{ readonly result: ObjectRestoreResult; readonly lostOwners: readonly Owner[] }> {
  const isClaim = groupQualifiedKind(oldObject.object) === 'PersistentVolumeClaim';
  const objectToRestore = isClaim ? await withPendingVolume(oldObject, context) : oldObject;
  const decodedObject = await objectToRestore.complete();
  return await retryOnConflict(async () => {
    const liveObject = await readLiveObject(context.api, decodedObject, decodedObject.metadata);
    await assertNotTerminating(liveObject, context.api);
    const ownership = await withLiveOwners(decodedObject, liveObject, context.api);
    const baseObject = liveObject === undefined ? ownership.form : prepareForReplace(ownership.form, liveObject);
    const adaptedObject = await adaptObjectForRestore(
      baseObject,
      { oldObject: objectToRestore.object, liveObject },
      context,
    );
    const { form: objectToApply, skipReason } = adaptedObject;
    if (skipReason !== undefined) {
      return {
        result: { object: objectDisplayName(objectToRestore), outcome: 'left out', changes: [], notes: [skipReason] },
        lostOwners: [],
      };
    }
    const bindingProblems = isClaim ? await bindClaim(objectToRestore, liveObject, context) : [];
    // Don't overwrite a claim that can't get its old volume: it is using another volume, or is waiting for the user.
    const overwrite = context.overwrite && bindingProblems.length === 0;
    let applyResult: ApplyResult;
    if (liveObject === undefined) applyResult = await createObject(adaptedObject, objectToRestore.object, context);
    else if (objectToRestore.isDependency === true) applyResult = unchangedDependencyResult(objectToApply, liveObject);
    else applyResult = await revertObject(objectToApply, liveObject, { ...context, overwrite });
    const isWritten = applyResult.outcome === 'created' || applyResult.outcome === 'set back';
    const additionNotes =
      liveObject === undefined || context.isCopy ? [] : describeLaterAdditions(objectToRestore.object, liveObject);
    const notes = [
      adaptedObject.notes,
      applyResult.notes,
      additionNotes,
      isWritten ? objectToRestore.notes : [],
    ].flatMap((texts) => texts ?? []);
    const incompleteReasons = [
      adaptedObject.incomplete,
      applyResult.incomplete,
      bindingProblems,
      isWritten ? objectToRestore.caveats : [],
    ].flatMap((texts) => texts ?? []);
    const noteFields = omitUndefined({
      notes: undefinedIfEmpty(notes),
      incomplete: undefinedIfEmpty(incompleteReasons),
    });
    return {
      result: {
        object: objectDisplayName(objectToRestore),
        outcome: applyResult.outcome,
        changes: applyResult.changes,
        ...noteFields,
      },
      lostOwners: ownership.lostOwners,
    };
  });
}

/** Adds references to owners that were put back after the object itself. @returns the owners that still don't exist. */
export async function restoreOwnerReferences(
  oldObject: ObjectToApply,
  context: ObjectRestoreContext,
): Promise<readonly Owner[]> {
  return await retryOnConflict(async () => {
    const liveObject = await readLiveObject(context.api, oldObject, oldObject.metadata);
    if (liveObject === undefined) return oldObject.metadata.ownerReferences ?? [];
    const { form: objectWithOwners, lostOwners } = await withLiveOwners(oldObject, liveObject, context.api);
    const metadata = {
      ownerReferences: objectWithOwners.metadata.ownerReferences,
      resourceVersion: liveObject.metadata.resourceVersion,
    };
    await context.api.merge(liveObject, { metadata }, context);
    return lostOwners;
  });
}

type ApplyResult = Omit<ObjectRestoreResult, 'object'>;

async function createObject(
  { form: objectToApply, finish }: AdaptedObject,
  oldObject: ObjectToApply,
  context: ObjectRestoreContext,
): Promise<ApplyResult> {
  const createdObject = await context.api.create(objectToApply, context);
  const unfinishedParts = context.dryRun || finish === undefined ? [] : await finish(createdObject);
  // Restore the field managers. Otherwise we would own every field, and the next server-side apply by Helm or Flux
  // would conflict.
  const managedFields = context.dryRun ? [] : nonStatusManagedFields(oldObject);
  const managedFieldsResult =
    managedFields.length > 0 &&
    (await catchFailure(context.api.merge(objectToApply, { metadata: { managedFields } }, context)));
  const droppedChanges = fieldsDroppedByServer(objectToApply, createdObject);
  const isAddressChange = (change: string) =>
    groupQualifiedKind(objectToApply) === 'Service' && /^spec\S*(clusterIP|nodePort)/i.test(change);
  const oldLoadBalancer = getValueAtPath(oldObject, ['status', 'loadBalancer', 'ingress']);
  return {
    outcome: 'created',
    changes: [],
    notes: [
      ...(context.dryRun
        ? []
        : droppedChanges.filter(isAddressChange).map((change) => `its old address is not free: ${change}`)),
      ...(oldLoadBalancer === undefined || context.isCopy
        ? []
        : [`its load balancer may change; it was ${JSON.stringify(oldLoadBalancer)}`]),
      ...(managedFieldsResult instanceof Failure
        ? [`its field managers were not restored: ${messageOf(managedFieldsResult)}`]
        : []),
    ],
    incomplete: [
      ...droppedChanges.filter((change) => !isAddressChange(change)).map(notAcceptedText),
      ...unfinishedParts,
    ],
  };
}

async function revertObject(
  objectToApply: ObjectToApply,
  liveObject: ObjectToApply,
  context: ObjectRestoreContext,
): Promise<ApplyResult> {
  // Have the API server fill in default values with a dry run. Otherwise the defaults would show up as differences from
  // the live object.
  const desiredObject = await context.api.replace(objectToApply, { dryRun: true }).catch((error: unknown) => {
    // If the objects differ, HTTP 422 means that an immutable field has changed. That is an error only if the object is
    // to be overwritten.
    if (
      !(error instanceof Failure) ||
      httpStatusOf(error) !== 422 ||
      describeChanges(objectToApply, liveObject).length === 0
    ) {
      throw error;
    }
    if (context.overwrite) throw immutableFieldFailure(error, liveObject, context);
    return objectToApply;
  });
  const changes = describeChanges(desiredObject, liveObject);
  const incompleteReasons = fieldsDroppedByServer(objectToApply, desiredObject).map(notAcceptedText);
  if (changes.length === 0) return { outcome: 'unchanged', changes, incomplete: incompleteReasons };
  if (!context.overwrite) return { outcome: 'differs', changes };
  if (!context.dryRun) await context.api.replace(objectToApply, { dryRun: false });
  return { outcome: 'set back', changes, incomplete: incompleteReasons };
}

function unchangedDependencyResult(objectToApply: ObjectToApply, liveObject: ObjectToApply): ApplyResult {
  const notes = describeChanges(objectToApply, liveObject).map(
    (change) => `differs, but is only set back if you name it: ${change}`,
  );
  return { outcome: 'unchanged', changes: [], notes };
}

function describeChanges(desiredObject: unknown, liveObject: ObjectToApply): string[] {
  return redactSecretChanges(
    liveObject,
    listFieldDifferences(userSettableFields(liveObject), userSettableFields(desiredObject)),
  );
}

function fieldsDroppedByServer(sentObject: ObjectToApply, result: unknown): string[] {
  return redactSecretChanges(sentObject, droppedFields(userSettableFields(sentObject), result));
}

function notAcceptedText(change: string): string {
  return `the API server did not keep ${change}`;
}

/**
 * Notes on the owners and finalizers added since the old state. They are kept, because removing one could make a
 * controller delete something or skip its cleanup.
 */
function describeLaterAdditions(
  { metadata: oldMetadata }: ObjectToApply,
  { metadata: liveMetadata }: ObjectToApply,
): string[] {
  const oldOwners = oldMetadata.ownerReferences?.map(ownerDisplayName) ?? [];
  const owners =
    liveMetadata.ownerReferences?.map(ownerDisplayName).filter((owner) => !oldOwners.includes(owner)) ?? [];
  const finalizers =
    liveMetadata.finalizers?.filter((finalizer) => oldMetadata.finalizers?.includes(finalizer) !== true) ?? [];
  const additions = [
    ...owners.map((owner) => `the owner ${owner}`),
    ...finalizers.map((finalizer) => `the finalizer ${finalizer}`),
  ];
  return additions.map((addition) => `it keeps ${addition}, which was added since`);
}

/**
 * Kinds that have immutable fields, but whose objects can be deleted and recreated without losing a volume or other
 * data.
 */
const replaceableKindPattern =
  /^(ConfigMap|Secret|Service|Deployment|StatefulSet|DaemonSet|Job|Pod|\w*RoleBinding|\w+Class)\b/;

function immutableFieldFailure(
  { reason, what, why, cause }: Failure,
  liveObject: ObjectToApply,
  context: ObjectRestoreContext,
): Failure {
  const { name, namespace } = liveObject.metadata;
  const objectName = `${groupQualifiedKind(liveObject).toLowerCase()}/${name}`;
  const args = [objectName, ...(namespace === undefined ? [] : ['-n', namespace]), '--cascade=orphan'];
  const next = !replaceableKindPattern.test(groupQualifiedKind(liveObject))
    ? advise`it was left as it is; set the other fields back with kubectl edit`
    : advise`it was left as it is; to replace it: ${quotedCommand`kubectl delete ${args}`} && ${context.commandFor(objectName, namespace)}`;
  return new Failure({ reason, what, why, next, cause });
}

/**
 * Reserves a claim's old volume. If that isn't possible, the claim is still created and stays Pending, which stops a
 * controller from creating an empty volume.
 */
async function bindClaim(
  claim: ObjectToRestore,
  liveObject: ObjectToApply | undefined,
  context: ObjectRestoreContext,
): Promise<readonly string[]> {
  const createVolume = async (volume: ObjectToRestore) => {
    const { object, outcome, changes } = (await restoreObject(volume, context)).result;
    context.report({ object, outcome, changes });
  };
  const overwrite = context.overwrite && claim.isDependency !== true;
  return await reserveVolume(claim, liveObject, { ...context, overwrite, create: createVolume }).catch(
    (error: unknown) => {
      const isPermanentError = error instanceof Failure && !isNoResponseFailure(error) && httpStatusOf(error) !== 409;
      if (!isPermanentError) throw error;
      // Ignore HTTP 403 if the claim is already bound: a user with rights in only one namespace may not be allowed to
      // read volumes.
      if (httpStatusOf(error) === 403 && getStringAtPath(liveObject, 'status', 'phase') === 'Bound') return [];
      return [`it is not bound to its old volume: ${messageOf(error)}`];
    },
  );
}

async function retryOnConflict<Value>(attempt: () => Promise<Value>): Promise<Value> {
  const shouldRetry = ({ error }: { readonly error: Error }) => httpStatusOf(error) === 409;
  return await pRetry(attempt, { retries: maxAttempts - 1, minTimeout: 0, shouldRetry });
}

function undefinedIfEmpty(texts: readonly string[]): readonly string[] | undefined {
  return texts.length === 0 ? undefined : texts;
}
