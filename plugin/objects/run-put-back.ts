import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { inLines } from '../../core/advice.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise, exitCode, Failure, refusalFailure, type ExitCode, wrongUsageFailure } from '../../core/failure.ts';
import { isObject } from '../../core/kubernetes/decode-message.ts';
import { getStringAtPath, getValueAtPath, type FieldPath } from '../../core/kubernetes/fields.ts';
import { defaultPrefix } from '../../core/kubernetes/key-name.ts';
import { quotedCommand } from '../../core/shell.ts';
import { isNoResponseFailure, verboseAdvice } from '../connect/kubeconfig/api-failure.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { httpStatusOf, KubernetesApi, ignoreNotFound } from '../connect/kubeconfig/kubernetes-api.ts';
import { formatValue, parseOutputFormat } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import { snapshotArguments } from '../snapshot-source/read-flags.ts';
import { findObjectsToRestore, type ObjectsToRestore, type PutBackCommandInput } from './find-old-objects.ts';
import { objectDisplayName, type ObjectToRestore } from './old-object.ts';
import {
  type Owner,
  groupQualifiedKind,
  withFieldValue,
  withCopiedFields,
  type ObjectToApply,
} from './put-back-form.ts';
import { unsafeObjectRestoreFailure } from './put-back-kinds.ts';
import {
  assertNamespaceNotTerminating,
  ownerDisplayName,
  assertNotTerminating,
  readLiveObject,
} from './put-back-owners.ts';
import {
  isLeftToController,
  formatObjectRestoreResult,
  summarizeObjectRestore,
  type ObjectRestoreContext,
  type ObjectRestoreResult,
} from './put-back-result.ts';
import { crdResource, inRestoreBatches, isStatefulSetClaim } from './put-back-selection.ts';
import { restoreOwnerReferences, restoreObject } from './put-back.ts';

/** `snapshot put-back`: restores an object, or a namespace with everything in it. */
export async function runPutBackCommand(options: PutBackCommandInput): Promise<ExitCode> {
  parseOutputFormat(options.flags.output, ['json', 'yaml']);
  const found = await findObjectsToRestore(options);
  return await restoreAllObjects(found, {
    ...options,
    commandFor: (object, namespace) => commandFor(object, namespace, options),
    onSilence: (silence, each) => withoutApiServer(silence, options, each),
  });
}

interface Putting
  extends Pick<PutBackCommandInput, 'context' | 'resource' | 'name'>, Pick<ObjectRestoreContext, 'commandFor'> {
  readonly flags: Omit<PutBackCommandInput['flags'], 'index'>;
  readonly endsWithSummary?: boolean;
  /** Adds advice to the failure for an API server that doesn't answer. */
  readonly onSilence?: (silence: Failure, object: ObjectToRestore) => Failure;
}

