/** Describes where changes were found, how far back each source goes, and how precise each time is. */
import { formatAge, formatTime } from '../../report/units.ts';
import type { HistorySource, KeyHistoryTimeline, KeyVersion } from './timeline.ts';

export interface SearchedSource {
  readonly source: string;
  /** The source has every change after this revision. */
  readonly fromRevision: number;
  readonly toRevision: number;
  /** The earliest time that the source is known to cover; null if unknown. */
  readonly since: string | null;
}

function titleOfSource({ kind, name }: Pick<HistorySource, 'kind' | 'name'>): string {
  return kind === 'etcd'
    ? 'etcd'
    : kind === 'log'
      ? `log on ${name}`
      : kind === 'backup'
        ? `backup ${name}`
        : 'increments';
}

export function keyVersionSourceTitle({ sources: [first] }: KeyVersion): string {
  return first === undefined ? '' : titleOfSource(first);
}

/** Consecutive increments count as one source. */
export function searchedSources(timeline: KeyHistoryTimeline): SearchedSource[] {
  const merged: { source: string; fromRevision: number; toRevision: number }[] = [];
  for (const each of timeline.sources) {
    const [source, { from, to }] = [titleOfSource(each), each.span];
    const run = merged.find((other) => other.source === source && other.fromRevision <= to && from <= other.toRevision);
    if (run === undefined) merged.push({ source, fromRevision: from, toRevision: to });
    else [run.fromRevision, run.toRevision] = [Math.min(run.fromRevision, from), Math.max(run.toRevision, to)];
  }
  return merged.map((each) => ({ ...each, since: timeOrNull(timeline.timeOf(each.fromRevision).beforeMs) }));
}

export function formatSearchedSources(timeline: KeyHistoryTimeline): string[] {
  return searchedSources(timeline).map(({ source, fromRevision, toRevision, since }) => {
    const age =
      since === null ? '' : `, back to ${since} (${formatAge(Date.now() - Date.parse(since))} ago) or earlier`;
    return `${source}: revisions ${fromRevision} to ${toRevision}${age}`;
  });
}

export function timeOrNull(timeMs: number): string | null {
  return Number.isFinite(timeMs) ? formatTime(new Date(timeMs)) : null;
}

/** `2026-11-21T10:15:02Z ±2s`, or `before TIME`. */
export function changeTimeText({ afterMs, beforeMs }: { readonly afterMs: number; readonly beforeMs: number }): string {
  if (!Number.isFinite(afterMs)) return Number.isFinite(beforeMs) ? `before ${timeOrNull(beforeMs) ?? ''}` : 'unknown';
  if (!Number.isFinite(beforeMs)) return `after ${timeOrNull(afterMs) ?? ''}`;
  const middle = timeOrNull((afterMs + beforeMs) / 2) ?? '';
  return afterMs === beforeMs ? middle : `${middle} ±${formatAge(Math.ceil((beforeMs - afterMs) / 2000) * 1000)}`;
}
