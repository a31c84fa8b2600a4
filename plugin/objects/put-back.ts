/** Puts back one object. */
import { omitUndefined } from '../../core/defined.ts';
import { advise, Failure, messageOf, catchFailure } from '../../core/failure.ts';
import { getStringAtPath, getValueAtPath } from '../../core/kubernetes/fields.ts';
import { quotedCommand } from '../../core/shell.ts';
import { isNoResponseFailure } from '../connect/kubeconfig/api-failure.ts';
import { httpStatusOf } from '../connect/kubeconfig/kubernetes-api.ts';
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
import { reserveVolume } from './put-back-volumes.ts';

/** Allows retries after conflicts: controllers update an object all the time, especially right after it is created. */
const mostAttempts = 8;

/**
 * Creates the object. If it exists, compares the two, and replaces it if `run.overwrite` is set.
 * @returns the result, and the object's former owners that don't exist.
 * @throws {Failure} the API server's error; a refusal if restoring it would do harm.
 */
export async function restoreObject(
  found: ObjectToRestore,
  run: ObjectRestoreContext,
): Promise<{ readonly result: ObjectRestoreResult; readonly lostOwners: readonly Owner[] }> {
  const complete = await found.complete();
  return await retryingConflicts(async () => {
    const now = await readLiveObject(run.api, complete, complete.metadata);
    await assertNotTerminating(now, run.api);
    const owned = await withLiveOwners(complete, now, run.api);
    const base = now === undefined ? owned.form : prepareForReplace(owned.form, now);
    const fitted = await adaptObjectForRestore(base, { old: found.object, now }, run);
    const { form, leftOut } = fitted;
    if (leftOut !== undefined)
      return {
        result: { object: objectDisplayName(found), outcome: 'left out', changes: [], notes: [leftOut] },
        lostOwners: [],
      };
    const unbound = groupQualifiedKind(form) === 'PersistentVolumeClaim' ? await bindClaim(found, now, run) : [];
    // Don't overwrite a claim that can't get its old volume: it is using another volume, or is waiting for the user.
    const overwrite = run.overwrite && unbound.length === 0;
    const done: Done =
      now === undefined
        ? await create(fitted, found.object, run)
        : found.isDependency === true
          ? leftAsItIs(form, now)
          : await setBack(form, now, { ...run, overwrite });
    const isWritten = done.outcome === 'created' || done.outcome === 'set back';
    const kept = now === undefined || run.isCopy ? [] : addedSince(found.object, now);
    const notes = [fitted.notes, done.notes, kept, isWritten ? found.notes : []].flatMap((each) => each ?? []);
    const incomplete = [fitted.incomplete, done.incomplete, unbound, isWritten ? found.doubts : []].flatMap(
      (each) => each ?? [],
    );
    const remarks = omitUndefined({ notes: orNothing(notes), incomplete: orNothing(incomplete) });
    return {
      result: { object: objectDisplayName(found), outcome: done.outcome, changes: done.changes, ...remarks },
      lostOwners: owned.lost,
    };
  });
}

/** Adds references to owners that were put back after the object itself. @returns the owners that still don't exist. */
export async function restoreOwnerReferences(old: ObjectToApply, run: ObjectRestoreContext): Promise<readonly Owner[]> {
  return await retryingConflicts(async () => {
    const now = await readLiveObject(run.api, old, old.metadata);
    if (now === undefined) return old.metadata.ownerReferences ?? [];
    const { form, lost } = await withLiveOwners(old, now, run.api);
    const metadata = { ownerReferences: form.metadata.ownerReferences, resourceVersion: now.metadata.resourceVersion };
    await run.api.merge(now, { metadata }, run);
    return lost;
  });
}

type Done = Omit<ObjectRestoreResult, 'object'>;

async function create({ form, finish }: AdaptedObject, old: ObjectToApply, run: ObjectRestoreContext): Promise<Done> {
  const made = await run.api.create(form, run);
  const unfinished = run.dryRun || finish === undefined ? undefined : await catchFailure(finish());
  // Restore the field managers. Otherwise we would own every field, and the next server-side apply by Helm or Flux
  // would conflict.
  const managedFields = run.dryRun ? [] : nonStatusManagedFields(old);
  const unmanaged =
    managedFields.length > 0 && (await catchFailure(run.api.merge(form, { metadata: { managedFields } }, run)));
  const lost = lostOnTheWay(form, made);
  const isAddress = (change: string) =>
    groupQualifiedKind(form) === 'Service' && /^spec\S*(clusterIP|nodePort)/i.test(change);
  const balancer = getValueAtPath(old, ['status', 'loadBalancer', 'ingress']);
  return {
    outcome: 'created',
    changes: [],
    notes: [
      ...(run.dryRun ? [] : lost.filter(isAddress).map((change) => `its old address is not free: ${change}`)),
      ...(balancer === undefined || run.isCopy
        ? []
        : [`its load balancer may change; it was ${JSON.stringify(balancer)}`]),
      ...(unmanaged instanceof Failure ? [`its field managers were not restored: ${messageOf(unmanaged)}`] : []),
    ],
    incomplete: [
      ...lost.filter((change) => !isAddress(change)).map(notAcceptedText),
      ...(unfinished instanceof Failure ? [`it stays suspended: ${messageOf(unfinished)}`] : []),
    ],
  };
}