/** Puts objects back in order and prints each result. @throws {Failure} `not-all-put-back`, `object-exists`, and refusals. */
export async function restoreAllObjects(found: ObjectsToRestore, options: Putting): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { wanted, all } = flags.toNamespace === undefined ? found : copyToNamespace(found, flags.toNamespace);
  const results: ObjectRestoreResult[] = [];
  const run: ObjectRestoreContext = {
    api: new KubernetesApi(loadKubeConfig(flags, context), signal),
    dryRun: flags.dryRun === true,
    overwrite: flags.overwrite === true,
    isCopy: flags.toNamespace !== undefined,
    commandFor: options.commandFor,
    report: (result) => {
      results.push(result);
      if (format === 'table' && !isLeftToController(result))
        terminal.print(formatObjectRestoreResult(result, run.dryRun));
    },
  };
  const untried: ObjectToRestore[] = [];
  const failedClaims: string[] = [];
  const orphans = new Map<ObjectToRestore, { readonly lost: readonly Owner[]; readonly mayChange: boolean }>();
  const newKinds = new Set<string>();
  const newNamespaces = new Set<string>();
  using progress = new Progress(terminal, 'asking the API server');
  await checkWanted().catch((thrown: unknown) => {
    throw isNoResponseFailure(thrown) ? (options.onSilence?.(thrown, wanted) ?? thrown) : thrown;
  });
  let doneCount = 0;
  for (const batch of inRestoreBatches(all)) {
    signal.throwIfAborted();
    progress.wait(`${doneCount} of ${all.length} objects: ${objectDisplayName(batch[0] ?? wanted)}`);
    // Report what was put back even if another object of the batch ends the command.
    const outcomes = await Promise.allSettled(batch.map(putBack));
    for (const each of outcomes) if (each.status === 'fulfilled' && each.value !== undefined) run.report(each.value);
    for (const each of outcomes) if (each.status === 'rejected') throw each.reason;
    doneCount += batch.length;
  }
  for (const [orphan, { lost, mayChange }] of orphans)
    await adopt(orphan, lost, mayChange).catch((thrown: unknown) => run.report(failed(orphan, thrown)));
  progress.end();
  if (format !== 'table') terminal.print(formatValue(results, format));
  if (untried.length > 0)
    terminal.note(
      untriedText(
        untried,
        newNamespaces.size > 0
          ? `namespace ${[...newNamespaces].join(', ')}`
          : `definition of ${[...newKinds].join(', ')}`,
      ),
    );
  if (wanted.resource === 'namespaces' && newNamespaces.size === 0 && run.overwrite)
    terminal.note('Objects that were created in the namespace since then are still there: nothing is ever deleted.');
  const needsSummary = options.endsWithSummary === true || results.some(isLeftToController);
  if (needsSummary && format === 'table' && results.length > 1)
    terminal.note(summarizeObjectRestore(results, run.dryRun));
  const problem = problemOf(results, options);
  if (problem !== undefined) throw problem;
  return exitCode.done;

  /** Refuses, before anything is changed, if the named object can't be put back. */
  async function checkWanted(): Promise<void> {
    const { object, unreadable, leftOut } = wanted;
    if (unreadable !== undefined) throw unreadable;
    if (leftOut !== undefined) throw unsafeObjectRestoreFailure(object, leftOut, 'omit --to-namespace');
    const { namespace = '' } = object.metadata;
    if (await assertNamespaceNotTerminating(object.metadata.namespace, run.api)) return;
    const create = advise`$ kubectl create namespace ${namespace}`;
    throw new Failure({
      reason: 'nothing-found',
      what: `there is no namespace ${namespace} to put ${objectDisplayName(wanted)} into`,
      next: run.isCopy
        ? create
        : advise`to bring back the namespace with all of its objects: ${run.commandFor(`namespace/${namespace}`)}\nto put back only this object, create the namespace first: ${create}`,
    });
  }

  /** Also records what later objects need to know about this one. */
  async function putBack(each: ObjectToRestore): Promise<ObjectRestoreResult | undefined> {
    const result = await resultOf(each).catch((thrown: unknown) => failed(each, thrown));
    const { name } = each.object.metadata;
    if (each.resource === crdResource && result?.outcome === 'created') {
      newKinds.add(name);
      if (!run.dryRun) await waitForResource(each, run, signal);
    }
    if (each.resource === 'namespaces' && result?.outcome === 'created') newNamespaces.add(name);
    if (each.resource === 'persistentvolumeclaims' && result?.outcome === 'failed') failedClaims.push(name);
    return result;
  }

  /** Undefined for a CRD that already exists, which isn't worth reporting. */
  async function resultOf(each: ObjectToRestore): Promise<ObjectRestoreResult | undefined> {
    const object = objectDisplayName(each);
    if (each.leftOut !== undefined) return { object, outcome: 'left out', changes: [], notes: [each.leftOut] };
    if (each !== wanted && each.resource === crdResource && (await hasCrd(each, run))) return undefined;
    // A dry run hasn't created the object's namespace or CRD, so the API server can't validate the object.
    const isNewNamespace = newNamespaces.has(each.object.metadata.namespace ?? '');
    const isUntried = newKinds.has(each.resource) || isNewNamespace;
    if (isUntried && run.dryRun && each.unreadable === undefined) {
      untried.push(each);
      return { object, outcome: 'created', changes: [], ...omitUndefined({ incomplete: each.doubts }) };
    }
    const missing =
      each.resource === 'statefulsets' ? failedClaims.filter((claim) => isStatefulSetClaim(each.object, claim)) : [];
    if (missing.length > 0)
      return { object, outcome: 'failed', changes: [`it would start on empty volumes without ${missing.join(', ')}`] };
    // In a namespace that we have just created, any existing object is a controller's default, such as the `default`
    // service account.
    const { result, lostOwners } = await restoreObject(each, { ...run, overwrite: run.overwrite || isNewNamespace });
    if (each === wanted && result.outcome === 'left out')
      throw unsafeObjectRestoreFailure(each.object, result.notes?.[0] ?? '', 'create a new one to run it again');
    const mayChange = result.outcome === 'created' || run.overwrite;
    if (lostOwners.length > 0 && result.outcome !== 'differs') orphans.set(each, { lost: lostOwners, mayChange });
    return result;
  }

  /** Claims and Secrets have to exist before their owners do, so they get their owner references last. */
  async function adopt(orphan: ObjectToRestore, lost: readonly Owner[], mayChange: boolean): Promise<void> {
    const isComing = (owner: Owner) => all.some((each) => each.object.metadata.uid === owner.uid && !each.leftOut);
    const still = run.dryRun
      ? lost.filter((owner) => !isComing(owner))
      : mayChange && lost.some(isComing)
        ? await restoreOwnerReferences(orphan.object, run)
        : lost;
    if (still.length > 0)
      terminal.note(
        `warning: ${objectDisplayName(orphan)} no longer belongs to ${still.map(ownerDisplayName).join(', ')}`,
      );
  }

  /**
   * Records a failure so that the remaining objects can continue. Rethrows it if the object comes first and is the one
   * that the user named.
   */
  function failed(each: ObjectToRestore, thrown: unknown): ObjectRestoreResult {
    if (isNoResponseFailure(thrown)) throw options.onSilence?.(thrown, each) ?? thrown;
    if (!(thrown instanceof Failure) || signal.aborted) throw thrown;
    if (each === all[0] && (each === wanted || thrown.reason === 'being-deleted')) throw thrown;
    const hasAdvice = thrown.exit === exitCode.refused || httpStatusOf(thrown) === 422;
    const advice = hasAdvice && thrown.next !== undefined && thrown.advice !== verboseAdvice ? [thrown.next] : [];
    return { object: objectDisplayName(each), outcome: 'failed', changes: [thrown.message, ...advice] };
  }
}

