import { inLines } from '../../core/base/errors/advice.ts';
import { advise, exitCode, Failure, refusalFailure, type ExitCode } from '../../core/base/errors/failure.ts';
import { defaultPrefix } from '../../core/data/kubernetes/key-name.ts';
import { once } from '../../core/base/async/once.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { isNoResponseFailure } from '../connect/kubeconfig/api-failure.ts';
import { KubernetesClusterClient } from '../connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { formatValue, parseOutputFormat } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import { snapshotArguments } from '../snapshot-source/read-flags.ts';
import { copyToNamespace } from './copy-to-namespace.ts';
import { findObjectsToRestore, type ObjectsToRestore, type PutBackCommandInput } from './find-old-objects.ts';
import { assertOwnCluster, type ObjectOrigin } from './object-origin.ts';
import { ObjectRestorer, type ObjectRestorerOptions } from './object-restorer.ts';
import type { ObjectToRestore } from './old-object.ts';
import {
  isLeftToController,
  formatObjectRestoreResult,
  summarizeObjectRestore,
  type ObjectRestoreContext,
  type ObjectRestoreResult,
} from './put-back-result.ts';

/** `snapshot put-back`: restores an object, or a namespace with everything in it. */
export async function runPutBackCommand(input: PutBackCommandInput): Promise<ExitCode> {
  const options = { ...input, open: once(input.open) };
  return await withFailureAsResult(options, async () => {
    const { origin, ...objects } = await findObjectsToRestore(options);
    return await restoreAllObjects(objects, {
      ...options,
      origin,
      commandFor: (object, namespace) => buildPutBackCommand(object, namespace, options),
      onNoResponse: (failure, oldObject) => withDirectWriteAdvice(failure, options, oldObject),
    });
  });
}

/**
 * With `-o json` or `yaml`, prints a result even if `run` fails before it has printed one: the objects that were done
 * by then, and a last entry with the error.
 */
export async function withFailureAsResult<Result>(
  {
    resource,
    name,
    flags,
    context: { terminal },
  }: Pick<RestoreObjectsOptions, 'resource' | 'name' | 'context'> & { readonly flags: { readonly output?: string } },
  run: () => Promise<Result>,
  earlierResults: readonly ObjectRestoreResult[] = [],
): Promise<Result> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  try {
    return await run();
  } catch (error) {
    if (format !== 'table' && !terminal.hasPrinted && error instanceof Failure && error.exit !== exitCode.usage) {
      const { reason, what, why = null, message } = error;
      const result = {
        object: `${resource}/${name}`,
        outcome: 'failed',
        changes: [message],
        error: { reason, what, why },
      };
      terminal.print(formatValue([...earlierResults, result], format));
    }
    throw error;
  }
}

interface RestoreObjectsOptions
  extends
    ObjectRestorerOptions,
    Pick<PutBackCommandInput, 'resource' | 'name' | 'open'>,
    Pick<ObjectRestoreContext, 'commandFor'> {
  readonly flags: Omit<PutBackCommandInput['flags'], 'index'>;
  readonly origin: ObjectOrigin;
  readonly endsWithSummary?: boolean;
}

