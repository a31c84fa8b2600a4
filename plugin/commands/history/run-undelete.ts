import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, Failure, wrongUsage, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defaultPrefix, parseObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { once } from '../../../core/base/async/once.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { parseDurationFlag } from '../../../core/base/time/time-flag.ts';
import type { CommandInput } from '../../connect/context.ts';
import { decodeKeyAsUtf8 } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { readObjectsToRestore } from '../../objects/find-old-objects.ts';
import {
  deletionsBeforeNamespace,
  findRestorePoint,
  hasAllKeysAtRevision,
  hasDependents,
  inferKeyStatesAtRevision,
  missingForUndeletion,
  restoreKeyPatterns,
  revisionBeforeDeletion,
} from '../../objects/history/restore-point.ts';
import { originOfRunningEtcd } from '../../objects/object-origin.ts';
import { restoreAllObjects, withFailureAsResult } from '../../objects/run-put-back.ts';
import type { UndeleteFlags } from './flags.ts';
import { findObjectKeyInTimeline } from '../../objects/history/named-object.ts';
import { HistoricalKeyReader, decryptedValue } from '../../objects/history/past-keys.ts';
import { findRevisionAtTime } from '../../objects/history/revision-at-time.ts';
import { parseMoment } from '../../stores/parse-moment.ts';
import { HistorySearch } from '../../objects/history/search.ts';
import { formatSearchedSources, keyVersionSourceTitle, changeTimeText } from '../../objects/history/versions.ts';
import type { KeyHistoryTimeline } from '../../objects/history/timeline.ts';

type Options = CommandInput<UndeleteFlags> & { readonly resource: string; readonly name: string };

/** `undelete`: finds the last state before an object's deletion, and hands it to `put-back`. */
export async function runUndelete(input: Options): Promise<ExitCode> {
  const options = { ...input, open: once(input.open) };
  return await withFailureAsResult(options, () => undelete(options));
}

async function undelete(options: Options): Promise<ExitCode> {
  const { flags, context, resource, name } = options;
  const { sinceMs, requestedRevision } = await readTimeFlags(options);
  const identifier = { alias: resource, name, namespace: flags.namespace, prefix: flags.etcdPrefix };

  const undeletion = { identifier, requestedRevision };
  const findMissingHistory = (timeline: KeyHistoryTimeline) => missingForUndeletion(timeline, undeletion);
  await using search = await HistorySearch.run(
    { patterns: restoreKeyPatterns(identifier), sinceMs, findMissingHistory },
    options,
  );
  const { timeline } = search;
  const [key, restorePoint] = [findObjectKeyInTimeline(timeline, identifier), findRestorePoint(timeline, undeletion)];
  if (key === undefined || restorePoint === undefined) throw notFoundFailure(timeline, options, key !== undefined);
  const { revision } = restorePoint;
  const newestRevision = timeline.sources[0]?.span.to ?? 0;
  if (revision > newestRevision) {
    throw new Failure({
      reason: 'revision-future',
      what: `revision ${revision} does not exist yet: etcd is only at revision ${newestRevision}`,
      next: historyCommand(options),
    });
  }
  const states = new Map(inferKeyStatesAtRevision(timeline, revision).map((state) => [decodeKeyAsUtf8(state), state]));
  const reader = new HistoricalKeyReader(`revision ${revision}`, [...states.values()], (version) =>
    decryptedValue(version, search.session, context.signal),
  );
  const resourceName = parseObjectKey(key, flags.etcdPrefix)?.resource ?? resource;
  const caveatsOf = (objectKey: string) =>
    states.get(decodeKeyAsUtf8({ key: objectKey }))?.isExact === false
      ? ['it may have been changed later, at a time that no log or backup covers']
      : undefined;
  const objectsToRestore = await readObjectsToRestore(reader, {
    ...options,
    resource: resourceName,
    history: { revision, caveatsOf, laterValueOf: (key) => states.get(decodeKeyAsUtf8(key))?.laterVersion?.value?.() },
  });
  const sourceTitles = objectsToRestore.all
    .flatMap((restore) => states.get(restore.key)?.version ?? [])
    .map(keyVersionSourceTitle);
  const timeText = changeTimeText(timeline.timeOf(revision + 1));
  context.terminal.note(
    [
      `Using ${resourceName}/${name} as of revision ${revision}, ${timeText}, from: ${[...new Set(sourceTitles)].join(', ') || 'no source'}`,
      ...formatSearchedSources(timeline).map((line) => `  searched ${line}`),
    ].join('\n'),
  );
  if (resourceName === 'namespaces') {
    context.terminal.note('Events and leases are left out: they are out of date.');
    warnOfEarlierDeletions(timeline, revision, options);
  }
  const commandFor = (object: string, namespace: string | undefined) =>
    quotedCommand`kubectl etcd undelete ${[object, ...(namespace === undefined ? [] : ['-n', namespace]), '--revision', String(revision), ...searchArguments(flags)]}`;
  const origin = await originOfRunningEtcd(options);
  const restoreExitCode = await restoreAllObjects(objectsToRestore, {
    ...options,
    origin,
    commandFor,
    endsWithSummary: true,
  });
  if (restorePoint.isLast && (!hasDependents(resourceName) || hasAllKeysAtRevision(timeline, revision))) {
    return restoreExitCode;
  }
  throw new Failure({
    reason: 'history-incomplete',
    what: `the version that ${flags.dryRun === true ? 'would be' : 'was'} put back may not be the last state of ${resourceName}/${name}`,
    why: `no backup or etcd log has all changes up to the deletion, so objects or changes from around ${timeText} or later may be missing`,
    next: advise`compare the result with what you expect; if another store has later backups, add --store STORE`,
  });
}

