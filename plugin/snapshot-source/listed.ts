/** What `snapshot list` knows of each snapshot, and how it reads. */
import { formatNames, formatValue, type OutputFormat } from '../report/output.ts';
import { renderTable, type Cell, type Column, type TableOptions } from '../report/table.ts';
import { asText } from '../report/text.ts';
import { formatAge, formatSize } from '../report/units.ts';

/** A contract with scripts, as all of -o json: fields are only ever added, and what is not known is null. */
export interface ListedSnapshot {
  readonly name: string;
  /** The node whose directory it is in, or the nodes that see it there; null in a store that is no directory of theirs. */
  readonly node: string | null;
  /** `unfinished`: bytes without a manifest; `broken`: a manifest without its bytes or with others, or an increment that needs such a file; `foreign`: what another program has left. */
  readonly state: 'complete' | 'unfinished' | 'broken' | 'foreign';
  /** What is wrong with one that is not complete. */
  readonly problem: string | null;
  /** When it was taken; of an unfinished one when it was written. */
  readonly time: string | null;
  /** As it lies in the store. */
  readonly sizeBytes: number | null;
  readonly plainBytes: number | null;
  readonly revision: number | null;
  readonly keys: number | null;
  readonly etcdVersion: string | null;
  readonly cluster: { readonly name: string; readonly uid: string | null } | null;
  readonly takenFrom: string | null;
  readonly compress: string | null;
  /** The age recipients that it is encrypted to. */
  readonly encryptTo: readonly string[];
  readonly schedule: string | null;
  /** The backup that an increment continues, and the full snapshot that a restore begins with. Null for a full snapshot. */
  readonly increment: { readonly after: string | null; readonly base: string | null } | null;
  /** Null also for an increment that cannot be restored. */
  readonly verified: { readonly at: string; readonly how: string } | null;
  /** Why its member could not say that it had every acknowledged write: it may have been cut off. Null where it could. */
  readonly unconfirmed: string | null;
  readonly signature: {
    /** `unchecked`: no authority of this cluster was at hand. */
    readonly verdict: 'good' | 'unsigned' | 'foreign' | 'revoked' | 'forged' | 'unchecked';
    readonly by: string | null;
    readonly why: string | null;
  };
}

export interface ListedView extends TableOptions {
  readonly format: OutputFormat;
  readonly nowMs: number;
}

export function renderListed(listed: readonly ListedSnapshot[], store: string, view: ListedView): string {
  const { format } = view;
  if (format === 'json' || format === 'yaml') return formatValue({ store, snapshots: listed }, format);
  if (format === 'name')
    return formatNames(
      'snapshot',
      listed.filter(({ state }) => state === 'complete').map(({ name }) => name),
    );
  const usual = usualColumns(listed, view);
  const columns = format === 'wide' ? [...usual, ...wide] : usual;
  const { paint, widthColumns } = view;
  const width = format === 'wide' ? {} : { widthColumns };
  return asText(renderTable(columns, listed, { ...width, ...(paint === undefined ? {} : { paint }) }));
}

function usualColumns(listed: readonly ListedSnapshot[], { nowMs }: ListedView): Column<ListedSnapshot>[] {
  const onNodes = listed.some(({ node }) => node !== null);
  const hasForged = listed.some(({ signature }) => signature.verdict === 'forged');
  return [
    { header: 'name', cell: ({ name }) => name },
    ...(onNodes ? [{ header: 'node', cell: ({ node }: ListedSnapshot) => node ?? '' }] : []),
    { header: 'age', cell: ({ time }) => (time === null ? '' : formatAge(nowMs - Date.parse(time))) },
    { header: 'size', cell: ({ sizeBytes }) => (sizeBytes === null ? '' : formatSize(sizeBytes)) },
    { header: 'revision', cell: ({ revision }) => (revision === null ? '' : String(revision)), leaves: true },
    { header: 'encrypted', cell: encryptedCell, leaves: true },
    { header: 'verified', cell: ({ verified }) => (verified === null ? '' : verified.how), leaves: true },
    { header: 'signed by', cell: signedCell, givesWay: true, leaves: !hasForged },
    { header: 'state', cell: stateCell },
  ];
}

const wide: readonly Column<ListedSnapshot>[] = [
  { header: 'time', cell: ({ time }) => time ?? '' },
  { header: 'cluster', cell: ({ cluster }) => cluster?.name ?? '' },
  { header: 'taken from', cell: ({ takenFrom }) => takenFrom ?? '' },
  { header: 'keys', cell: ({ keys }) => (keys === null ? '' : String(keys)) },
  { header: 'etcd', cell: ({ etcdVersion }) => etcdVersion ?? '' },
  { header: 'plain', cell: ({ plainBytes }) => (plainBytes === null ? '' : formatSize(plainBytes)) },
  { header: 'schedule', cell: ({ schedule }) => schedule ?? '' },
  { header: 'problem', cell: ({ problem, signature, unconfirmed }) => problem ?? signature.why ?? unconfirmed ?? '' },
];

function encryptedCell({ state, encryptTo }: ListedSnapshot): string {
  return state === 'complete' ? (encryptTo.length === 0 ? 'no' : 'yes') : '';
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

function stateCell({ state, increment, unconfirmed }: ListedSnapshot): Cell {
  if (unconfirmed !== null) return { text: 'unconfirmed', style: 'yellow' };
  if (state === 'complete' && increment !== null) return 'increment';
  return state === 'complete' || state === 'foreign'
    ? state
    : { text: state, style: state === 'unfinished' ? 'yellow' : 'red' };
}
