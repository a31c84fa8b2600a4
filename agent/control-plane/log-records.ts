/** Groups a log's lines into messages. Reads klog's text, JSON logs and plain output. Nothing here is redacted. Pure. */
import * as v from 'valibot';
import { isStackTraceLine } from '../runtime/logs/log-lines.ts';

export interface LogRecord {
  /** `none`: not written by a logger. `error-or-fatal`: Kubernetes' JSON format doesn't tell the two apart. */
  readonly severity: 'none' | 'info' | 'error' | 'error-or-fatal' | 'fatal';
  readonly message: string;
  readonly error?: string | undefined;
  /** All of its lines, with the header and the other fields. */
  readonly raw: string;
}

const klogHeader = /^([IWEF])\d{4} [^\]]*\] /;
const startsRecord = /^[IWEF]\d{4} |^\{"(?:ts|level)"|^(?:panic|fatal error|Error): |^\S+\.service: /;

export function readLogRecords(lines: readonly string[]): LogRecord[] {
  const groups: string[][] = [];
  let isInEcho = false;
  for (const line of lines.filter((each) => each.trim() !== '' && !isStackTraceLine(each))) {
    // An indented line at the very start belongs to a message whose beginning is gone, and is dropped.
    if (/^\s/.test(line) || (isInEcho && !startsRecord.test(line))) groups.at(-1)?.push(line);
    else {
      groups.push([line]);
      // Only structured messages indent their further lines, and a journal may strip that.
      isInEcho = /=<$| is missing in '/.test(line);
    }
  }
  return groups
    .map((group) => group.join('\n'))
    .map((raw) => readKlog(raw) ?? readJson(raw) ?? { severity: 'none', message: raw, raw });
}

function readKlog(raw: string): LogRecord | undefined {
  const [header, letter] = klogHeader.exec(raw) ?? [];
  if (header === undefined) return undefined;
  const text = raw.slice(header.length);
  const [, message = text, fields = ''] = /^"((?:[^"\\]|\\.)*)"( [\w-]+=.*)?$/s.exec(text) ?? [];
  const [, inQuotes, inBlock] = / err=(?:"((?:[^"\\]|\\.)*)|<\n(.*?)(?:\n ?>|$))/s.exec(fields) ?? [];
  return {
    severity: letter === 'F' ? 'fatal' : letter === 'E' ? 'error' : 'info',
    message,
    error: inQuotes ?? inBlock,
    raw,
  };
}

const optionalText = v.fallback(v.optional(v.string()), undefined);
/** Kubernetes writes `err`, and `v` unless it is an error. etcd and containerd write `error` and `level`. */
const jsonRecord = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ msg: v.string(), err: optionalText, v: v.optional(v.number()), error: optionalText, level: optionalText }),
);

function readJson(raw: string): LogRecord | undefined {
  if (!raw.startsWith('{')) return undefined;
  const parsed = v.safeParse(jsonRecord, raw);
  if (!parsed.success) return undefined;
  const { msg: message, err, error = err, level, v: verbosity } = parsed.output;
  const record = { message, error, raw };
  if (level === 'fatal' || level === 'panic') return { ...record, severity: 'fatal' };
  if (level !== undefined || verbosity !== undefined)
    return { ...record, severity: level === 'error' ? 'error' : 'info' };
  // klog.Fatal takes no fields.
  return { ...record, severity: error === undefined ? 'error-or-fatal' : 'error' };
}
