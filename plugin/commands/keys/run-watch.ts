import { advise, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { parseObjectKey } from '../../../core/kubernetes/key-name.ts';
import { parseJsonLines } from '../../../core/protocol/json-lines.ts';
import { keyWriteEvent, watchWritesPath, type KeyWriteEvent } from '../../../core/protocol/key-changes.ts';
import { parseDurationFlag } from '../../../core/time-flag.ts';
import type { CommandInput } from '../../connect/context.ts';
import { WriteRateCounter, type WriterStats } from '../../keys/busy-writers.ts';
import { resolveResourceName } from '../../keys/custom-resources.ts';
import { namespaceOf, keyPrefixesToScan } from '../../keys/list-objects.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8 } from '../../keys/reader.ts';
import { formatValue, jsonText, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { toSingleLine } from '../../report/text.ts';
import { formatRate, formatSize } from '../../report/units.ts';
import type { WatchFlags } from './flags.ts';

/** More rows would be unreadable. */
const mostRows = 20;
const redrawMs = 1_000;

/** `watch`: shows write rates by writer until Ctrl-C or a time limit, or each write with --events. */
export async function runWatch(
  options: CommandInput<WatchFlags> & { readonly what: string | undefined },
): Promise<ExitCode> {
  const { what, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, flags.events === true ? ['json'] : ['json', 'yaml']);
  const usualSeconds = terminal.isLive || flags.events === true ? undefined : 10;
  const seconds = flags.for === undefined ? usualSeconds : parseDurationFlag('--for', flags.for);
  using reader = await LiveKeyReader.open({ ...options, revision: undefined });
  const { session } = reader;
  const prefixes = await prefixesToWatch(what, flags, reader);
  using progress = new Progress(terminal, 'connecting to etcd');
  const query = new URLSearchParams(prefixes.map((prefix): [string, string] => ['prefix', prefix]));
  const ends = [
    signal,
    terminal.resultsClosed,
    ...(seconds === undefined ? [] : [AbortSignal.timeout(seconds * 1000)]),
  ];
  const end = AbortSignal.any(ends);
  const { bytes } = await session.stream(`${watchWritesPath}?${query.toString()}`, end);
  const writes = wanted(
    parseJsonLines(bytes, keyWriteEvent, { what: "etcd's changes", node: session.node }),
    flags,
    end,
  );
  progress.end();
  if (flags.events === true) {
    for await (const write of writes)
      terminal.print(format === 'json' ? `${jsonText({ ...write, key: decodeKeyAsUtf8(write) })}\n` : line(write));
    return exitCode.done;
  }
  const busy = new WriteRateCounter(flags.etcdPrefix);
  const startedMs = performance.now();
  const passed = () => Math.max(0.1, (performance.now() - startedMs) / 1000);
  const redrawing = setInterval(() => terminal.showLive([...lines(busy, passed()), '', 'Ctrl-C ends']), redrawMs);
  try {
    for await (const write of writes) busy.add(write);
  } finally {
    clearInterval(redrawing);
    terminal.showLive([]);
  }
  const result = { seconds: Math.round(passed()), writes: busy.writes, writers: busy.over(passed()) };
  terminal.print(format === 'table' ? `${lines(busy, passed()).join('\n')}\n` : formatValue(result, format));
  return exitCode.done;
}

/**
 * The key prefixes to watch.
 * @throws {Failure} `nothing-found` for a misspelled resource, which would otherwise just appear to have no writes.
 */
async function prefixesToWatch(
  what: string | undefined,
  flags: WatchFlags,
  reader: LiveKeyReader,
): Promise<readonly string[]> {
  if (what === undefined || what.startsWith('/')) return [encodeKeyAsByteString(what ?? '')];
  const resource = await resolveResourceName(reader, what, flags.etcdPrefix);
  if (resource !== undefined) return keyPrefixesToScan(resource, flags);
  for await (const _ of reader.keys([encodeKeyAsByteString(what)])) return [encodeKeyAsByteString(what)];
  throw new Failure({
    reason: 'nothing-found',
    what: `etcd has no resource ${JSON.stringify(what)}, and no keys that start with it`,
    next: advise`list the resources: $ kubectl etcd ls`,
  });
}

/** Filters the writes by the -n namespace. Ctrl-C is the normal way to end a watch, so it isn't an error. */
async function* wanted(
  writes: AsyncIterable<KeyWriteEvent>,
  flags: WatchFlags,
  end: AbortSignal,
): AsyncGenerator<KeyWriteEvent, void, undefined> {
  const namespace = namespaceOf(flags);
  try {
    for await (const write of writes)
      if (namespace === undefined || parseObjectKey(decodeKeyAsUtf8(write), flags.etcdPrefix)?.namespace === namespace)
        yield write;
  } catch (thrown) {
    if (!end.aborted) throw thrown;
  }
}

function lines(busy: WriteRateCounter, seconds: number): string[] {
  const rows = busy.over(seconds);
  const columns: Column<WriterStats>[] = [
    { header: 'resource', cell: (row) => row.resource },
    { header: 'writer', cell: (row) => row.writer ?? 'unknown' },
    { header: 'writes/s', cell: (row) => row.writesPerSecond.toFixed(1) },
    { header: 'size/s', cell: (row) => formatRate(row.bytesPerSecond) },
    { header: 'busiest object', cell: (row) => row.busiest, givesWay: true },
  ];
  const head = `${busy.writes} writes in ${Math.round(seconds)} s: ${(busy.writes / seconds).toFixed(1)} a second`;
  if (rows.length === 0) return [head];
  const more = rows.length - mostRows;
  return [
    head,
    '',
    ...renderTable(columns, rows.slice(0, mostRows)),
    ...(more > 0 ? [`and ${more} more: -o json`] : []),
  ];
}

function line(write: KeyWriteEvent): string {
  const { revision, isDeletion, valueBytes, writer } = write;
  const change = isDeletion ? 'DELETE' : `PUT ${formatSize(valueBytes)} by ${writer ?? 'unknown'}`;
  return `${revision}   ${toSingleLine(decodeKeyAsUtf8(write))}   ${change}\n`;
}
