import type { Message } from '../../../core/advice.ts';
import { advise, Failure, type ExitCode } from '../../../core/failure.ts';
import { defaultPrefix, parseObjectKey, expandResourceAlias } from '../../../core/kubernetes/key-name.ts';
import { once } from '../../../core/once.ts';
import { quotedCommand } from '../../../core/shell.ts';
import type { KeyPattern } from '../../../core/snapshot/history/changes.ts';
import { parseDurationFlag } from '../../../core/time-flag.ts';
import type { CommandInput } from '../../connect/context.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8 } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { readObjectsToRestore } from '../../objects/find-old-objects.ts';
import { crdResource, mayHoldUserData } from '../../objects/put-back-selection.ts';
import { restoreAllObjects } from '../../objects/run-put-back.ts';
import { parseOutputFormat } from '../../report/output.ts';
import type { UndeleteFlags } from './flags.ts';
import {
  crdKeyPrefix,
  isBuiltInResource,
  findObjectKeyInTimeline,
  keyPatternsForObject,
  type ObjectIdentifier,
  deletionTimeOf,
} from './named-object.ts';
import { HistoricalKeyReader, decryptedValue } from './past-keys.ts';
import { HistorySearch } from './search.ts';
import { formatSearchedSources, keyVersionSourceTitle, changeTimeText } from './versions.ts';
import type { KeyStateAtRevision, KeyHistoryTimeline, KeyVersion } from './timeline.ts';

type Options = CommandInput<UndeleteFlags> & { readonly resource: string; readonly name: string };

/** Objects deleted up to this long before their namespace were probably deleted by the same command. */
const shortlyBeforeMs = 60_000;

/** `undelete`: finds the last state before an object's deletion, and hands it to `put-back`. */
export async function runUndelete(given: Options): Promise<ExitCode> {
  const options = { ...given, open: once(given.open) };
  const { flags, context, resource, name } = options;
  parseOutputFormat(flags.output, ['json', 'yaml']);
  const asked = parseRevisionFlag(flags.revision);
  const sinceMs = Date.now() - parseDurationFlag('--since', flags.since) * 1000;
  const named = { typed: resource, name, namespace: flags.namespace, prefix: flags.etcdPrefix };
  const momentIn = (timeline: KeyHistoryTimeline) => {
    const key = findObjectKeyInTimeline(timeline, named);
    if (key === undefined) return undefined;
    if (asked !== undefined) return { revision: asked, isLast: true };
    const within = parseObjectKey(key, named.prefix)?.namespace;
    return revisionBeforeDeletion(timeline, key, within && `${named.prefix}/namespaces/${within}`);
  };
  const need = (timeline: KeyHistoryTimeline) => {
    const moment = momentIn(timeline);
    if (moment?.isLast !== true) return { changes: moment === undefined, stateAt: asked ?? moment?.revision };
    const { revision } = moment;
    const key = findObjectKeyInTimeline(timeline, named) ?? '';
    const states = inferKeyStatesAtRevision(timeline, revision);
    const mayBeDependent = (state: KeyStateAtRevision) =>
      state.version === undefined &&
      mayHoldUserData(parseObjectKey(state.key, named.prefix)) &&
      timeline.versionsOf(state.key).at(-1)?.value === undefined;
    const isComplete = bringsOthers(parseObjectKey(key, named.prefix)?.resource ?? '')
      ? hasAllKeysAtRevision(timeline, revision) && states.every(({ isExact }) => isExact)
      : states.some((state) => state.key === key && state.isExact) && !states.some(mayBeDependent);
    return isComplete ? 'nothing' : { changes: false, stateAt: revision };
  };
  await using search = await HistorySearch.run({ patterns: patternsOf(named), sinceMs, need }, options);
  const { timeline } = search;
  const [key, moment] = [findObjectKeyInTimeline(timeline, named), momentIn(timeline)];
  if (key === undefined || moment === undefined) throw notFound(timeline, options, key !== undefined);
  const { revision } = moment;
  const newest = timeline.sources[0]?.span.to ?? 0;
  if (revision > newest)
    throw new Failure({
      reason: 'revision-future',
      what: `revision ${revision} does not exist yet: etcd is only at revision ${newest}`,
      next: historyOf(options),
    });
  const states = new Map(inferKeyStatesAtRevision(timeline, revision).map((state) => [decodeKeyAsUtf8(state), state]));
  const reader = new HistoricalKeyReader(`revision ${revision}`, [...states.values()], (version) =>
    decryptedValue(version, search.session, context.signal),
  );
  const typed = parseObjectKey(key, flags.etcdPrefix)?.resource ?? resource;
  const doubtsOf = (each: string) =>
    states.get(decodeKeyAsUtf8({ key: each }))?.isExact === false
      ? ['it may have been changed later, at a time that no log or backup covers']
      : undefined;
  const found = await readObjectsToRestore(reader, { ...options, resource: typed, past: { revision, doubtsOf } });
  const used = found.all.flatMap((each) => states.get(each.key)?.version ?? []).map(keyVersionSourceTitle);
  const when = changeTimeText(timeline.timeOf(revision + 1));
  context.terminal.note(
    [
      `Using ${typed}/${name} as of revision ${revision}, ${when}, from: ${[...new Set(used)].join(', ') || 'no source'}`,
      ...formatSearchedSources(timeline).map((line) => `  searched ${line}`),
    ].join('\n'),
  );
  if (typed === 'namespaces') {
    context.terminal.note('Events and leases are left out: they are out of date.');
    warnOfEarlierDeletions(timeline, revision, options);
  }
  const commandFor = (object: string, namespace: string | undefined) =>
    quotedCommand`kubectl etcd undelete ${[object, ...(namespace === undefined ? [] : ['-n', namespace]), '--revision', String(revision), ...searchWords(flags)]}`;
  const code = await restoreAllObjects(found, { ...options, commandFor, endsWithSummary: true });
  if (moment.isLast && (!bringsOthers(typed) || hasAllKeysAtRevision(timeline, revision))) return code;
  throw new Failure({
    reason: 'history-incomplete',
    what: `the version that ${flags.dryRun === true ? 'would be' : 'was'} put back may not be the last state of ${typed}/${name}`,
    why: `no backup or etcd log has all changes up to the deletion, so objects or changes from around ${when} or later may be missing`,
    next: advise`compare the result with what you expect; if another store has later backups, add --store STORE`,
  });
}

