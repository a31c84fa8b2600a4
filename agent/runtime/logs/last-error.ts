import { quoteMessage } from '../../../core/base/text/redact.ts';
import { tryParseJson } from '../../../core/base/protocol/decode.ts';

/**
 * Extracts a short reason why etcd stopped from the end of its log. Understands zap's JSON (3.5 and later, optional in
 * 3.4), zap's text (--log-format=console, since 3.6), capnslog (3.4's default), and the output of the Go runtime and
 * the flag parser. Pure.
 * @param exitCode how etcd ended, if that is known.
 */
export function lastErrorInLog(lines: readonly string[], exitCode?: number): string | undefined {
  const ending = findEnding(lines, exitCode);
  return ending?.kind === 'signal' ? 'stopped by a signal' : ending?.text;
}

/** Like `lastErrorInLog`, but undefined if etcd was told to shut down. */
export function lastFailureInLog(lines: readonly string[], exitCode?: number): string | undefined {
  const ending = findEnding(lines, exitCode);
  return ending?.kind === 'error' ? ending.text : undefined;
}

type Ending = { readonly kind: 'signal' } | { readonly kind: 'error'; readonly text: string };

function findEnding(lines: readonly string[], exitCode: number | undefined): Ending | undefined {
  if (wasKilled(lines, exitCode)) return undefined;
  const parsedLines = lines.map(parseLogLine);
  // Prefer a fatal line: errors also occur during normal operation, and a stack trace may follow it.
  const fatalLine = parsedLines.findLast(({ severity }) => severity === 'fatal');
  if (fatalLine !== undefined) return { kind: 'error', text: shorten(fatalLine.text) };
  const signalIndex = parsedLines.findLastIndex(({ text }) =>
    /received (?:signal; shutting down|(?:terminated|interrupt) signal)/.test(text),
  );
  const errorIndex = parsedLines.findLastIndex(
    ({ severity, text }) => severity === 'error' && !(signalIndex !== -1 && shutdownErrorPattern.test(text)),
  );
  // Log files and journals also contain earlier runs, so blame a shutdown signal only if no start was attempted after
  // it.
  if (signalIndex > errorIndex) {
    const hasRunSince = parsedLines
      .slice(signalIndex)
      .some(({ text }) => startPattern.test(text) || failedUnitStartPattern.test(text));
    return hasRunSince || !shutdownExitCodes.includes(exitCode ?? 0) ? undefined : { kind: 'signal' };
  }
  const errorLine = parsedLines[errorIndex];
  return errorLine === undefined ? undefined : { kind: 'error', text: shorten(errorLine.text) };
}

/**
 * Why the last run of etcd's unit ended. Ignores the journal of earlier runs. If etcd logged no error, quotes systemd,
 * which may have failed to start it at all.
 */
export function lastErrorOfUnit(journal: readonly string[]): string | undefined {
  const endIndex = journal.findLastIndex((line) => unitEndPattern.test(line));
  const startIndex = journal.findLastIndex((line, index) => index < endIndex && /^Start(?:ing|ed) /.test(line));
  const lastRun = journal.slice(Math.max(0, startIndex));
  const systemdLine = lastRun.find((line) => failedUnitStartPattern.test(line) || unitEndPattern.test(line));
  return lastErrorInLog(lastRun) ?? (systemdLine && shorten(systemdLine));
}

const unitEndPattern =
  /\.service: (?:(?:Main|Control) process exited|Failed with result|Deactivated successfully|Succeeded)/;

/**
 * Whether etcd was ended by SIGKILL. That leaves no time to log anything, so no error in the log is the cause of the
 * exit.
 */
function wasKilled(lines: readonly string[], exitCode: number | undefined): boolean {
  const exitLine = lines.findLast((line) => /\.service: Main process exited/.test(line));
  return exitCode === 137 || /status=(?:9\/KILL|137\/)/.test(exitLine ?? '');
}

