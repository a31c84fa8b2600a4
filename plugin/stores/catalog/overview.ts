/** The default output of `snapshot list`: the times that can be restored, and then one row for each chain. Pure. */
import { momentPrecisionMs } from '../../../core/data/snapshot/increment/moments.ts';
import { formatCount } from '../../report/format-count.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { joinWithNewlines, toSingleLine } from '../../report/text.ts';
import { formatAge, formatTime } from '../../report/units.ts';
import { newestFirst, type ListedSnapshot } from './list-rows.ts';
import type { RestorableTimes } from './restorable-times.ts';
import type { RestoreEvent } from './restores.ts';
import { snapshotTableLines, type SnapshotListRenderOptions, type SnapshotRow } from './snapshot-list.ts';

/** With the format `wide`, every file has its own row. */
export function renderOverview(
  {
    restorable,
    snapshots,
  }: { readonly restorable: readonly RestorableTimes[]; readonly snapshots: readonly ListedSnapshot[] },
  options: SnapshotListRenderOptions,
): string {
  const rows = options.format === 'wide' ? snapshots : foldChains(snapshots);
  const isOnly = restorable.length === 1;
  const marks = restorable.flatMap(({ cluster, restores }) =>
    restores.map((event) => markOf(event, isOnly ? '' : `${cluster.name} `)),
  );
  const rangeTables = restorable
    .filter(({ ranges }) => ranges.length > 0)
    .flatMap((times) => [
      ...(isOnly ? [] : [toSingleLine(`${times.cluster.name}, up to ${times.newest}:`)]),
      ...rangeLines(times, options),
      '',
    ]);
  return joinWithNewlines([
    ...rangeTables,
    ...withMarks(
      snapshotTableLines(rows, options),
      rows.map(({ time }) => time),
      marks,
    ),
  ]);
}

/**
 * Adds increments to the row of their full snapshot. Those that differ from it, in their state or in who signed them,
 * share the row of the newest one with the same difference, so that no problem is hidden.
 */
function foldChains(snapshots: readonly ListedSnapshot[]): SnapshotRow[] {
  const chainOf = ({ name, node, increment, problem, signature, fromCopy, archiveTier, verified }: ListedSnapshot) =>
    JSON.stringify([
      increment === null ? name : increment.base,
      node,
      problem,
      signature.verdict,
      fromCopy,
      archiveTier,
      verified === null,
    ]);
  const chains = Map.groupBy(
    snapshots.filter(({ state }) => state !== 'superseded'),
    chainOf,
  );
  return [...chains.values()]
    .flatMap((files): SnapshotRow[] => {
      const { full = [], increments = [] } = Object.groupBy(files, ({ increment }) =>
        increment === null ? 'full' : 'increments',
      );
      const [newest] = increments;
      if (newest === undefined) return full;
      const sizeBytes = files.reduce((sum, file) => sum + (file.sizeBytes ?? 0), 0);
      return [
        { ...(full[0] ?? newest), sizeBytes, folded: { count: increments.length, newestTime: newest.time } },
        ...full.slice(1),
      ];
    })
    .sort(newestFirst);
}

/** A range in which every second can be restored, or a run of single states. */
interface RangeRow {
  fromMs: number;
  readonly toMs: number;
  /** 0 for a range. */
  stateCount: number;
  maxGapMs: number;
}

function rangeLines({ ranges, restores }: RestorableTimes, options: SnapshotListRenderOptions): string[] {
  const rows: RangeRow[] = [];
  for (const { from, to } of ranges) {
    const [fromMs, toMs] = [Date.parse(from), Date.parse(to)];
    // Two backups within one second are joined into a tiny range.
    const isSingleState = toMs - fromMs <= momentPrecisionMs;
    const later = rows.at(-1);
    const isBeforeRestore = restores.some(({ after }) => to <= after && Date.parse(after) < (later?.fromMs ?? 0));
    if (!isSingleState || later === undefined || later.stateCount === 0 || isBeforeRestore) {
      rows.push({ fromMs, toMs, stateCount: isSingleState ? 1 : 0, maxGapMs: 0 });
    } else {
      later.maxGapMs = Math.max(later.maxGapMs, later.fromMs - toMs);
      later.stateCount += 1;
      later.fromMs = fromMs;
    }
  }
  // Round so that `latest@` with a printed time gives a state of that row.
  const roundUp = (timeMs: number) => Math.ceil(timeMs / 1000) * 1000;
  const endOf = ({ fromMs, toMs, stateCount }: RangeRow) =>
    Math.max(roundUp(fromMs), stateCount === 0 ? toMs - 1 : roundUp(toMs));
  const columns: Column<RangeRow>[] = [
    { header: 'restorable from', cell: ({ fromMs }) => formatTime(new Date(roundUp(fromMs))) },
    { header: 'to', cell: (row) => formatTime(new Date(endOf(row))) },
    { header: 'age', cell: ({ toMs }) => formatAge(options.nowMs - toMs), canDrop: true },
    { header: 'states', cell: describeStates },
  ];
  const times = rows.map(({ fromMs }) => new Date(fromMs).toISOString());
  return withMarks(
    renderTable(columns, rows, options),
    times,
    restores.map((event) => markOf(event, '')),
  );
}

function describeStates({ stateCount, maxGapMs }: RangeRow): string {
  if (stateCount === 0) return 'every second';
  return `${formatCount(stateCount, 'backup')}${stateCount === 1 ? '' : `, up to ${formatAge(maxGapMs)} apart`}`;
}

interface Mark {
  readonly after: string;
  readonly line: string;
}

function markOf({ kind, after, before }: RestoreEvent, subject: string): Mark {
  const verb = kind === 'rebuild' ? 'rebuilt' : 'restored or recovered';
  const when =
    before === null
      ? 'since the newest backup'
      : `between ${formatTime(new Date(after))} and ${formatTime(new Date(before))}`;
  return { after, line: toSingleLine(`-- ${subject}${verb} ${when}`) };
}

/** Inserts each mark above the first row from before its event. @param times the rows' times, newest first. */
function withMarks(
  [header = '', ...lines]: readonly string[],
  times: readonly (string | null)[],
  marks: readonly Mark[],
): string[] {
  const marksByRow = Map.groupBy(marks, ({ after }) => times.findIndex((time) => (time ?? '') <= after));
  return [header, ...lines.flatMap((line, index) => [...(marksByRow.get(index) ?? []).map((mark) => mark.line), line])];
}