function bringsOthers(resource: string): boolean {
  return resource === 'namespaces' || resource === 'statefulsets' || resource.includes('.');
}

/** Patterns for the object and for everything that may need to be restored with it. */
function patternsOf(named: ObjectIdentifier): KeyPattern[] {
  const { typed, name, namespace = 'default', prefix } = named;
  const meant = expandResourceAlias(typed);
  const [plural = '', ...group] = name.split('.');
  const inside = meant.includes(crdResource)
    ? { prefix: encodeKeyAsByteString(`${prefix}/${group.join('.')}/${plural}/`) }
    : { namespace: encodeKeyAsByteString(meant.includes('namespaces') ? name : namespace) };
  const definitions = meant.includes('namespaces') ? [{ prefix: crdKeyPrefix(prefix) }] : [];
  // An owner without a namespace may have dependents anywhere.
  const isAnywhere = meant.includes(crdResource) || (named.namespace === undefined && !isBuiltInResource(typed));
  const dependents = named.namespace === undefined ? [{ deleted: true, ...(isAnywhere ? {} : { namespace: '' }) }] : [];
  const around = [
    { prefix: `${prefix}/persistentvolumes/` },
    { prefix: `${prefix}/namespaces/`, name: encodeKeyAsByteString(namespace) },
  ];
  return [...keyPatternsForObject(named), ...definitions, inside, ...dependents, ...around];
}

/** Warns about objects deleted shortly before their namespace, as `kubectl delete -f` and `helm uninstall` do. */
function warnOfEarlierDeletions(
  timeline: KeyHistoryTimeline,
  revision: number,
  { name, flags, context }: Options,
): void {
  const sinceMs = timeline.timeOf(revision + 1).afterMs - shortlyBeforeMs;
  const earlier = timeline.keys().flatMap((key) => {
    const last = timeline.versionsOf(key).findLast((each) => each.revision <= revision);
    const own = parseObjectKey(decodeKeyAsUtf8({ key }), flags.etcdPrefix);
    if (last === undefined || last.value !== undefined || own?.namespace !== name || !mayHoldUserData(own)) return [];
    return timeline.timeOf(last.revision).beforeMs >= sinceMs ? [{ key, title: `${own.resource}/${own.name}` }] : [];
  });
  if (earlier.length === 0) return;
  const first = Math.min(
    revision,
    ...earlier.map(({ key }) => revisionBeforeDeletion(timeline, key)?.revision ?? revision),
  );
  const command = advise`$ kubectl etcd undelete ${[`namespace/${name}`, '--revision', String(first), ...searchWords(flags)]}`;
  context.terminal.note(
    advise`warning: not put back, because they were deleted shortly before the namespace: ${earlier.map(({ title }) => title).join(', ')}\n  to bring them back too: ${command}`,
  );
}