const startPattern = /^(?:Running: |etcd Version: |starting an etcd server)/;

/** Matches systemd's message for a start that failed before etcd could log anything. */
const failedUnitStartPattern = /\.service: Failed (?:at step|to (?:load|run|spawn)) /;

/**
 * Exit codes of an orderly shutdown: 0, or SIGINT and SIGTERM as reported by systemd (2, 15) and by shells and
 * container runtimes (130, 143).
 */
const shutdownExitCodes: readonly number[] = [0, 2, 15, 130, 143];

/** Errors about the listeners that a shutdown has just closed. */
const shutdownErrorPattern = /(?:server closed|use of closed network connection)$/i;

interface ParsedLine {
  readonly severity: 'fatal' | 'error' | 'other';
  readonly text: string;
}

const zapSeverities: Readonly<Record<string, ParsedLine['severity']>> = {
  fatal: 'fatal',
  panic: 'fatal',
  dpanic: 'fatal',
  error: 'error',
};
/** capnslog: `2026-11-21 10:00:00.000000 C | etcdmain: …`. */
const capnslogSeverities: Readonly<Record<string, ParsedLine['severity']>> = { C: 'fatal', E: 'error' };
/** The logger for peer connections. It logs errors during a shutdown, but those never cause the shutdown. */
const peerLoggerName = 'rafthttp';

function parseLogLine(line: string): ParsedLine {
  const zapLine = parseZapLine(line);
  if (zapLine !== undefined) return zapLine;
  const capnslog = /^\d{4}[-/]\d\d[-/]\d\d [\d:.]+ ([A-Z]) \| (?:([\w/.-]+): )?(.*)$/.exec(line);
  if (capnslog !== null) {
    const [, level = '', source, text = ''] = capnslog;
    return { severity: (source === peerLoggerName ? undefined : capnslogSeverities[level]) ?? 'other', text };
  }
  const goPanic = /^(?:panic|fatal error): (.*)$/.exec(line);
  // Rank this as an error rather than fatal, so that zap's more detailed line just before a panic takes precedence.
  if (goPanic !== null) return { severity: 'error', text: goPanic[1] ?? '' };
  if (
    /^(?:Error: |error verifying flags?|flag provided but not defined|invalid value |conflicting environment variable)/i.test(
      line,
    )
  ) {
    return { severity: 'error', text: line.replace(/^Error: /i, '') };
  }
  return { severity: 'other', text: line };
}

function parseZapLine(line: string): ParsedLine | undefined {
  if (!line.startsWith('{')) return parseZapConsoleLine(line);
  const entry = parseJsonObject(line);
  if (entry === undefined || !('level' in entry) || !('msg' in entry)) return undefined;
  return { severity: zapSeverities[String(entry.level)] ?? 'other', text: appendErrorField(String(entry.msg), entry) };
}

/**
 * Parses a line in zap's console format. Its tab-separated fields are time, level, optional logger name, source
 * location, message, and the remaining fields as JSON.
 */
function parseZapConsoleLine(line: string): ParsedLine | undefined {
  const [, level = '', message, rest = ''] =
    /^\d{4}-\d\d-\d\dT\S+\t(\w+)\t(?:[^\t:]+\t)?[^\t]+:\d+\t([^\t]*)(?:\t(.*))?$/.exec(line) ?? [];
  if (message === undefined) return undefined;
  return { severity: zapSeverities[level] ?? 'other', text: appendErrorField(message, parseJsonObject(rest)) };
}

function appendErrorField(message: string, entry: object | undefined): string {
  const error = entry !== undefined && 'error' in entry && typeof entry.error === 'string' ? entry.error : undefined;
  return error === undefined ? message : `${message}: ${error}`;
}

function parseJsonObject(text: string): object | undefined {
  const parsed = tryParseJson(text);
  return typeof parsed === 'object' && parsed !== null ? parsed : undefined;
}

function shorten(text: string): string {
  return quoteMessage(text, 160);
}
