/** Describes the versions of an object, and the deletions in a cluster. */
import { getStringAtPath, getValueAtPath } from '../../../core/data/kubernetes/fields.ts';
import { parseObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { decodeObject, metadataOf } from '../../../core/data/kubernetes/object.ts';
import { decodeKeyAsUtf8 } from '../../keys/reader.ts';
import { changesBetween, toKubernetesObject } from '../changed-fields.ts';
import type { ObjectToApply } from '../put-back-form.ts';
import { formatAge, formatTime } from '../../report/units.ts';
import { fieldManagerOf } from './field-manager.ts';
import type { KeyHistoryTimeline, KeyVersion, HistorySource } from './timeline.ts';

/** Scripts rely on this format, so fields may be added but never changed or removed. Unknown values are null. */
interface ChangeOrigin {
  readonly revision: number;
  /** The revision was inferred from a log, and may be slightly too low. */
  readonly isEstimate: boolean;
  /** The change happened between `after` and `before`. */
  readonly after: string | null;
  readonly before: string | null;
  readonly when: string;
  readonly source: string;
}

export interface VersionRow extends ChangeOrigin {
  /** `earliest known` means that no source has an earlier version. */
  readonly event: 'created' | 'changed' | 'deletion requested' | 'deleted' | 'earliest known';
  /** Null unless `managedFields` shows which client made this change. */
  readonly manager: string | null;
  readonly changes: readonly string[];
}

export interface DeletionRow extends ChangeOrigin {
  readonly namespace: string | null;
  readonly object: string;
  /** The topmost owner, as `Deployment cart`. */
  readonly owner: string | null;
  /** Whether any source has the object's last value. */
  readonly hasValue: boolean;
}

type ValueReader = (version: KeyVersion) => Promise<Buffer>;

/** The versions written since `sinceMs`, plus the last version before that, oldest first. */
export async function describeVersions(
  timeline: KeyHistoryTimeline,
  key: string,
  sinceMs: number,
  readValue: ValueReader,
) {
  const versions = timeline.versionsOf(key);
  const firstIndex = versions.findLastIndex(({ revision }) => timeline.timeOf(revision).beforeMs < sinceMs);
  const rows: VersionRow[] = [];
  let previous: { readonly version: KeyVersion; readonly object: ObjectToApply | undefined } | undefined;
  for (const [index, version] of versions.entries()) {
    if (index < firstIndex - 1) continue;
    const value = version.value && (await readValue(version));
    const storedObject = value && decodeObject(value);
    const object = storedObject && toKubernetesObject(storedObject);
    const isNew = version.previous === 0 || (previous !== undefined && previous.version.value === undefined);
    const oldObject = isNew ? undefined : previous?.object;
    const isNewlyMarkedForDeletion =
      object?.metadata.deletionTimestamp !== undefined && oldObject?.metadata.deletionTimestamp === undefined;
    const event = classifyVersion({
      isDeleted: value === undefined,
      isNew,
      isEarliest: previous === undefined,
      isMarked: isNewlyMarkedForDeletion,
    });
    const changes = object && oldObject ? changesBetween(oldObject, object) : [];
    if (storedObject && !object) changes.push('its value cannot be read');
    const hasGap =
      previous?.version.value !== undefined && timeline.knownUntil(previous.version, version) < version.revision - 1;
    // After a gap, the changes may be those of several writes.
    const isOneWrite = event === 'created' || (event === 'changed' && changes.length > 0 && !hasGap);
    const manager = isOneWrite ? fieldManagerOf(object, oldObject) : undefined;
    if (hasGap) changes.push('earlier versions may be missing');
    // Use the metadata's timestamp only if this write advanced it. A write that touches no manager's fields, such as a
    // deletion, leaves it unchanged.
    const metadataTimeMs = latestMetadataTimeMs(object);
    const hasExactTime = isNew || (event === 'changed' && metadataTimeMs > latestMetadataTimeMs(oldObject));
    const origin = originOf(timeline, version, hasExactTime && metadataTimeMs > 0 ? metadataTimeMs : undefined);
    if (index >= firstIndex) rows.push({ ...origin, event, manager: manager ?? null, changes });
    previous = { version, object };
  }
  return rows;
}

function classifyVersion(
  version: Record<'isDeleted' | 'isNew' | 'isEarliest' | 'isMarked', boolean>,
): VersionRow['event'] {
  if (version.isDeleted) return 'deleted';
  if (version.isNew) return 'created';
  if (version.isEarliest) return 'earliest known';
  return version.isMarked ? 'deletion requested' : 'changed';
}

/** The latest time that the API server has written into an object's metadata; 0 if there is none. */
function latestMetadataTimeMs(object: ObjectToApply | undefined): number {
  const managerTimes = [getValueAtPath(object, ['metadata', 'managedFields'])]
    .flat()
    .map((entry) => getStringAtPath(entry, 'time'));
  const times = [getStringAtPath(object, 'metadata', 'creationTimestamp'), ...managerTimes].map(
    (time) => Date.parse(time ?? '') || 0,
  );
  return Math.max(...times);
}

function originOf(timeline: KeyHistoryTimeline, version: KeyVersion, exactMs?: number): ChangeOrigin {
  const time = exactMs === undefined ? timeline.timeOf(version.revision) : { afterMs: exactMs, beforeMs: exactMs };
  return {
    revision: version.revision,
    isEstimate: version.isEstimate === true,
    after: timeOrNull(time.afterMs),
    before: timeOrNull(time.beforeMs),
    when: changeTimeText(time),
    source: keyVersionSourceTitle(version),
  };
}

/** Each key's last deletion since a time, with the version before it. */
export function deletionsSince(timeline: KeyHistoryTimeline, sinceMs: number) {
  return timeline.keys().flatMap((key) => {
    const versions = timeline.versionsOf(key);
    const index = versions.findLastIndex(({ value }) => value === undefined);
    const deletion = versions[index];
    if (deletion === undefined || timeline.timeOf(deletion.revision).beforeMs < sinceMs) return [];
    return [{ deletion, last: versions[index - 1] }];
  });
}

/**
 * Describes the deletions since `sinceMs`, sorted by namespace and owner. A deleted namespace is listed together with
 * its objects.
 */
export async function describeDeletions(
  timeline: KeyHistoryTimeline,
  sinceMs: number,
  prefix: string,
  readValue: ValueReader,
) {
  const ownersByDependentUid = new Map<string, { readonly uid: string; readonly title: string }>();
  const deletions = [];
  for (const { deletion, last: lastVersion } of deletionsSince(timeline, sinceMs)) {
    const { resource = '', namespace, name = '' } = parseObjectKey(decodeKeyAsUtf8(deletion), prefix) ?? {};
    const metadata = lastVersion && metadataOf(await readValue(lastVersion));
    const references = [getValueAtPath(metadata, ['ownerReferences']) ?? []].flat();
    const owner = references.find((reference) => getValueAtPath(reference, ['controller']) === true) ?? references[0];
    const uid = getStringAtPath(metadata, 'uid') ?? '';
    const ownerTitle = `${getStringAtPath(owner, 'kind') ?? ''} ${getStringAtPath(owner, 'name') ?? ''}`;
    if (owner !== undefined) {
      ownersByDependentUid.set(uid, { uid: getStringAtPath(owner, 'uid') ?? '', title: ownerTitle });
    }
    const rowNamespace = resource === 'namespaces' ? name : (namespace ?? null);
    const rowFields = { namespace: rowNamespace, object: `${resource}/${name}`, hasValue: lastVersion !== undefined };
    deletions.push({ uid, row: { ...rowFields, ...originOf(timeline, deletion) } });
  }
  const topOwnerOf = (uid: string, depth = 0): string | undefined => {
    const owner = depth < 10 ? ownersByDependentUid.get(uid) : undefined;
    return owner && (topOwnerOf(owner.uid, depth + 1) ?? owner.title);
  };
  const sortKey = ({ namespace, owner, object }: DeletionRow) =>
    `${namespace ?? ''}\0${owner ?? ''}\0${object.replace(/^namespaces\//, '') === namespace ? '' : object}`;
  return deletions
    .map(({ uid, row }): DeletionRow => ({ ...row, owner: topOwnerOf(uid) ?? null }))
    .sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1));
}

