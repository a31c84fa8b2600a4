/** The table of a store's files. */
import { formatNames, type OutputFormat } from '../../report/output.ts';
import { renderTable, type Cell, type Column, type TableOptions } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import type { ListedSnapshot } from './list-rows.ts';

export interface SnapshotListRenderOptions extends TableOptions {
  readonly format: OutputFormat;
  readonly nowMs: number;
}

/** A file, or a chain. A chain's size includes its increments. */
export interface SnapshotRow extends ListedSnapshot {
  /** The increments that this row stands for. */
  readonly folded?: { readonly count: number; readonly newestTime: string | null };
}

/** One line for each file. */
export function renderSnapshotList(snapshots: readonly ListedSnapshot[], options: SnapshotListRenderOptions): string {
  if (options.format !== 'name') return joinWithNewlines(snapshotTableLines(snapshots, options));
  return formatNames(
    'snapshot',
    snapshots.filter(({ state }) => state === 'complete').map(({ name }) => name),
  );
}

/** The header, and one line for each row. */
export function snapshotTableLines(rows: readonly SnapshotRow[], options: SnapshotListRenderOptions): string[] {
  const columns = defaultColumns(rows, options);
  return options.format === 'wide'
    ? renderTable([...columns, ...wideColumns], rows, { ...options, widthColumns: undefined })
    : renderTable(columns, rows, options);
}

function defaultColumns(
  snapshots: readonly SnapshotRow[],
  { nowMs }: SnapshotListRenderOptions,
): Column<SnapshotRow>[] {
  const ageOf = (time: string | null) => (time === null ? '' : formatAge(nowMs - Date.parse(time)));
  const incrementsCell = ({ folded }: SnapshotRow) =>
    folded ? `${folded.count}, last ${ageOf(folded.newestTime)}` : '';
  const hasChains = snapshots.some(({ folded }) => folded !== undefined);
  const hasNodes = snapshots.some(({ node }) => node !== null);
  const hasForged = snapshots.some(({ signature }) => signature.verdict === 'forged');
  return [
    { header: 'name', cell: ({ name }) => name },
    ...(hasNodes ? [{ header: 'node', cell: ({ node }: ListedSnapshot) => node ?? '' }] : []),
    { header: 'age', cell: ({ time }) => ageOf(time) },
    ...(hasChains ? [{ header: 'increments', cell: incrementsCell, canDrop: true }] : []),
    { header: 'size', cell: ({ sizeBytes }) => (sizeBytes === null ? '' : formatSize(sizeBytes)), canDrop: true },
    { header: 'revision', cell: ({ revision }) => (revision === null ? '' : String(revision)), canDrop: true },
    { header: 'encrypted', cell: encryptedCell, canDrop: true },
    { header: 'verified', cell: ({ verified }) => (verified === null ? '' : verified.how), canDrop: true },
    { header: 'signed by', cell: signedCell, canShrink: true, canDrop: !hasForged },
    ...(snapshots.some(({ contents }) => contents !== undefined) ? [{ header: 'holds', cell: contentsCell }] : []),
    { header: 'state', cell: stateCell },
  ];
}

const wideColumns: readonly Column<ListedSnapshot>[] = [
  { header: 'time', cell: ({ time }) => time ?? '' },
  { header: 'cluster', cell: ({ cluster }) => cluster?.name ?? '' },
  { header: 'taken from', cell: ({ takenFrom }) => takenFrom ?? '' },
  { header: 'keys', cell: ({ keys }) => (keys === null ? '' : String(keys)) },
  { header: 'etcd', cell: ({ etcdVersion }) => etcdVersion ?? '' },
  { header: 'plain', cell: ({ plainBytes }) => (plainBytes === null ? '' : formatSize(plainBytes)) },
  { header: 'schedule', cell: ({ schedule }) => schedule ?? '' },
  { header: 'problem', cell: ({ problem, signature, unconfirmed }) => problem ?? signature.why ?? unconfirmed ?? '' },
];

function contentsCell({ contents }: ListedSnapshot): Cell {
  if (contents === undefined) return '';
  if (contents.holds === 'damaged') return { text: 'damaged', style: 'red' };
  return contents.clusterUid === null ? contents.holds : `cluster ${contents.clusterUid.slice(0, 8)}`;
}

function encryptedCell({ state, encryptTo }: ListedSnapshot): string {
  if (state !== 'complete') return '';
  return encryptTo.length === 0 ? 'no' : 'yes';
}

function signedCell({ state, signature: { verdict, by } }: ListedSnapshot): Cell {
  if (state !== 'complete') return '';
  switch (verdict) {
    case 'good':
      return by ?? '';
    case 'unchecked':
      return by === null ? 'not checked' : `${by} (not checked)`;
    case 'unsigned':
      return { text: 'nobody', style: 'yellow' };
    case 'foreign':
      return { text: 'another installation', style: 'yellow' };
    case 'revoked':
      return { text: `${by ?? ''} (revoked)`, style: 'yellow' };
    case 'forged':
      return { text: 'FORGED', style: 'red' };
  }
}

function stateCell({ state, increment, unconfirmed, fromCopy, archiveTier }: ListedSnapshot): Cell {
  if (fromCopy === true) return { text: 'other writer', style: 'yellow' };
  if (state === 'archived' || (state === 'complete' && archiveTier !== undefined)) {
    return { text: 'archived', style: 'yellow' };
  }
  if (unconfirmed !== null) return { text: 'unconfirmed', style: 'yellow' };
  if (state === 'complete' && increment !== null) return 'increment';
  return state === 'complete' || state === 'foreign' || state === 'superseded'
    ? state
    : { text: state, style: state === 'unfinished' ? 'yellow' : 'red' };
}
