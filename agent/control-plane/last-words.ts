/** Finds the reason for an exit at the end of the log of a Kubernetes program, a runtime or a load balancer. Pure. */
import * as v from 'valibot';
import { quoteMessage } from '../../core/redact.ts';
import { isStackTraceLine } from '../runtime/logs/log-lines.ts';

/** Errors that a program logs only when it gives up. Other errors also appear while it works. */
const givesUp =
  /^(?:command failed|Failed to (?:run kubelet|start ContainerManager|load kubelet config file|parse kubelet flag)|leaderelection lost|Error (?:starting controllers|building controller context))/i;

/** The same for output that has no severity. */
const fatalOutput = [
  /^(?:[Ee]rror|panic|fatal error|containerd): (.*)/s,
  /^(SIG[A-Z]+: .*)/,
  /level=fatal msg="(.*)"/,
  /^\[ALERT\].*?: (.*(?:parsing|cannot).*)/,
  /: (Failed (?:to (?:load environment files|locate executable)|at step EXEC).*)/,
];

/** The result is redacted, and fits on a line. */
export function exitReasonFromLog(lines: readonly string[]): string | undefined {
  const records = readLogRecords(lines);
  const last = records.findLast(({ severity }) => severity !== 'none');
  const said = records.flatMap((record) => exitReasonIn(record, record === last) ?? []).at(-1);
  return said === undefined ? undefined : quoteMessage(said);
}

function exitReasonIn(record: LogRecord, isLast: boolean): string | undefined {
  const { severity, message, error } = record;
  if (severity === 'none') return fatalOutput.map((pattern) => pattern.exec(message)?.[1]).find(Boolean);
  if (severity !== 'info' && givesUp.test(message)) return error ?? message;
  return severity === 'fatal' || (severity === 'error-or-fatal' && isLast) ? textOf(record) : undefined;
}

/** The last messages of a log, redacted. Raw lines can't be: one from the middle of an echoed file looks like any other. */
export function quoteLastMessages(lines: readonly string[], count: number): string[] {
  return readLogRecords(lines)
    .slice(-count)
    .map((record) => quoteMessage(textOf(record), 200));
}

function textOf({ message, error }: LogRecord): string {
  return error === undefined ? message : `${message}: ${error}`;
}

/** The kubelet's newest complaint about a static pod that it doesn't start. */
export function kubeletErrorForPod(
  { file, pod }: { readonly file: string; readonly pod: string },
  kubeletLog: readonly string[],
): string | undefined {
  const complaint =
    /Could not process manifest file|Unable to process watch event|MountVolume\.SetUp failed|Failed to create sandbox|CreateContainer\w*Error|Failed to admit pod/;
  const found = readLogRecords(kubeletLog).findLast(
    ({ raw }) => complaint.test(raw) && (raw.includes(file) || raw.includes(pod)),
  );
  return found && quoteMessage(found.error ?? /Error: (.*)/s.exec(found.message)?.[1] ?? found.message);
}

// Groups a log's lines into messages. Reads klog's text, JSON logs and plain output. Nothing here is redacted. Pure.

interface LogRecord {
  /** `none`: not written by a logger. `error-or-fatal`: Kubernetes' JSON format doesn't tell the two apart. */
  readonly severity: 'none' | 'info' | 'error' | 'error-or-fatal' | 'fatal';
  readonly message: string;
  readonly error?: string | undefined;
  /** All of its lines, with the header and the other fields. */
  readonly raw: string;
}

const klogHeader = /^([IWEF])\d{4} [^\]]*\] /;
const startsRecord = /^[IWEF]\d{4} |^\{"(?:ts|level)"|^(?:panic|fatal error|Error): |^\S+\.service: /;

function readLogRecords(lines: readonly string[]): LogRecord[] {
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
