/** etcdctl's output formats (`-w`). Scripts parse them, so every space and rounding rule is etcdctl's. */
import { wrongUsage, wrongUsageFailure } from '../../core/errors/failure.ts';
import { jsonText } from './output.ts';
import { toSingleLine } from './text.ts';

const etcdctlFormats = ['simple', 'json', 'table'] as const;
export type EtcdctlFormat = (typeof etcdctlFormats)[number];

/**
 * @returns undefined without -w.
 * @throws {Failure} `unknown-output-format`, or `wrong-usage` if -o is given too.
 */
export function parseWriteOut(flags: {
  readonly writeOut?: string;
  readonly output?: string;
}): EtcdctlFormat | undefined {
  const { writeOut, output } = flags;
  if (writeOut === undefined) return undefined;
  if (output !== undefined) throw wrongUsage('-w and -o cannot be used together', 'leave out one of them');
  const format = etcdctlFormats.find((candidate) => candidate === writeOut);
  if (format !== undefined) return format;
  throw wrongUsageFailure({
    reason: 'unknown-output-format',
    what: `${JSON.stringify(writeOut)} is not an output format here`,
    next: `-w takes ${etcdctlFormats.join(', ')}`,
  });
}

export type EtcdctlColumn<Row> = readonly [header: string, cell: (row: Row) => string | number | boolean];

export function formatLikeEtcdctl<Row>(
  format: EtcdctlFormat,
  result: { readonly json: object; readonly columns: readonly EtcdctlColumn<Row>[]; readonly rows: readonly Row[] },
): string {
  const { json, columns, rows } = result;
  if (format === 'json') return `${jsonText(json)}\n`;
  const cells = rows.map((row) => columns.map(([, cell]) => toSingleLine(String(cell(row)))));
  const headers = columns.map(([header]) => header.toUpperCase());
  const lines = format === 'simple' ? cells.map((row) => row.join(', ')) : drawTable(headers, cells);
  return lines.map((line) => `${line}\n`).join('');
}

function drawTable(headers: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const widths = headers.map((header, index) => Math.max(header.length, ...rows.map((row) => row[index]?.length ?? 0)));
  const border = `+${widths.map((width) => '-'.repeat(width + 2)).join('+')}+`;
  const drawRow = (row: readonly string[], align: (text: string, width: number) => string) =>
    `| ${row.map((text, index) => align(text, widths[index] ?? 0)).join(' | ')} |`;
  const center = (text: string, width: number) => text.padStart(Math.floor((width + text.length) / 2)).padEnd(width);
  const alignRight = (text: string, width: number) => text.padStart(width);
  return [border, drawRow(headers, center), border, ...rows.map((row) => drawRow(row, alignRight)), border];
}

/** A member's or cluster's ID as a JSON number with all its digits. */
export function decimalId(hexId: string): bigint {
  return BigInt(`0x${hexId}`);
}

/** Drops the fields that etcdctl's JSON omits: zero, false, and empty texts and lists. */
export function omitEmpty(fields: Readonly<Record<string, unknown>>): object {
  const isEmpty = (value: unknown) => (Array.isArray(value) ? value.length === 0 : !value);
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => !isEmpty(value)));
}

/** A size in powers of 1000, such as `4.1 kB` or `20 kB`. */
export function formatDecimalSize(sizeBytes: number): string {
  if (sizeBytes < 10) return `${sizeBytes} B`;
  const exponent = Math.floor((String(sizeBytes).length - 1) / 3);
  const unit = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'][exponent] ?? '';
  const tenths = Math.floor((sizeBytes / 1000 ** exponent) * 10 + 0.5);
  if (tenths < 100) return `${(tenths / 10).toFixed(1)} ${unit}`;
  // Go rounds a half to the even number: 20.5 to 20, and 21.5 to 22.
  return `${tenths % 20 === 5 ? (tenths - 5) / 10 : Math.round(tenths / 10)} ${unit}`;
}

/** A duration of less than a minute as Go prints it, such as `2.5ms`. */
export function formatGoDuration(durationMs: number): string {
  const nanoseconds = Math.round(durationMs * 1e6);
  if (nanoseconds === 0) return '0s';
  if (nanoseconds < 1e6) return `${nanoseconds / 1e3}µs`;
  return nanoseconds < 1e9 ? `${nanoseconds / 1e6}ms` : `${nanoseconds / 1e9}s`;
}
