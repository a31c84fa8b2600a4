/**
 * Puts back a list of objects in order. Tracks the outcomes that affect later objects, such as new namespaces and
 * failed claims.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, exitCode, Failure } from '../../core/base/errors/failure.ts';
import { httpStatusOf, ignoreNotFound } from '../../core/data/kubernetes/api-status.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import { isNoResponseFailure, verboseAdvice } from '../connect/kubeconfig/api-failure.ts';
import { formatCount } from '../report/format-count.ts';
import type { Progress } from '../report/progress.ts';
import type { Terminal } from '../report/terminal.ts';
import type { ObjectsToRestore, PutBackCommandInput } from './find-old-objects.ts';
import { objectDisplayName, type ObjectToRestore } from './old-object.ts';
import type { Owner } from './put-back-form.ts';
import { dropsStatus, unsafeObjectRestoreFailure } from './put-back-kinds.ts';
import {
  assertNamespaceNotTerminating,
  ownerDisplayName,
  assertNotTerminating,
  readLiveObject,
} from './put-back-owners.ts';
import type { ObjectRestoreContext, ObjectRestoreResult } from './put-back-result.ts';
import { crdResource, inRestoreBatches, isStatefulSetClaim } from './put-back-selection.ts';
import { restoreOwnerReferences, restoreObject } from './put-back.ts';

export interface ObjectRestorerOptions extends Pick<PutBackCommandInput, 'context'> {
  /** Adds advice to the failure for an API server that doesn't answer. */
  readonly onNoResponse?: (failure: Failure, object: ObjectToRestore) => Failure;
}

export class ObjectRestorer {
  readonly #target: ObjectToRestore;
  readonly #objects: readonly ObjectToRestore[];
  readonly #context: ObjectRestoreContext;
  readonly #terminal: Terminal;
  readonly #signal: AbortSignal;
  readonly #onNoResponse: ObjectRestorerOptions['onNoResponse'];
  readonly #unvalidatedObjects: ObjectToRestore[] = [];
  readonly #failedClaims: string[] = [];
  readonly #orphans = new Map<
    ObjectToRestore,
    { readonly lostOwners: readonly Owner[]; readonly mayChange: boolean }
  >();
  readonly #newCrdNames = new Set<string>();
  readonly #newNamespaces = new Set<string>();
  readonly #resourcesWithoutStatus = new Set<string>();

  constructor(
    { target, all: allObjects }: ObjectsToRestore,
    context: ObjectRestoreContext,
    options: ObjectRestorerOptions,
  ) {
    this.#target = target;
    this.#objects = allObjects;
    this.#context = context;
    this.#terminal = options.context.terminal;
    this.#signal = options.context.signal;
    this.#onNoResponse = options.onNoResponse;
  }

  async restoreAll(progress: Progress): Promise<void> {
    await this.#assertTargetRestorable().catch((error: unknown) => {
      throw isNoResponseFailure(error) ? (this.#onNoResponse?.(error, this.#target) ?? error) : error;
    });
    let doneCount = 0;
    for (const batch of inRestoreBatches(this.#objects)) {
      this.#signal.throwIfAborted();
      progress.wait(`${doneCount} of ${this.#objects.length} objects: ${objectDisplayName(batch[0] ?? this.#target)}`);
      // Wait for the whole batch, so that we report every object that was put back, even if another object's error
      // aborts the command.
      const outcomes = await Promise.allSettled(batch.map((oldObject) => this.#putBack(oldObject)));
      for (const outcome of outcomes) {
        if (outcome.status === 'fulfilled' && outcome.value !== undefined) this.#context.report(outcome.value);
      }
      for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
      doneCount += batch.length;
    }
    for (const [orphan, { lostOwners, mayChange }] of this.#orphans) {
      await this.#reattachOwners(orphan, lostOwners, mayChange).catch((error: unknown) =>
        this.#context.report(this.#failedResult(orphan, error)),
      );
    }
  }

  /** Prints the caveats that concern the whole run rather than one object. */
  printCaveats(): void {
    if (this.#unvalidatedObjects.length > 0) {
      this.#terminal.note(
        formatUnvalidatedNote(
          this.#unvalidatedObjects,
          this.#newNamespaces.size > 0
            ? `namespace ${[...this.#newNamespaces].join(', ')}`
            : `definition of ${[...this.#newCrdNames].join(', ')}`,
        ),
      );
    }
    if (this.#resourcesWithoutStatus.size > 0) {
      const resources = [...this.#resourcesWithoutStatus].join(', ');
      this.#terminal.note(`The old status is left out where Kubernetes works it out again (${resources}).`);
    }
    if (this.#target.resource === 'namespaces' && this.#newNamespaces.size === 0 && this.#context.overwrite) {
      this.#terminal.note(
        'Objects that were created in the namespace since then are still there: nothing is ever deleted.',
      );
    }
  }