function searchWords({ store, etcdPrefix, identity = [], allowUnsigned }: UndeleteFlags): string[] {
  return [
    ...(store === undefined ? [] : ['--store', store]),
    ...identity.flatMap((file) => ['--identity', file]),
    ...(allowUnsigned === true ? ['--allow-unsigned'] : []),
    ...(etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', etcdPrefix]),
  ];
}

function historyOf({ resource, name, flags: { namespace } }: Options): Message {
  return advise`$ kubectl etcd history ${[`${resource}/${name}`, ...(namespace === undefined ? [] : ['-n', namespace])]}`;
}

function notFound(timeline: KeyHistoryTimeline, options: Options, exists: boolean): Failure {
  const { resource, name, flags } = options;
  return new Failure({
    reason: 'nothing-found',
    what: `found no deletion of ${resource}/${name}${exists ? ', and it exists' : ''}`,
    why: formatSearchedSources(timeline)
      .map((line) => `searched ${line}`)
      .join('\n'),
    next: exists
      ? advise`to go back to an older version, pick one and add --revision N --overwrite: ${historyOf(options)}`
      : advise`check the name and namespace: $ kubectl etcd history --deleted; to search backups older than ${flags.since}, increase --since`,
  });
}

// Finds the last state before a deletion began, and what is missing from it. Pure.

interface PreDeletionRevision {
  readonly revision: number;
  /** False if no source covers the start of the deletion, so later changes may have been missed. */
  readonly isLast: boolean;
}

/** The last revision at which the key existed and wasn't marked for deletion. Undefined if no deletion was found. */
function revisionBeforeDeletion(
  timeline: KeyHistoryTimeline,
  key: string,
  namespaceKey?: string,
): PreDeletionRevision | undefined {
  const own = lastAlive(timeline, timeline.versionsOf(key));
  if (own === undefined || namespaceKey === undefined) return own;
  // If the object was deleted with its namespace, its dependencies may have been deleted before it.
  const ofNamespace = timeline.versionsOf(namespaceKey).filter(({ revision }) => revision <= own.revision);
  const last = ofNamespace.at(-1);
  return (last !== undefined && deletionTimeOf(last) !== undefined && lastAlive(timeline, ofNamespace)) || own;
}

function lastAlive(timeline: KeyHistoryTimeline, versions: readonly KeyVersion[]): PreDeletionRevision | undefined {
  const now = timeline.sources[0]?.span.to ?? 0;
  const isAlive = (version: KeyVersion) => version.value !== undefined && deletionTimeOf(version) === undefined;
  const last = versions.at(-1);
  // If the object is missing from etcd but no deletion was found, it was deleted at a time that no source covers.
  if (last !== undefined && isAlive(last) && !last.sources.some(({ kind }) => kind === 'etcd'))
    return { revision: Math.min(timeline.knownUntil(last, undefined), now), isLast: false };
  let begin = versions.findLastIndex((version) => !isAlive(version));
  while (versions[begin - 1]?.value !== undefined && deletionTimeOf(versions[begin - 1] as KeyVersion)) begin -= 1;
  const [alive, first] = [versions[begin - 1], versions[begin]];
  if (first === undefined) return undefined;
  const exact = first.revision - 1;
  if (first.value === undefined ? alive?.value === undefined : isMarking(timeline, first))
    return { revision: exact, isLast: true };
  const revision = alive?.value === undefined ? exact : timeline.knownUntil(alive, first);
  return { revision, isLast: alive?.value !== undefined && revision === exact };
}

/** Whether this version is the write that set `deletionTimestamp`. That write changes nothing else. */
function isMarking(timeline: KeyHistoryTimeline, version: KeyVersion): boolean {
  const requestedMs = Date.parse(deletionTimeOf(version) ?? '');
  const earlier = timeline.ticks.filter((tick) => tick.revision < version.revision && tick.timeMs < requestedMs);
  const closest = earlier.reduce((most, { revision }) => Math.max(most, revision), -1);
  return closest >= 0 && timeline.covers(closest, version.revision);
}

/**
 * The state at a revision. For an object that is older than all sources, uses the version that marked it for deletion.
 */
function inferKeyStatesAtRevision(timeline: KeyHistoryTimeline, revision: number): KeyStateAtRevision[] {
  return timeline.stateAt(revision).map((state) => {
    if (state.isExact) return state;
    const next = timeline.versionsOf(state.key).find((each) => each.revision > revision);
    const isSame = next !== undefined && timeline.covers(revision, next.revision) && isMarking(timeline, next);
    return isSame ? { key: state.key, version: next, isExact: true } : state;
  });
}

/** Whether every key that existed at a revision has been seen. */
function hasAllKeysAtRevision(timeline: KeyHistoryTimeline, revision: number): boolean {
  const base = timeline.baseAt(revision);
  if (base !== undefined && timeline.covers(base.span.to, revision)) return true;
  const [etcd] = timeline.sources;
  const isHidden = ({ revision: at }: KeyVersion) => at > revision && !timeline.covers(at - 1, at, 'without logs');
  return etcd !== undefined && timeline.covers(revision, etcd.span.from) && !timeline.ranges.some(isHidden);
}