interface SearchedSource {
  readonly source: string;
  /** The source has every change after this revision. */
  readonly fromRevision: number;
  readonly toRevision: number;
  /** The earliest time that the source is known to cover; null if unknown. */
  readonly since: string | null;
}

function titleOfSource({ kind, name }: Pick<HistorySource, 'kind' | 'name'>): string {
  const titles = { etcd: 'etcd', log: `log on ${name}`, backup: `backup ${name}`, increment: 'increments' };
  return titles[kind];
}

export function keyVersionSourceTitle({ sources: [firstSource] }: KeyVersion): string {
  return firstSource === undefined ? '' : titleOfSource(firstSource);
}

/** Lists the searched sources, and how far back each one goes. Consecutive increments count as one source. */
export function searchedSources(timeline: KeyHistoryTimeline): SearchedSource[] {
  const mergedSources: { source: string; fromRevision: number; toRevision: number }[] = [];
  for (const historySource of timeline.sources) {
    const [source, { from, to }] = [titleOfSource(historySource), historySource.span];
    const overlappingSource = mergedSources.find(
      (other) => other.source === source && other.fromRevision <= to && from <= other.toRevision,
    );
    if (overlappingSource === undefined) mergedSources.push({ source, fromRevision: from, toRevision: to });
    else {
      [overlappingSource.fromRevision, overlappingSource.toRevision] = [
        Math.min(overlappingSource.fromRevision, from),
        Math.max(overlappingSource.toRevision, to),
      ];
    }
  }
  return mergedSources.map((source) => ({
    ...source,
    since: timeOrNull(timeline.timeOf(source.fromRevision).beforeMs),
  }));
}

export function formatSearchedSources(timeline: KeyHistoryTimeline): string[] {
  return searchedSources(timeline).map(({ source, fromRevision, toRevision, since }) => {
    const age =
      since === null ? '' : `, back to ${since} (${formatAge(Date.now() - Date.parse(since))} ago) or earlier`;
    return `${source}: revisions ${fromRevision} to ${toRevision}${age}`;
  });
}

function timeOrNull(timeMs: number): string | null {
  return Number.isFinite(timeMs) ? formatTime(new Date(timeMs)) : null;
}

/** `2026-11-21T10:15:02Z ±2s`, or `before TIME`. */
export function changeTimeText({ afterMs, beforeMs }: { readonly afterMs: number; readonly beforeMs: number }): string {
  if (!Number.isFinite(afterMs)) return Number.isFinite(beforeMs) ? `before ${timeOrNull(beforeMs) ?? ''}` : 'unknown';
  if (!Number.isFinite(beforeMs)) return `after ${timeOrNull(afterMs) ?? ''}`;
  const midpointTime = timeOrNull((afterMs + beforeMs) / 2) ?? '';
  return afterMs === beforeMs
    ? midpointTime
    : `${midpointTime} ±${formatAge(Math.ceil((beforeMs - afterMs) / 2000) * 1000)}`;
}