/** Puts objects back in order and prints each result. @throws {Failure} `not-all-put-back`, `object-exists`, and refusals. */
export async function restoreAllObjects(objects: ObjectsToRestore, options: RestoreObjectsOptions): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const selectedObjects = flags.toNamespace === undefined ? objects : copyToNamespace(objects, flags.toNamespace);
  const results: ObjectRestoreResult[] = [];
  const api = new KubernetesClusterClient(loadKubeConfig(flags, context), signal);
  const restoreContext: ObjectRestoreContext = {
    api,
    dryRun: flags.dryRun === true,
    overwrite: flags.overwrite === true,
    isCopy: flags.toNamespace !== undefined,
    commandFor: options.commandFor,
    report: (result) => {
      results.push(result);
      if (format === 'table' && !isLeftToController(result)) {
        terminal.print(formatObjectRestoreResult(result, restoreContext.dryRun));
      }
    },
  };
  const restorer = new ObjectRestorer(selectedObjects, restoreContext, options);
  using progress = new Progress(terminal, 'asking the API server');
  // A dry run is refused too, because it sends the objects to the API server and its webhooks.
  await assertOwnCluster(options.origin, api, options).catch((error: unknown) => {
    throw isNoResponseFailure(error) ? (options.onNoResponse?.(error, objects.target) ?? error) : error;
  });
  await withFailureAsResult(options, () => restorer.restoreAll(progress), results);
  progress.end();
  if (format !== 'table') terminal.print(formatValue(results, format));
  restorer.printCaveats();
  const needsSummary = options.endsWithSummary === true || results.some(isLeftToController);
  if (needsSummary && format === 'table' && results.length > 1) {
    terminal.note(summarizeObjectRestore(results, restoreContext.dryRun));
  }
  const failure = failureOfResults(results, options);
  if (failure !== undefined) throw failure;
  return exitCode.done;
}

function failureOfResults(
  results: readonly ObjectRestoreResult[],
  { flags, resource, name }: RestoreObjectsOptions,
): Failure | undefined {
  const incompleteResults = results.filter(
    ({ outcome, incomplete }) => outcome === 'failed' || incomplete !== undefined,
  );
  const listedNames = incompleteResults.slice(0, 10).map(({ object }) => object);
  if (incompleteResults.length > 0) {
    return new Failure({
      reason: 'not-all-put-back',
      what: `${incompleteResults.length} of ${results.length} objects ${flags.dryRun === true ? 'cannot be' : 'were not'} put back completely`,
      why: `see above for ${listedNames.join(', ')}${incompleteResults.length > listedNames.length ? ' and more' : ''}; all others were tried`,
      next: 'fix the causes above and run this again: objects that are already back stay as they are',
    });
  }
  const differingCount = results.filter(({ outcome }) => outcome === 'differs').length;
  if (differingCount === 0 || flags.dryRun === true) return undefined;
  const isSingleObject = results.length === 1;
  return refusalFailure({
    reason: 'object-exists',
    what: isSingleObject ? `${resource}/${name} exists, and differs` : `${differingCount} objects exist, and differ`,
    next: `${isSingleObject ? 'it was left as it is; to replace it with the old version' : 'they were left as they are; to replace them with the old versions'}, add --overwrite`,
  });
}

function buildPutBackCommand(
  objectName: string,
  namespace: string | undefined,
  { flags }: PutBackCommandInput,
): string {
  const args = [
    objectName,
    ...(namespace === undefined ? [] : ['-n', namespace]),
    ...(flags.from === undefined ? [] : ['--snapshot', ...snapshotArguments({ file: flags.from, flags })]),
    ...(flags.revision === undefined ? [] : ['--revision', flags.revision]),
    ...(flags.differentCluster === undefined ? [] : ['--different-cluster', flags.differentCluster]),
    ...(flags.etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', flags.etcdPrefix]),
  ];
  return quotedCommand`kubectl etcd snapshot put-back ${args}`;
}

/** Adds a last-resort hint to the error: write the old value straight to etcd. */
function withDirectWriteAdvice(
  { reason, what, why, exit }: Failure,
  { flags }: PutBackCommandInput,
  { key, ...objectToRestore }: ObjectToRestore,
): Failure {
  const { name, namespace } = objectToRestore.object.metadata;
  const objectArgs = [objectToRestore.resource, name, ...(namespace === undefined ? [] : ['-n', namespace])];
  const readValueArgs =
    flags.from === undefined
      ? ['get', key, '--revision', flags.revision ?? '']
      : ['snapshot', 'get', ...snapshotArguments({ file: flags.from, flags }), ...objectArgs];
  return new Failure({
    reason,
    what,
    why,
    exit,
    next: inLines([
      advise`once it answers, run this again; only if it cannot start, write the old value to etcd:`,
      advise`$ kubectl etcd ${readValueArgs} -o raw > old.value`,
      advise`$ kubectl etcd put ${key} --file old.value`,
    ]),
  });
}
