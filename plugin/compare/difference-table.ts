/** The table of `snapshot diff`: how many objects of each resource and namespace differ. */
import type { KeyDiffGroup, KeyDiffSummary } from '../../core/data/compare/difference.ts';
import { importanceRankOf, isUnimportantResource } from '../../core/data/kubernetes/importance.ts';
import { glyphs } from '../report/glyphs.ts';
import { renderTable, type Column, type TableOptions } from '../report/table.ts';

/** Keeps the table readable. The other output formats have all rows. */
const maxRows = 40;

/** The differing keys, by the name of their change. Null if a kind of change is unknown. */
type Differences = Readonly<Record<string, KeyDiffSummary | null>>;

interface DiffRow extends KeyDiffGroup {
  readonly change: string;
}

/** Begins with an empty line. Has no lines if there are no differences. */
export function differenceTable(differences: Differences, options: TableOptions): string[] {
  const { rows, hiddenCount } = selectRows(differences);
  const columns: Column<DiffRow>[] = [
    { header: 'change', cell: (row) => row.change },
    { header: 'resource', cell: (row) => row.resource },
    { header: 'namespace', cell: (row) => row.namespace ?? '' },
    { header: 'objects', cell: (row) => String(row.keys) },
    { header: 'names', cell: formatExampleNames, canShrink: true },
  ];
  return [
    ...(rows.length === 0 ? [] : ['', ...renderTable(columns, rows, options)]),
    ...(hiddenCount > 0 ? [`and ${hiddenCount} more: -o wide`] : []),
  ];
}

/**
 * Reduces the differences to at most `maxRows` rows. First merges a resource's per-namespace rows into one. Events and
 * leases are always merged; other resources only as needed, starting with the resource that has the most rows. Then
 * drops rows, keeping an equal share for each kind of change.
 */
export function selectRows(differences: Differences): { rows: DiffRow[]; hiddenCount: number } {
  const changes = Object.entries(differences).map(([change, keys]) =>
    keys === null ? [] : rowsByResource(change, keys),
  );
  let rowCount = changes.flat(2).length;
  for (const rows of changes.flat().sort((a, b) => b.length - a.length)) {
    if (rowCount <= maxRows) break;
    rowCount -= rows.length - 1;
    rows.splice(0, rows.length, ...mergeRows(rows));
  }
  const rankedRows = changes.flatMap((resources) => resources.flat().map((row, rank) => ({ row, rank })));
  const shownRows = new Set(rankedRows.toSorted((a, b) => a.rank - b.rank).slice(0, maxRows));
  return {
    rows: rankedRows.filter((row) => shownRows.has(row)).map(({ row }) => row),
    hiddenCount: rowCount - shownRows.size,
  };
}

/** Groups the rows by resource, with the most important resource first. */
function rowsByResource(change: string, { groups, others }: KeyDiffSummary): DiffRow[][] {
  const allRows = groups.map((group) => ({ change, ...group }));
  allRows.sort((a, b) => importanceRankOf(a.resource) - importanceRankOf(b.resource) || b.keys - a.keys);
  if (others.keys > 0) allRows.push({ change, resource: '(no object)', ...others });
  return [...Map.groupBy(allRows, ({ resource }) => resource)].map(([resource, rows]) =>
    isUnimportantResource(resource) ? mergeRows(rows) : rows,
  );
}

function mergeRows(rows: readonly DiffRow[]): DiffRow[] {
  const [first] = rows;
  if (first === undefined || rows.length === 1) return [...rows];
  // A row without a namespace stands for all namespaces beyond the comparison's limit, so the row count is then only a
  // lower bound.
  const isExact = rows.every(({ namespace }) => namespace !== undefined);
  return [
    {
      ...first,
      namespace: `(${rows.length}${isExact ? '' : '+'} namespaces)`,
      keys: rows.reduce((sum, { keys }) => sum + keys, 0),
      examples: rows.slice(0, 3).map(({ namespace, examples: [name] }) => [namespace, name].filter(Boolean).join('/')),
    },
  ];
}

function formatExampleNames({ keys, examples }: DiffRow): string {
  return `${examples.join(', ')}${keys > examples.length ? `, ${glyphs.ellipsis}` : ''}`;
}