/** How far back to search, and the revision that the user has chosen, if any. */
async function readTimeFlags(options: Options) {
  const { at, revision, since, store } = options.flags;
  const sinceMs = Date.now() - parseDurationFlag('--since', since) * 1000;
  if (at === undefined) return { sinceMs, requestedRevision: parseRevisionFlag(revision) };
  if (revision !== undefined) {
    throw wrongUsage('give either --at or --revision', advise`$ kubectl etcd undelete --help`);
  }
  const text = at.replace(/^latest@/, '');
  const moment = parseMoment(text);
  if ('revision' in moment) return { sinceMs, requestedRevision: moment.revision };
  return {
    sinceMs: Math.min(sinceMs, moment.timeMs),
    requestedRevision: await findRevisionAtTime(text, store, options),
  };
}

/** Warns about objects deleted shortly before their namespace, as `kubectl delete -f` and `helm uninstall` do. */
function warnOfEarlierDeletions(
  timeline: KeyHistoryTimeline,
  revision: number,
  { name, flags, context }: Options,
): void {
  const earlierDeletions = deletionsBeforeNamespace(timeline, revision, { name, prefix: flags.etcdPrefix });
  if (earlierDeletions.length === 0) return;
  const earliestRevision = Math.min(
    revision,
    ...earlierDeletions.map(({ key }) => revisionBeforeDeletion(timeline, key)?.revision ?? revision),
  );
  const command = advise`$ kubectl etcd undelete ${[`namespace/${name}`, '--revision', String(earliestRevision), ...searchArguments(flags)]}`;
  context.terminal.doubt(
    advise`not put back, because they were deleted shortly before the namespace: ${earlierDeletions.map(({ title }) => title).join(', ')}\n  to bring them back too: ${command}`,
  );
}

function searchArguments({
  store,
  etcdPrefix,
  identity = [],
  allowUnsigned,
  differentCluster,
}: UndeleteFlags): string[] {
  return [
    ...(store === undefined ? [] : ['--store', store]),
    ...identity.flatMap((file) => ['--identity', file]),
    ...(allowUnsigned === true ? ['--allow-unsigned'] : []),
    ...(differentCluster === undefined ? [] : ['--different-cluster', differentCluster]),
    ...(etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', etcdPrefix]),
  ];
}

function historyCommand({ resource, name, flags: { namespace } }: Options): Message {
  return advise`$ kubectl etcd history ${[`${resource}/${name}`, ...(namespace === undefined ? [] : ['-n', namespace])]}`;
}

function notFoundFailure(timeline: KeyHistoryTimeline, options: Options, exists: boolean): Failure {
  const { resource, name, flags } = options;
  return new Failure({
    reason: 'nothing-found',
    what: `found no deletion of ${resource}/${name}${exists ? ', and it exists' : ''}`,
    why: formatSearchedSources(timeline)
      .map((line) => `searched ${line}`)
      .join('\n'),
    next: exists
      ? advise`to go back to an older version, pick one and add --revision N --overwrite: ${historyCommand(options)}`
      : advise`check the name and namespace: $ kubectl etcd history --deleted; to search backups older than ${flags.since}, increase --since`,
  });
}