  /** Refuses, before anything is changed, if the named object can't be put back. */
  async #assertTargetRestorable(): Promise<void> {
    const { object, unreadable: readFailure, skipReason } = this.#target;
    if (readFailure !== undefined) throw readFailure;
    if (skipReason !== undefined) throw unsafeObjectRestoreFailure(object, skipReason, 'omit --to-namespace');
    const { namespace = '' } = object.metadata;
    if (await assertNamespaceNotTerminating(object.metadata.namespace, this.#context.api)) return;
    const createNamespaceAdvice = advise`$ kubectl create namespace ${namespace}`;
    throw new Failure({
      reason: 'nothing-found',
      what: `there is no namespace ${namespace} to put ${objectDisplayName(this.#target)} into`,
      next: this.#context.isCopy
        ? createNamespaceAdvice
        : advise`to bring back the namespace with all of its objects: ${this.#context.commandFor(`namespace/${namespace}`)}\nto put back only this object, create the namespace first: ${createNamespaceAdvice}`,
    });
  }

  /** Puts back one object. Records new CRDs, new namespaces and failed claims, because they affect later objects. */
  async #putBack(oldObject: ObjectToRestore): Promise<ObjectRestoreResult | undefined> {
    const result = await this.#restoreOrSkip(oldObject).catch((error: unknown) => this.#failedResult(oldObject, error));
    const { name } = oldObject.object.metadata;
    if (oldObject.resource === crdResource && result?.outcome === 'created') {
      this.#newCrdNames.add(name);
      if (!this.#context.dryRun) await waitForResource(oldObject, this.#context, this.#signal);
    }
    if (result?.outcome === 'created' && dropsStatus(oldObject.object)) {
      this.#resourcesWithoutStatus.add(oldObject.resource);
    }
    if (oldObject.resource === 'namespaces' && result?.outcome === 'created') this.#newNamespaces.add(name);
    if (oldObject.resource === 'persistentvolumeclaims' && result?.outcome === 'failed') this.#failedClaims.push(name);
    return result;
  }

  /**
   * Restores or skips one object, and returns the result. Undefined for a CRD that already exists, which isn't worth
   * reporting.
   */
  async #restoreOrSkip(oldObject: ObjectToRestore): Promise<ObjectRestoreResult | undefined> {
    const displayName = objectDisplayName(oldObject);
    if (oldObject.skipReason !== undefined) {
      const { skipReason, isRecreated } = oldObject;
      return {
        object: displayName,
        outcome: 'left out',
        changes: [],
        notes: [skipReason],
        ...(isRecreated && { isRecreated }),
      };
    }
    if (oldObject !== this.#target && oldObject.resource === crdResource && (await hasCrd(oldObject, this.#context))) {
      return undefined;
    }
    // A dry run hasn't created the object's namespace or CRD, so the API server can't validate the object.
    const isNewNamespace = this.#newNamespaces.has(oldObject.object.metadata.namespace ?? '');
    const needsNewNamespaceOrCrd = this.#newCrdNames.has(oldObject.resource) || isNewNamespace;
    if (needsNewNamespaceOrCrd && this.#context.dryRun && oldObject.unreadable === undefined) {
      this.#unvalidatedObjects.push(oldObject);
      return {
        object: displayName,
        outcome: 'created',
        changes: [],
        ...omitUndefined({ incomplete: oldObject.caveats }),
      };
    }
    const missingClaims =
      oldObject.resource === 'statefulsets'
        ? this.#failedClaims.filter((claim) => isStatefulSetClaim(oldObject.object, claim))
        : [];
    if (missingClaims.length > 0) {
      return {
        object: displayName,
        outcome: 'failed',
        changes: [`it would start on empty volumes without ${missingClaims.join(', ')}`],
      };
    }
    // Always overwrite in a namespace that we have just created. Any object that already exists there is a controller's
    // default, such as the `default` service account.
    const { result, lostOwners } = await restoreObject(oldObject, {
      ...this.#context,
      overwrite: this.#context.overwrite || isNewNamespace,
    });
    if (oldObject === this.#target && result.outcome === 'left out') {
      throw unsafeObjectRestoreFailure(oldObject.object, result.notes?.[0] ?? '', 'create a new one to run it again');
    }
    const mayChange = result.outcome === 'created' || this.#context.overwrite;
    if (lostOwners.length > 0 && result.outcome !== 'differs') this.#orphans.set(oldObject, { lostOwners, mayChange });
    return result;
  }

