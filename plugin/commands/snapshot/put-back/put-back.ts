/** Puts back one object. */
import { defined } from '../../../../core/defined.ts';
import { Failure, messageOf, orFailure } from '../../../../core/failure.ts';
import { textAt, valueAt } from '../../../../core/kubernetes/fields.ts';
import { isSilence } from '../../../connect/kubeconfig/api-failure.ts';
import { httpStatusOf } from '../../../connect/kubeconfig/kubernetes-api.ts';
import { titleOf, type OldObject } from './old-object.ts';
import { contentOf, differences, formToReplace, kindOf, withoutSecrets } from './put-back-form.ts';
import type { ObjectToApply, Owner } from './put-back-form.ts';
import { fitKind } from './put-back-kinds.ts';
import { assertStays, readLive, withLiveOwners } from './put-back-owners.ts';
import type { Fitted, PutBackRun, Result } from './put-back-result.ts';
import { reserveVolume } from './put-back-volumes.ts';

/** Controllers write to an object all the time, most of all right after it was created. */
const mostAttempts = 8;

/**
 * Creates the object, or compares it with the one that exists and replaces that if `run.overwrite` is set.
 * @returns the result, and the owners that the object had but which don't exist. @throws {Failure} what the API server says; a refusal if it would do harm.
 */
export async function putBack(
  found: OldObject,
  run: PutBackRun,
): Promise<{ readonly result: Result; readonly lostOwners: readonly Owner[] }> {
  const complete = await found.complete();
  return await retryingConflicts(async () => {
    const now = await readLive(run.api, complete, complete.metadata);
    await assertStays(now, run.api);
    const owned = await withLiveOwners(complete, now, run.api);
    const base = now === undefined ? owned.form : formToReplace(owned.form, now);
    const fitted = await fitKind(base, { old: found.object, now }, run);
    const { form, leftOut } = fitted;
    if (leftOut !== undefined)
      return { result: { object: titleOf(found), outcome: 'left out', changes: [], notes: [leftOut] }, lostOwners: [] };
    const unbound = kindOf(form) === 'PersistentVolumeClaim' ? await bindClaim(found, now, run) : [];
    // A claim that cannot have its old volume is in use with another one, or waits for the user.
    const overwrite = run.overwrite && unbound.length === 0;
    const done: Done =
      now === undefined
        ? await create(fitted, run)
        : found.isDependency === true
          ? ({ outcome: 'unchanged', changes: [] } as const)
          : await setBack(form, now, { ...run, overwrite });
    const isWritten = done.outcome === 'created' || done.outcome === 'set back';
    const notes = [fitted.notes, done.notes, isWritten ? found.notes : []].flatMap((each) => each ?? []);
    const incomplete = [fitted.incomplete, done.incomplete, unbound, isWritten ? found.doubts : []].flatMap(
      (each) => each ?? [],
    );
    const remarks = defined({ notes: orNothing(notes), incomplete: orNothing(incomplete) });
    return {
      result: { object: titleOf(found), outcome: done.outcome, changes: done.changes, ...remarks },
      lostOwners: owned.lost,
    };
  });
}

/** Adds the owners that were put back after the object itself. @returns those that still don't exist. */
export async function linkOwners(old: ObjectToApply, run: PutBackRun): Promise<readonly Owner[]> {
  return await retryingConflicts(async () => {
    const now = await readLive(run.api, old, old.metadata);
    if (now === undefined) return old.metadata.ownerReferences ?? [];
    const { form, lost } = await withLiveOwners(old, now, run.api);
    const metadata = { ownerReferences: form.metadata.ownerReferences, resourceVersion: now.metadata.resourceVersion };
    await run.api.merge(now, { metadata }, run);
    return lost;
  });
}

type Done = Omit<Result, 'object'>;

async function create({ form, finish }: Fitted, run: PutBackRun): Promise<Done> {
  const made = await run.api.apply(form, run);
  const unfinished = run.dryRun || finish === undefined ? undefined : await orFailure(finish());
  const whySuspended = unfinished instanceof Failure ? messageOf(unfinished) : undefined;
  const addressesOf = (service: unknown) => [
    textAt(service, 'spec', 'clusterIP'),
    ...[valueAt(service, ['spec', 'ports'])].flat().map((port) => valueAt(port, ['nodePort'])),
  ];
  const isMoved =
    kindOf(form) === 'Service' &&
    !run.isCopy &&
    !run.dryRun &&
    differences(addressesOf(form), addressesOf(made)).length > 0;
  return {
    outcome: 'created',
    changes: [],
    notes: isMoved ? ['it has a new address and new node ports, because one of the old ones is taken'] : [],
    incomplete: whySuspended === undefined ? [] : [`it stays suspended: ${whySuspended}`],
  };
}

async function setBack(form: ObjectToApply, now: ObjectToApply, run: PutBackRun): Promise<Done> {
  // A dry run adds the defaults, which would otherwise count as differences.
  const then = await run.api.replace(form, { dryRun: true }).catch((thrown: unknown) => {
    // An immutable field differs. That is an error only if the object is to be overwritten.
    const isImmutable = httpStatusOf(thrown) === 422 && differences(contentOf(now), contentOf(form)).length > 0;
    if (isImmutable && !run.overwrite) return form;
    throw thrown;
  });
  const changes = withoutSecrets(form, differences(contentOf(now), contentOf(then)));
  if (changes.length === 0) return { outcome: 'unchanged', changes };
  if (!run.overwrite) return { outcome: 'differs', changes };
  if (!run.dryRun) await run.api.replace(form, { dryRun: false });
  return { outcome: 'set back', changes };
}

/**
 * The claim is created even without its volume. It then stays Pending, which stops a controller from creating an empty
 * one.
 */
async function bindClaim(
  claim: OldObject,
  now: ObjectToApply | undefined,
  run: PutBackRun,
): Promise<readonly string[]> {
  const create = async (volume: OldObject) => {
    const { object, outcome, changes } = (await putBack(volume, run)).result;
    run.report({ object, outcome, changes });
  };
  const overwrite = run.overwrite && claim.isDependency !== true;
  return await reserveVolume(claim, now, { ...run, overwrite, create }).catch((thrown: unknown) => {
    const isFinal = thrown instanceof Failure && !isSilence(thrown) && httpStatusOf(thrown) !== 409;
    if (!isFinal) throw thrown;
    // Someone with rights in one namespace may not look at volumes.
    if (httpStatusOf(thrown) === 403 && textAt(now, 'status', 'phase') === 'Bound') return [];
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
