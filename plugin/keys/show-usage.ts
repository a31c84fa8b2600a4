import { open } from 'node:fs/promises';
import { asFailure } from '../../core/base/errors/failure.ts';
import type { KeyspaceUsage, UsageEntry, ObjectStorageUsage } from '../../core/data/keyspace/usage.ts';
import { glyphs } from '../report/glyphs.ts';
import { printResult, parseOutputFormat } from '../report/output.ts';
import { renderTable, type Column } from '../report/table.ts';
import type { Terminal } from '../report/terminal.ts';
import { joinWithNewlines } from '../report/text.ts';
import { formatPercent, formatSize } from '../report/units.ts';
import { renderUsageHtml, type UsageReportSource } from './usage-page.ts';

export interface UsageFlags {
  readonly html?: string;
  readonly output?: string;
}

const barWidth = 20;
/** Tables are cut off after this many rows, to keep them readable. JSON output has all rows. */
const maxRows = 10;

/** Prints a database's usage, and writes the `--html` page. */
export async function printStorageUsage(
  usage: KeyspaceUsage,
  {
    source,
    flags,
    terminal,
  }: { readonly source: UsageReportSource; readonly flags: UsageFlags; readonly terminal: Terminal },
): Promise<void> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  if (flags.html !== undefined) {
    await writePage(flags.html, renderUsageHtml(source, usage));
    terminal.note(`Wrote ${flags.html}: open it in a browser.`);
  }
  if (format === 'table') terminal.printAdvice(renderUsage(usage, terminal));
  else printResult(terminal, usage, format);
}

/** Writes the page with mode 0600, like a snapshot, because it lists object names. */
async function writePage(file: string, html: string): Promise<void> {
  try {
    await using handle = await open(file, 'w', 0o600);
    await handle.writeFile(html);
  } catch (error) {
    throw asFailure(error, { reason: 'page-unwritable', what: `cannot write ${file}` });
  }
}

function renderUsage(usage: KeyspaceUsage, terminal: Terminal): string {
  const { entries, objects, databaseBytes, freeBytes, overheadBytes } = usage;
  const total = sumByName(entries, () => '')[0] ?? { liveBytes: 0, oldBytes: 0 };
  const formatShare = (name: string, bytes: number) =>
    `${formatSize(bytes)} ${name} (${formatPercent(bytes, databaseBytes)})`;
  const summaryLine = `${formatSize(databaseBytes)}: ${formatShare('live', total.liveBytes)}, ${formatShare('history', total.oldBytes)}, ${formatShare('free', freeBytes)}, ${formatShare('overhead', overheadBytes)}`;
  const nameColumns: Column<ObjectStorageUsage>[] = [
    { header: 'largest objects', cell: (row) => `${row.resource}/${row.name}`, canShrink: true },
    { header: 'namespace', cell: (row) => row.namespace ?? '' },
  ];
  const sections = [
    renderUsageTable(
      'resource',
      sumByName(entries, ({ resource }) => resource),
      terminal,
    ),
    renderUsageTable(
      'namespace',
      sumByName(entries, ({ namespace }) => namespace ?? ''),
      terminal,
    ),
    renderTable([...nameColumns, ...sizeColumns], objects.slice(0, maxRows), terminal),
  ];
  return joinWithNewlines([summaryLine, ...sections.flatMap((lines) => ['', ...lines])]);
}

interface UsageTotals extends Pick<UsageEntry, 'liveKeys' | 'liveBytes' | 'oldRevisions' | 'oldBytes'> {
  readonly name: string;
}

/** Sums the entries by name, largest first. */
function sumByName(entries: readonly UsageEntry[], nameOf: (entry: UsageEntry) => string): UsageTotals[] {
  const sums = new Map<string, UsageTotals>();
  for (const entry of entries) {
    const name = nameOf(entry);
    const sum = sums.get(name);
    sums.set(name, {
      name,
      liveKeys: entry.liveKeys + (sum?.liveKeys ?? 0),
      liveBytes: entry.liveBytes + (sum?.liveBytes ?? 0),
      oldRevisions: entry.oldRevisions + (sum?.oldRevisions ?? 0),
      oldBytes: entry.oldBytes + (sum?.oldBytes ?? 0),
    });
  }
  return [...sums.values()].sort((a, b) => sizeOf(b) - sizeOf(a));
}

const sizeColumns: readonly Column<Omit<ObjectStorageUsage, 'resource' | 'name' | 'namespace'>>[] = [
  { header: 'live', cell: (row) => formatSize(row.liveBytes) },
  { header: 'old revisions', cell: (row) => String(row.oldRevisions) },
  { header: 'history', cell: (row) => formatSize(row.oldBytes) },
];

function renderUsageTable(header: string, rows: readonly UsageTotals[], terminal: Terminal): string[] {
  const largestBytes = rows[0] === undefined ? 1 : sizeOf(rows[0]);
  const columns: Column<UsageTotals>[] = [
    { header, cell: (row) => row.name },
    { header: 'keys', cell: (row) => String(row.liveKeys) },
    ...sizeColumns,
    { header: `live ${glyphs.full} history ${glyphs.empty}`, cell: (row) => renderBar(row, largestBytes) },
  ];
  const omittedCount = rows.length - maxRows;
  return [
    ...renderTable(columns, rows.slice(0, maxRows), terminal),
    ...(omittedCount > 0 ? [`and ${omittedCount} more: -o json`] : []),
  ];
}

function sizeOf({ liveBytes, oldBytes }: Pick<UsageTotals, 'liveBytes' | 'oldBytes'>): number {
  return liveBytes + oldBytes;
}

function renderBar(row: UsageTotals, largestBytes: number): string {
  const liveColumns = Math.round((row.liveBytes / largestBytes) * barWidth);
  const totalColumns = Math.round((sizeOf(row) / largestBytes) * barWidth);
  return glyphs.full.repeat(liveColumns) + glyphs.empty.repeat(Math.max(0, totalColumns - liveColumns));
}
