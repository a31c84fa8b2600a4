/** etcdctl's output formats (`-w`). Scripts parse them, so every space and rounding rule is etcdctl's. */
import { isUtf8 } from 'node:buffer';
import { wrongUsage, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import type { ReplyHeader } from '../../core/cluster/etcd/direct-client.ts';
import type { ListedMember } from '../../core/cluster/etcd/messages.ts';
import { etcdVersionHasBehavior } from '../../core/base/versions/etcd-versions.ts';
import { jsonText } from './output.ts';
import { toSingleLine, joinWithNewlines } from './text.ts';

const etcdctlFormats = ['simple', 'json', 'table'] as const;
/** `fields` is offered only under etcdctl's name. */
export type EtcdctlFormat = (typeof etcdctlFormats)[number] | 'fields';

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

/** A line of `-w fields`, or undefined for the empty line that ends a record. */
export type EtcdctlField = readonly [name: string, value: string | number | bigint | boolean] | undefined;

/** The etcdctl whose output to imitate. */
export interface EtcdctlStyle {
  readonly version?: string | undefined;
  /** Set with `--hex`. */
  readonly isHex?: boolean | undefined;
}

interface EtcdctlResult<Row> extends EtcdctlStyle {
  readonly json: object;
  readonly columns: readonly EtcdctlColumn<Row>[];
  readonly rows: readonly Row[];
  readonly fields?: readonly EtcdctlField[];
}

export function formatLikeEtcdctl<Row>(format: EtcdctlFormat, result: EtcdctlResult<Row>): string {
  const { json, columns, rows, fields = [], version = '' } = result;
  if (format === 'json') return `${jsonText(json)}\n`;
  if (format === 'fields') return formatFields(fields, result);
  const cells = rows.map((row) => columns.map(([, cell]) => toSingleLine(String(cell(row)))));
  const headers = columns.map(([header]) => header.toUpperCase());
  const glyphs = etcdVersionHasBehavior(version, 'drawsUnicodeTables') ? '─│┌┬┐├┼┤└┴┘' : '-|+++++++++';
  const lines = format === 'simple' ? cells.map((row) => row.join(', ')) : drawTable(headers, cells, glyphs);
  return joinWithNewlines(lines);
}

/** @param glyphs the horizontal line, the vertical one, and three joints for each of the three borders. */
function drawTable(headers: readonly string[], rows: readonly (readonly string[])[], glyphs: string): string[] {
  const widths = headers.map((header, index) => Math.max(header.length, ...rows.map((row) => row[index]?.length ?? 0)));
  const [dash, bar] = [glyphs.charAt(0), glyphs.charAt(1)];
  const border = (at: number) =>
    glyphs.charAt(at) +
    widths.map((width) => dash.repeat(width + 2)).join(glyphs.charAt(at + 1)) +
    glyphs.charAt(at + 2);
  const drawRow = (row: readonly string[], align: (text: string, width: number) => string) =>
    `${bar} ${row.map((text, index) => align(text, widths[index] ?? 0)).join(` ${bar} `)} ${bar}`;
  const center = (text: string, width: number) => text.padStart(Math.floor((width + text.length) / 2)).padEnd(width);
  const alignRight = (text: string, width: number) => text.padStart(width);
  return [border(2), drawRow(headers, center), border(5), ...rows.map((row) => drawRow(row, alignRight)), border(8)];
}

/** The fields that `--hex` changes, with their minimum widths. A sign counts toward the width. */
const hexFieldWidths: Readonly<Record<string, number>> = { ClusterID: 0, MemberID: 0, ID: 0, Lease: 16, PrevLease: 16 };

export function formatFields(fields: readonly EtcdctlField[], { version = '', isHex = false }: EtcdctlStyle): string {
  const hasHexFields = etcdVersionHasBehavior(version, 'printsHexFields');
  const formatField = ([name, value]: NonNullable<EtcdctlField>) => {
    if (hasHexFields && name === 'Revision' && value === 0n) return '';
    const width = hasHexFields && isHex ? hexFieldWidths[name] : undefined;
    if (width === undefined || typeof value !== 'bigint') return `"${name}" : ${value}\n`;
    const digits =
      value < 0n ? `-${(-value).toString(16).padStart(width - 1, '0')}` : value.toString(16).padStart(width, '0');
    return `"${name}" : ${digits}\n`;
  };
  return fields.map((field) => (field === undefined ? '\n' : formatField(field))).join('');
}

export function headerFields({ cluster_id, member_id, revision, raft_term }: ReplyHeader): EtcdctlField[] {
  return Object.entries({ ClusterID: cluster_id, MemberID: member_id, Revision: revision, RaftTerm: raft_term });
}

/** @param reply its IDs are hexadecimal. */
export function toReplyHeader(reply: {
  readonly clusterId: string;
  readonly memberId: string;
  readonly revision?: number;
  readonly raftTerm?: number | undefined;
}): ReplyHeader {
  return {
    cluster_id: decimalId(reply.clusterId),
    member_id: decimalId(reply.memberId),
    revision: BigInt(reply.revision ?? 0),
    raft_term: BigInt(reply.raftTerm ?? 0),
  };
}

const memberColumns: readonly EtcdctlColumn<ListedMember>[] = [
  ['id', ({ id }) => id],
  ['status', ({ name }) => (name === '' ? 'unstarted' : 'started')],
  ['name', ({ name }) => name],
  ['peer addrs', ({ peerUrls }) => peerUrls.join()],
  ['client addrs', ({ clientUrls }) => clientUrls.join()],
  ['is learner', ({ learner }) => learner],
];

export function memberJson({ id, name, peerUrls, clientUrls, learner }: ListedMember): object {
  return protoJson({ ID: decimalId(id), name, peerURLs: peerUrls, clientURLs: clientUrls, isLearner: learner });
}

/** The JSON of a member command, with the IDs in hexadecimal if that version of etcdctl obeys `--hex` there. */
export function withStyledIds(json: object, { version = '', isHex = false }: EtcdctlStyle): object {
  if (!isHex || !etcdVersionHasBehavior(version, 'printsHexMembers')) return json;
  const convertFields = (message: object): object =>
    Object.fromEntries(Object.entries(message).map(([name, value]) => [name, convert(name, value)]));
  const convert = (name: string, value: unknown): unknown => {
    if (typeof value === 'bigint' && ['cluster_id', 'member_id', 'ID'].includes(name)) return value.toString(16);
    if (Array.isArray(value)) return value.map((item) => convert(name, item));
    return typeof value === 'object' && value !== null ? convertFields(value) : value;
  };
  return convertFields(json);
}

export function memberListResult(header: ReplyHeader, members: readonly ListedMember[]): EtcdctlResult<ListedMember> {
  const fields = members.flatMap(({ id, name, peerUrls, clientUrls, learner }): EtcdctlField[] => [
    ['ID', decimalId(id)],
    ['Name', goQuote(name)],
    ...peerUrls.map((url) => ['PeerURL', goQuote(url)] as const),
    ...clientUrls.map((url) => ['ClientURL', goQuote(url)] as const),
    ['IsLearner', learner],
    undefined,
  ]);
  const json = { header: protoJson(header), members: members.map(memberJson) };
  return { json, columns: memberColumns, rows: members, fields: [...headerFields(header), ...fields] };
}

const namedEscapes: Readonly<Record<string, string>> = {
  '\x07': String.raw`\a`,
  '\b': String.raw`\b`,
  '\f': String.raw`\f`,
  '\n': String.raw`\n`,
  '\r': String.raw`\r`,
  '\t': String.raw`\t`,
  '\v': String.raw`\v`,
  '"': String.raw`\"`,
  '\\': String.raw`\\`,
};
/** Go's escape for each byte. A stored object has hundreds of bytes that need one. */
const byteEscapes = Array.from(
  { length: 256 },
  (_, byte) => namedEscapes[String.fromCharCode(byte)] ?? `\\x${byte.toString(16).padStart(2, '0')}`,
);
/** In latin1: what may be one character in UTF-8, or a single byte that needs an escape. */
const specialBytesPattern = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|["\\]/g;

/** Quotes text or bytes as Go's `%q` does. */
export function goQuote(content: string | Buffer): string {
  const escape = (match: string) => {
    if (match.length === 1) return byteEscapes[match.charCodeAt(0)] ?? '';
    const bytes = Buffer.from(match, 'latin1');
    if (!isUtf8(bytes)) return hexEscapes(bytes);
    const character = bytes.toString();
    if (/[\p{L}\p{M}\p{N}\p{P}\p{S}]/u.test(character)) return character;
    const code = (character.codePointAt(0) ?? 0).toString(16);
    return code.length > 4 ? `\\U${code.padStart(8, '0')}` : `\\u${code.padStart(4, '0')}`;
  };
  return `"${Buffer.from(content).toString('latin1').replace(specialBytesPattern, escape)}"`;
}

/** Each byte as in `\x2f`. */
export function hexEscapes(bytes: Buffer): string {
  return bytes.toString('hex').replace(/../g, '\\x$&');
}

/** A member's or cluster's ID as a JSON number with all its digits. */
export function decimalId(hexId: string): bigint {
  return BigInt(`0x${hexId}`);
}

/** A message as in etcdctl's JSON: bytes in base64, and no field that is zero, false or empty. */
export function protoJson(message: object): object {
  const convert = (value: unknown): unknown => {
    if (Buffer.isBuffer(value)) return value.toString('base64');
    if (Array.isArray(value)) return value.length === 0 ? undefined : value.map(convert);
    return typeof value === 'object' && value !== null ? protoJson(value) : value;
  };
  const fields = Object.entries(message).map(([name, value]) => [name, convert(value)] as const);
  return Object.fromEntries(fields.filter(([, value]) => Boolean(value)));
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