  /**
   * Restores an object's owner references after all objects are back. Claims and Secrets must be created before their
   * owners, so they can't get the references any earlier.
   */
  async #reattachOwners(orphan: ObjectToRestore, lostOwners: readonly Owner[], mayChange: boolean): Promise<void> {
    const willBeRestored = (owner: Owner) =>
      this.#objects.some(({ object, skipReason }) => object.metadata.uid === owner.uid && !skipReason);
    let missingOwners = lostOwners;
    if (this.#context.dryRun) {
      missingOwners = lostOwners.filter((owner) => !willBeRestored(owner));
    } else if (mayChange && lostOwners.some(willBeRestored)) {
      missingOwners = await restoreOwnerReferences(orphan.object, this.#context);
    }
    if (missingOwners.length > 0) {
      this.#terminal.note(
        `${objectDisplayName(orphan)} no longer belongs to ${missingOwners.map(ownerDisplayName).join(', ')}`,
      );
    }
  }

  /**
   * Turns an error into a failed result, so that we can continue with the remaining objects. Rethrows unexpected
   * errors, interrupts and connection failures. Also rethrows the first object's error if the user named that object,
   * or if it is being deleted.
   */
  #failedResult(oldObject: ObjectToRestore, error: unknown): ObjectRestoreResult {
    if (isNoResponseFailure(error)) throw this.#onNoResponse?.(error, oldObject) ?? error;
    if (!(error instanceof Failure) || this.#signal.aborted) throw error;
    if (oldObject === this.#objects[0] && (oldObject === this.#target || error.reason === 'being-deleted')) throw error;
    const hasAdvice = error.exit === exitCode.refused || httpStatusOf(error) === 422;
    const advice = hasAdvice && error.next !== undefined && error.advice !== verboseAdvice ? [error.next] : [];
    return { object: objectDisplayName(oldObject), outcome: 'failed', changes: [error.message, ...advice] };
  }
}

/** Counts the objects that a dry run couldn't validate, because their namespace or CRD doesn't exist yet. */
function formatUnvalidatedNote(unvalidatedObjects: readonly ObjectToRestore[], missingPrerequisite: string): string {
  const undecodedNames = unvalidatedObjects
    .filter(({ unknownFields }) => unknownFields.length > 0)
    .map(objectDisplayName);
  return [
    `A dry run doesn't create the ${missingPrerequisite}, so the API server will validate ${formatCount(unvalidatedObjects.length, 'object')} only in the real run.`,
    ...(undecodedNames.length === 0
      ? []
      : [`  the API server will also have to decode fields unknown to this program: ${undecodedNames.join(', ')}`]),
  ].join('\n');
}

const crdKind = { apiVersion: 'apiextensions.k8s.io/v1', kind: 'CustomResourceDefinition' };
const resourceListSchema = v.object({ resources: v.array(v.object({ name: v.string() })) });
const maxPolls = 150;
const pollIntervalMs = 200;

/**
 * Whether the CustomResourceDefinition exists. Assumes that it does if the user isn't allowed to check.
 * @throws {Failure} `being-deleted`.
 */
async function hasCrd({ object }: ObjectToRestore, { api }: ObjectRestoreContext): Promise<boolean> {
  try {
    const liveDefinition = await readLiveObject(api, crdKind, object.metadata);
    await assertNotTerminating(liveDefinition, api);
    return liveDefinition !== undefined;
  } catch (error) {
    if (httpStatusOf(error) === 403) return true;
    throw error;
  }
}

/**
 * Waits until the API server lists the resource of a new CRD. A timeout is not an error here: the CRD's objects then
 * fail with the API server's own error.
 */
async function waitForResource(
  { object }: ObjectToRestore,
  { api }: ObjectRestoreContext,
  signal: AbortSignal,
): Promise<void> {
  const servedVersions = [getValueAtPath(object, ['spec', 'versions'])]
    .flat()
    .filter((version) => getValueAtPath(version, ['served']) === true);
  const plural = getStringAtPath(object, 'spec', 'names', 'plural');
  for (const version of servedVersions) {
    const path = `/apis/${getStringAtPath(object, 'spec', 'group') ?? ''}/${getStringAtPath(version, 'name') ?? ''}`;
    for (let poll = 0; poll < maxPolls; poll += 1) {
      const resourceList = await ignoreNotFound(api.get(`list the resources of ${path}`, path, resourceListSchema));
      if (resourceList?.resources.some(({ name }) => name === plural) === true) break;
      await sleep(pollIntervalMs);
      signal.throwIfAborted();
    }
  }
  api.forgetKinds();
}