async function setBack(form: ObjectToApply, now: ObjectToApply, run: ObjectRestoreContext): Promise<Done> {
  // A dry run adds the defaults, which would otherwise count as differences.
  const then = await run.api.replace(form, { dryRun: true }).catch((thrown: unknown) => {
    // An immutable field differs. That is an error only if the object is to be overwritten.
    if (!(thrown instanceof Failure) || httpStatusOf(thrown) !== 422 || changesTo(form, now).length === 0) throw thrown;
    if (run.overwrite) throw cannotChange(thrown, now, run);
    return form;
  });
  const changes = changesTo(then, now);
  const incomplete = lostOnTheWay(form, then).map(notAcceptedText);
  if (changes.length === 0) return { outcome: 'unchanged', changes, incomplete };
  if (!run.overwrite) return { outcome: 'differs', changes };
  if (!run.dryRun) await run.api.replace(form, { dryRun: false });
  return { outcome: 'set back', changes, incomplete };
}

function leftAsItIs(form: ObjectToApply, now: ObjectToApply): Done {
  const notes = changesTo(form, now).map((change) => `differs, but is only set back if you name it: ${change}`);
  return { outcome: 'unchanged', changes: [], notes };
}

function changesTo(then: unknown, now: ObjectToApply): string[] {
  return redactSecretChanges(now, listFieldDifferences(userSettableFields(now), userSettableFields(then)));
}

function lostOnTheWay(form: ObjectToApply, result: unknown): string[] {
  return redactSecretChanges(form, droppedFields(userSettableFields(form), result));
}

function notAcceptedText(change: string): string {
  return `the API server did not keep ${change}`;
}

/**
 * Notes on the owners and finalizers added since the old state. They are kept, because removing one could make a
 * controller delete something or skip its cleanup.
 */
function addedSince({ metadata: old }: ObjectToApply, { metadata: now }: ObjectToApply): string[] {
  const oldOwners = old.ownerReferences?.map(ownerDisplayName) ?? [];
  const owners = now.ownerReferences?.map(ownerDisplayName).filter((each) => !oldOwners.includes(each)) ?? [];
  const finalizers = now.finalizers?.filter((each) => old.finalizers?.includes(each) !== true) ?? [];
  const added = [...owners.map((each) => `the owner ${each}`), ...finalizers.map((each) => `the finalizer ${each}`)];
  return added.map((each) => `it keeps ${each}, which was added since`);
}

/**
 * Kinds that have immutable fields, but whose objects can be deleted and recreated without losing a volume or other
 * data.
 */
const isReplaceable = /^(ConfigMap|Secret|Service|Deployment|StatefulSet|DaemonSet|Job|Pod|\w*RoleBinding|\w+Class)\b/;

function cannotChange({ reason, what, why, cause }: Failure, now: ObjectToApply, run: ObjectRestoreContext): Failure {
  const { name, namespace } = now.metadata;
  const object = `${groupQualifiedKind(now).toLowerCase()}/${name}`;
  const words = [object, ...(namespace === undefined ? [] : ['-n', namespace]), '--cascade=orphan'];
  const next = !isReplaceable.test(groupQualifiedKind(now))
    ? advise`it was left as it is; set the other fields back with kubectl edit`
    : advise`it was left as it is; to replace it: ${quotedCommand`kubectl delete ${words}`} && ${run.commandFor(object, namespace)}`;
  return new Failure({ reason, what, why, next, cause });
}

/**
 * Reserves a claim's old volume. If that isn't possible, the claim is still created and stays Pending, which stops a
 * controller from creating an empty volume.
 */
async function bindClaim(
  claim: ObjectToRestore,
  now: ObjectToApply | undefined,
  run: ObjectRestoreContext,
): Promise<readonly string[]> {
  const create = async (volume: ObjectToRestore) => {
    const { object, outcome, changes } = (await restoreObject(volume, run)).result;
    run.report({ object, outcome, changes });
  };
  const overwrite = run.overwrite && claim.isDependency !== true;
  return await reserveVolume(claim, now, { ...run, overwrite, create }).catch((thrown: unknown) => {
    const isFinal = thrown instanceof Failure && !isNoResponseFailure(thrown) && httpStatusOf(thrown) !== 409;
    if (!isFinal) throw thrown;
    // A user with rights in only one namespace may not be allowed to read volumes.
    if (httpStatusOf(thrown) === 403 && getStringAtPath(now, 'status', 'phase') === 'Bound') return [];
    return [`it is not bound to its old volume: ${messageOf(thrown)}`];
  });
}

async function retryingConflicts<Value>(attempt: () => Promise<Value>): Promise<Value> {
  for (let count = 1; ; count += 1)
    try {
      return await attempt();
    } catch (thrown) {
      if (httpStatusOf(thrown) !== 409 || count === mostAttempts) throw thrown;
    }
}

function orNothing(texts: readonly string[]): readonly string[] | undefined {
  return texts.length === 0 ? undefined : texts;
}
