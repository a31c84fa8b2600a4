import { Deadline } from '../../../core/base/time/deadline.ts';
import { keyApi } from '../../../core/api/routes/keys.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { parseObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { parseJsonLines } from '../../../core/base/protocol/json-lines.ts';
import type { KeyWriteEvent } from '../../../core/base/protocol/key-changes.ts';
import { parseDurationFlag } from '../../../core/base/time/time-flag.ts';
import type { CommandInput } from '../../connect/context.ts';
import { WriteRateCounter, type WriterStats } from '../../keys/busy-writers.ts';
import { resolveResourceName } from '../../keys/custom-resources.ts';
import { namespaceOf, keyPrefixesToScan } from '../../keys/list-objects.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { formatKey, keyFields } from '../../keys/list-keys.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8 } from '../../keys/reader.ts';
import { formatValue, jsonText, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { formatRate, formatSize } from '../../report/units.ts';
import type { WatchFlags } from './flags.ts';

/** Limits the table of writers, to keep it readable. */
const maxRows = 20;
const redrawIntervalMs = 1_000;

/** `watch`: shows write rates by writer until Ctrl-C or a time limit, or each write with --events. */
export async function runWatch(
  options: CommandInput<WatchFlags> & { readonly target: string | undefined },
): Promise<ExitCode> {
  const { target, flags, context } = options;
  const { terminal, signal } = context;
  const showsEvents = flags.events === true || flags.prefix === true;
  const format = parseOutputFormat(flags.output, showsEvents ? ['json'] : ['json', 'yaml']);
  const defaultSeconds = terminal.isLive || showsEvents ? undefined : 10;
  const seconds = flags.for === undefined ? defaultSeconds : parseDurationFlag('--for', flags.for);
  using reader = await LiveKeyReader.open({ ...options, revision: undefined });
  const { session } = reader;
  const prefixes = await prefixesToWatch(target, flags, reader);
  using progress = new Progress(terminal, 'connecting to etcd');
  const userSignal = AbortSignal.any([signal, terminal.resultsClosed]);
  using deadline = seconds === undefined ? undefined : new Deadline(seconds * 1000, userSignal);
  const stopSignal = deadline?.signal ?? userSignal;
  const { bytes } = await session.stream(keyApi.watch.request({ query: { prefixes } }), stopSignal);
  const writes = filterWrites(
    parseJsonLines(bytes, keyApi.watch.lines, { what: "etcd's changes", node: session.node }),
    flags,
    stopSignal,
  );
  progress.end();
  if (showsEvents) {
    for await (const write of writes) {
      terminal.print(format === 'json' ? `${jsonText({ ...write, ...keyFields(write) })}\n` : formatWrite(write));
    }
    return exitCode.done;
  }
  const counter = new WriteRateCounter(flags.etcdPrefix);
  const startedMs = performance.now();
  const elapsedSeconds = () => Math.max(0.1, (performance.now() - startedMs) / 1000);
  const redrawTimer = setInterval(
    () => terminal.showLive([...renderRates(counter, elapsedSeconds()), '', 'Ctrl-C ends']),
    redrawIntervalMs,
  );
  try {
    for await (const write of writes) counter.add(write);
  } finally {
    clearInterval(redrawTimer);
    terminal.showLive([]);
  }
  const result = {
    seconds: Math.round(elapsedSeconds()),
    writes: counter.writes,
    writers: counter.ratesOver(elapsedSeconds()),
  };
  terminal.print(
    format === 'table' ? `${renderRates(counter, elapsedSeconds()).join('\n')}\n` : formatValue(result, format),
  );
  return exitCode.done;
}

/**
 * The key prefixes to watch.
 * @throws {Failure} `nothing-found` for a misspelled resource, which would otherwise just appear to have no writes.
 */
async function prefixesToWatch(
  target: string | undefined,
  flags: WatchFlags,
  reader: LiveKeyReader,
): Promise<readonly string[]> {
  if (target === undefined || target.startsWith('/') || flags.prefix === true) {
    return [encodeKeyAsByteString(target ?? '')];
  }
  const resource = await resolveResourceName(reader, target, flags.etcdPrefix);
  if (resource !== undefined) return keyPrefixesToScan(resource, flags);
  for await (const _ of reader.keys([encodeKeyAsByteString(target)])) return [encodeKeyAsByteString(target)];
  throw new Failure({
    reason: 'nothing-found',
    what: `etcd has no resource ${JSON.stringify(target)}, and no keys that start with it`,
    next: advise`list the resources: $ kubectl etcd ls; to wait for such keys, add --prefix`,
  });
}

/** Filters the writes by the -n namespace. Ctrl-C is the normal way to end a watch, so it isn't an error. */
async function* filterWrites(
  writes: AsyncIterable<KeyWriteEvent>,
  flags: WatchFlags,
  stopSignal: AbortSignal,
): AsyncGenerator<KeyWriteEvent, void, undefined> {
  const namespace = namespaceOf(flags);
  try {
    for await (const write of writes) {
      if (
        namespace === undefined ||
        parseObjectKey(decodeKeyAsUtf8(write), flags.etcdPrefix)?.namespace === namespace
      ) {
        yield write;
      }
    }
  } catch (error) {
    if (!stopSignal.aborted) throw error;
  }
}

function renderRates(counter: WriteRateCounter, seconds: number): string[] {
  const rows = counter.ratesOver(seconds);
  const columns: Column<WriterStats>[] = [
    { header: 'resource', cell: (row) => row.resource },
    { header: 'writer', cell: (row) => row.writer ?? 'unknown' },
    { header: 'writes/s', cell: (row) => row.writesPerSecond.toFixed(1) },
    { header: 'size/s', cell: (row) => formatRate(row.bytesPerSecond) },
    { header: 'busiest object', cell: (row) => row.busiest, canShrink: true },
  ];
  const headline = `${counter.writes} writes in ${Math.round(seconds)} s: ${(counter.writes / seconds).toFixed(1)} a second`;
  if (rows.length === 0) return [headline];
  const hiddenCount = rows.length - maxRows;
  return [
    headline,
    '',
    ...renderTable(columns, rows.slice(0, maxRows)),
    ...(hiddenCount > 0 ? [`and ${hiddenCount} more: -o json`] : []),
  ];
}

function formatWrite(write: KeyWriteEvent): string {
  const { revision, isDeletion, valueBytes, writer } = write;
  const change = isDeletion ? 'DELETE' : `PUT ${formatSize(valueBytes)} by ${writer ?? 'unknown'}`;
  return `${revision}   ${formatKey(write)}   ${change}\n`;
}