function problemOf(results: readonly ObjectRestoreResult[], { flags, resource, name }: Putting): Failure | undefined {
  const missing = results.filter(({ outcome, incomplete }) => outcome === 'failed' || incomplete !== undefined);
  const named = missing.slice(0, 10).map(({ object }) => object);
  if (missing.length > 0)
    return new Failure({
      reason: 'not-all-put-back',
      what: `${missing.length} of ${results.length} objects ${flags.dryRun === true ? 'cannot be' : 'were not'} put back completely`,
      why: `see above for ${named.join(', ')}${missing.length > named.length ? ' and more' : ''}; all others were tried`,
      next: 'fix the causes above and run this again: objects that are already back stay as they are',
    });
  const differing = results.filter(({ outcome }) => outcome === 'differs').length;
  if (differing === 0 || flags.dryRun === true) return undefined;
  const isAlone = results.length === 1;
  return refusalFailure({
    reason: 'object-exists',
    what: isAlone ? `${resource}/${name} exists, and differs` : `${differing} objects exist, and differ`,
    next: `${isAlone ? 'it was left as it is; to replace it with the old version' : 'they were left as they are; to replace them with the old versions'}, add --overwrite`,
  });
}

function commandFor(object: string, namespace: string | undefined, { flags }: PutBackCommandInput): string {
  const words = [
    object,
    ...(namespace === undefined ? [] : ['-n', namespace]),
    ...(flags.from === undefined ? [] : ['--snapshot', ...snapshotArguments({ file: flags.from, flags })]),
    ...(flags.revision === undefined ? [] : ['--revision', flags.revision]),
    ...(flags.etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', flags.etcdPrefix]),
  ];
  return quotedCommand`kubectl etcd snapshot put-back ${words}`;
}

/** Warns about the objects that a dry run couldn't try. */
function untriedText(untried: readonly ObjectToRestore[], missing: string): string {
  const undecoded = untried.filter(({ unknown }) => unknown.length > 0).map(objectDisplayName);
  return [
    `warning: not tried, as there is no ${missing} yet: ${untried.length} ${untried.length === 1 ? 'object' : 'objects'}`,
    ...(undecoded.length === 0
      ? []
      : [`  the API server will also have to decode fields unknown to this program: ${undecoded.join(', ')}`]),
  ].join('\n');
}

/** Adds a last-resort hint to the error: write the old value straight to etcd. */
function withoutApiServer(
  { reason, what, why, exit }: Failure,
  { flags }: PutBackCommandInput,
  { key, ...found }: ObjectToRestore,
): Failure {
  const { name, namespace } = found.object.metadata;
  const object = [found.resource, name, ...(namespace === undefined ? [] : ['-n', namespace])];
  const source =
    flags.from === undefined
      ? ['get', key, '--revision', flags.revision ?? '']
      : ['snapshot', 'get', ...snapshotArguments({ file: flags.from, flags }), ...object];
  return new Failure({
    reason,
    what,
    why,
    exit,
    next: inLines([
      advise`once it answers, run this again; only if it cannot start, write the old value to etcd:`,
      advise`$ kubectl etcd ${source} -o raw > old.value`,
      advise`$ kubectl etcd put ${key} --file old.value`,
    ]),
  });
}

// Restores CustomResourceDefinitions before their objects.

const definitionKind = { apiVersion: 'apiextensions.k8s.io/v1', kind: 'CustomResourceDefinition' };
const resourceNames = v.object({ resources: v.array(v.object({ name: v.string() })) });
const mostPolls = 150;
const pollMs = 200;

/**
 * Whether the CustomResourceDefinition exists. Assumes that it does if the user isn't allowed to check.
 * @throws {Failure} `being-deleted`.
 */
async function hasCrd({ object }: ObjectToRestore, { api }: ObjectRestoreContext): Promise<boolean> {
  try {
    const live = await readLiveObject(api, definitionKind, object.metadata);
    await assertNotTerminating(live, api);
    return live !== undefined;
  } catch (thrown) {
    if (httpStatusOf(thrown) === 403) return true;
    throw thrown;
  }
}

/** Waits until the API server lists a new definition's resource. If it never does, its objects fail with the server's reason. */
async function waitForResource(
  { object }: ObjectToRestore,
  { api }: ObjectRestoreContext,
  signal: AbortSignal,
): Promise<void> {
  const served = [getValueAtPath(object, ['spec', 'versions'])]
    .flat()
    .filter((each) => getValueAtPath(each, ['served']) === true);
  const plural = getStringAtPath(object, 'spec', 'names', 'plural');
  for (const version of served) {
    const path = `/apis/${getStringAtPath(object, 'spec', 'group') ?? ''}/${getStringAtPath(version, 'name') ?? ''}`;
    for (let poll = 0; poll < mostPolls; poll += 1) {
      const listed = await ignoreNotFound(api.get(`list the resources of ${path}`, path, resourceNames));
      if (listed?.resources.some(({ name }) => name === plural) === true) break;
      await sleep(pollMs);
      signal.throwIfAborted();
    }
  }
  api.forgetKinds();
}

// `--to-namespace`: turns old objects into copies that don't interfere with the originals. Pure.

/** @throws {Failure} `wrong-usage`. */
function copyToNamespace({ wanted, all }: ObjectsToRestore, target: string): ObjectsToRestore {
  const { name, namespace } = wanted.object.metadata;
  const source = wanted.resource === 'namespaces' ? name : namespace;
  const why =
    source === undefined
      ? `${objectDisplayName(wanted)} is not in a namespace`
      : source === target
        ? 'it is the namespace of the original'
        : /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/.test(target)
          ? undefined
          : 'a namespace has lowercase letters, digits and dashes, at most 63';
  if (source === undefined || why !== undefined)
    throw wrongUsageFailure({ reason: 'wrong-usage', what: `cannot put a copy into ${JSON.stringify(target)}`, why });
  const copies = all.map((each) => copyOf(each, source, target));
  return { wanted: copies[all.indexOf(wanted)] ?? wanted, all: copies };
}

function copyOf(old: ObjectToRestore, source: string, target: string): ObjectToRestore {
  const isNamespace = old.resource === 'namespaces';
  if (old.object.metadata.namespace === undefined && !isNamespace) return old;
  const hadVolume =
    old.resource === 'persistentvolumeclaims' && getStringAtPath(old.object, 'spec', 'volumeName') !== undefined;
  const isCronJob = old.resource === 'cronjobs';
  return {
    ...old,
    object: moved(old.object, source, target),
    complete: async () => moved(await old.complete(), source, target),
    ...omitUndefined({
      // Don't change the labels of an existing namespace.
      isDependency: isNamespace || old.isDependency,
      leftOut: old.leftOut ?? reasonNotToCopy(old),
      notes: isCronJob ? ['the copy is suspended, so that its work is not done twice'] : undefined,
      doubts: hadVolume
        ? [...(old.doubts ?? []), 'the copy gets an empty volume: the data stays with the original']
        : undefined,
    }),
  };
}

function reasonNotToCopy({ resource, object }: ObjectToRestore): string | undefined {
  if (resource === 'ingresses' || /routes\.(gateway\.networking\.k8s\.io|route\.openshift\.io)$/.test(resource))
    return 'a copy would take requests away from the original';
  if (resource === 'volumesnapshots.snapshot.storage.k8s.io') return 'its content belongs to the original';
  const isRelease = ['secrets', 'configmaps'].includes(resource) && object.metadata.name.startsWith('sh.helm.release.');
  return isRelease ? 'with this record, Helm would change or delete the originals' : undefined;
}

function moved(object: ObjectToApply, source: string, target: string): ObjectToApply {
  const inSpec = (...names: string[]): FieldPath[] => names.map((name) => ['spec', name]);
  const mapped = (of: ObjectToApply, path: FieldPath, change: (each: Record<string, unknown>) => object) => {
    const list = getValueAtPath(of, path);
    return Array.isArray(list) ? withFieldValue(of, path, list.filter(isObject).map(change)) : of;
  };
  // Drop the finalizers, or deleting the copy could make a controller clean up the original's resources.
  const plain = withFieldValue(object, ['metadata', 'finalizers'], undefined);
  if (groupQualifiedKind(object) === 'Namespace')
    return withFieldValue(
      withFieldValue(plain, ['metadata', 'name'], target),
      ['metadata', 'labels', 'kubernetes.io/metadata.name'],
      target,
    );
  const copy = withFieldValue(plain, ['metadata', 'namespace'], target);
  switch (groupQualifiedKind(object)) {
    case 'PersistentVolumeClaim':
      return withCopiedFields(copy, undefined, inSpec('volumeName', 'selector', 'dataSource', 'dataSourceRef'));
    case 'CronJob':
      return withFieldValue(copy, ['spec', 'suspend'], true);
    case 'RoleBinding.rbac.authorization.k8s.io':
      return mapped(copy, ['subjects'], (each) =>
        each['namespace'] === source ? { ...each, namespace: target } : each,
      );
    case 'Service': {
      const internal = getStringAtPath(copy, 'spec', 'clusterIP') === 'None' ? [] : inSpec('clusterIP', 'clusterIPs');
      const paths = [...internal, ...inSpec('healthCheckNodePort', 'loadBalancerIP', 'externalIPs')];
      return mapped(withCopiedFields(copy, undefined, paths), ['spec', 'ports'], (port) =>
        Object.fromEntries(Object.entries(port).filter(([field]) => field !== 'nodePort')),
      );
    }
    default:
      return copy;
  }
}
