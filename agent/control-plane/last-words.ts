/** Finds the reason for an exit at the end of the log of a Kubernetes program, a runtime or a load balancer. Pure. */
import { quoteMessage } from '../../core/redact.ts';
import { type LogRecord, readLogRecords } from './log-records.ts';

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
