import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../../core/encoding/defined.ts';
import { agentApi } from '../../../core/endpoints/agent.ts';
import { keyApi } from '../../../core/endpoints/keys.ts';
import { maintenanceApi } from '../../../core/endpoints/maintenance.ts';
import { exitCode, type ExitCode, asFailure, Failure } from '../../../core/errors/failure.ts';
import { readBlocks } from '../../../core/protocol/block-reader.ts';
import { parseJsonLines } from '../../../core/protocol/json-lines.ts';
import type { MemberLoad } from '../../../core/protocol/maintenance.ts';
import { openMemberSession } from '../../cluster/choose-member.ts';
import { isUnknownEtcdFailure } from '../../cluster/inspect-cluster.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { isForbidden } from '../../connect/agent/ask-agents.ts';
import { openSession, type ClusterNodeInfo, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { WriteRateCounter, type WriterStats } from '../../keys/busy-writers.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column, type TableOptions } from '../../report/table.ts';
import { noColors } from '../../report/text.ts';
import { formatMs, formatRate, formatPercent, formatSize, percentileMs } from '../../report/units.ts';
import type { TopFlags } from './flags.ts';

const refreshIntervalMs = 2_000;
/** Length of the single sample taken when there is no terminal. */
const sampleDurationMs = 5_000;

/** `top`: refreshes on a terminal until `q`. Without a terminal, or with -o, prints one sample. */
export async function runTop({ flags, context, open }: CommandInput<TopFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const quitController = new AbortController();
  const stopSignal = AbortSignal.any([signal, quitController.signal]);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  using poller = new LoadPoller(connection, { etcdPrefix: flags.etcdPrefix, signal: stopSignal });
  progress.wait('measuring');
  let previousLoads = await poller.loads();
  const takeSample = async (waitMs: number): Promise<TopDocument> => {
    await sleep(waitMs, undefined, { signal: stopSignal });
    const currentLoads = await poller.loads();
    const members = memberRates(previousLoads, currentLoads);
    previousLoads = currentLoads;
    const { slowRequests, whyNoWriters } = poller;
    return {
      cluster: connection.cluster.name,
      members,
      writers: poller.writers(),
      slowRequests,
      ...omitUndefined({ whyNoWriters }),
    };
  };
  if (format !== 'table' || !terminal.canTakeScreen) {
    const document = await takeSample(sampleDurationMs);
    progress.end();
    terminal.print(
      format === 'table'
        ? formatTopScreen(document, terminal)
            .map((line) => `${line}\n`)
            .join('')
        : formatValue(document, format),
    );
    return exitCode.done;
  }
  progress.end();
  // In raw mode Ctrl-C arrives as a key, and it is a normal way to quit.
  using screen = terminal.takeScreen((key) => ['q', 'Q', '\u0003', '\u001b'].includes(key) && quitController.abort());
  screen.draw([`${connection.cluster.name}   measuring`]);
  try {
    for (let waitMs = refreshIntervalMs / 2; ; waitMs = refreshIntervalMs) {
      screen.draw([...formatTopScreen(await takeSample(waitMs), terminal), '', terminal.paint('dim', 'q quits')]);
    }
  } catch (error) {
    if (!quitController.signal.aborted) throw error;
    return exitCode.done;
  }
}

const requestTimeoutMs = 8_000;
/** Writers are counted in windows of this length. The previous window is shown until the current one is complete. */
const writerWindowMs = 10_000;
const maxSlowRequests = 20;
/** How many existing lines of etcd's log to search for slow requests at startup. */
const tailLines = 200;

/**
 * Polls the agents for their members' load. Keeps one session per node open, because starting an exec for every poll
 * would add more load than we are measuring.
 */
class LoadPoller implements Disposable {
  readonly #connection: ClusterConnection;
  readonly #etcdPrefix: string;
  readonly #stopController = new AbortController();
  readonly #signal: AbortSignal;
  readonly #sessions = new Map<string, AgentSession>();
  #writeCounter: WriteRateCounter;
  #windowStartMs = performance.now();
  #previousWriters: readonly WriterStats[] | undefined;
  /** The newest first. */
  slowRequests: readonly SlowRequest[] = [];
  /** Set if the access file's role isn't allowed to see the writers. */
  whyNoWriters: string | undefined;

  constructor(
    connection: ClusterConnection,
    { etcdPrefix, signal }: { readonly etcdPrefix: string; readonly signal: AbortSignal },
  ) {
    this.#connection = connection;
    this.#etcdPrefix = etcdPrefix;
    this.#writeCounter = new WriteRateCounter(etcdPrefix);
    this.#signal = AbortSignal.any([signal, this.#stopController.signal]);
    // Failures to follow the writes or the log aren't fatal, because the members' rates are still worth showing.
    void this.#followWrites().catch((error: unknown) => {
      if (isForbidden(error)) this.whyNoWriters = error.what;
    });
    for (const node of connection.nodes) void this.#followLog(node).catch(() => undefined);
  }

  async loads(): Promise<MemberLoadByNode> {
    const requestOptions = { timeoutMs: requestTimeoutMs, signal: this.#signal };
    const results = await Promise.all(
      this.#connection.nodes.map(async (node) => {
        try {
          const session = await this.#getOrOpenSession(node);
          return [node.name, await session.ask(maintenanceApi.load.request(), requestOptions)] as const;
        } catch (error) {
          this.#signal.throwIfAborted();
          this.#sessions.get(node.name)?.[Symbol.dispose]();
          this.#sessions.delete(node.name);
          return [node.name, asFailure(error, { reason: 'agent-silent', what: 'the agent does not answer' })] as const;
        }
      }),
    );
    return new Map<string, MemberLoad | Failure>(results.filter(([, answer]) => !isUnknownEtcdFailure(answer)));
  }

  writers(): readonly WriterStats[] {
    const elapsedMs = performance.now() - this.#windowStartMs;
    const currentWriters = this.#writeCounter.ratesOver(Math.max(0.5, elapsedMs / 1000));
    if (elapsedMs < writerWindowMs) return this.#previousWriters ?? currentWriters;
    this.#previousWriters = currentWriters;
    this.#writeCounter = new WriteRateCounter(this.#etcdPrefix);
    this.#windowStartMs = performance.now();
    return currentWriters;
  }

  [Symbol.dispose](): void {
    this.#stopController.abort();
    for (const session of this.#sessions.values()) session[Symbol.dispose]();
  }

  async #getOrOpenSession(node: ClusterNodeInfo): Promise<AgentSession> {
    const existingSession = this.#sessions.get(node.name);
    if (existingSession !== undefined) return existingSession;
    const session = await openSession(this.#connection, node, this.#signal);
    this.#sessions.set(node.name, session);
    return session;
  }

  async #followWrites(): Promise<void> {
    using session = await openMemberSession(this.#connection, undefined, this.#signal);
    const { bytes } = await session.stream(keyApi.watch.request({ query: { prefixes: [''] } }), this.#signal);
    const source = { what: "etcd's changes", node: session.node };
    for await (const write of parseJsonLines(bytes, keyApi.watch.lines, source)) this.#writeCounter.add(write);
  }

  async #followLog(node: ClusterNodeInfo): Promise<void> {
    using session = await openSession(this.#connection, node, this.#signal);
    const request = agentApi.logs.request({ query: { previous: false, follow: true, tailLines } });
    const { bytes } = await session.stream(request, this.#signal);
    let partialLine = '';
    for await (const block of readBlocks(bytes, { what: "etcd's log", node: node.name })) {
      const lines = (partialLine + Buffer.from(block).toString()).split('\n');
      partialLine = lines.pop()?.slice(-10_000) ?? '';
      const newRequests = lines.flatMap((line) => parseSlowRequest(line, node.name) ?? []);
      this.slowRequests = [...newRequests, ...this.slowRequests]
        .sort((a, b) => (a.at < b.at ? 1 : -1))
        .slice(0, maxSlowRequests);
    }
  }
}

/** The output of `top -o json`. Scripts depend on this format. */
interface TopDocument {
  readonly cluster: string;
  readonly members: readonly MemberRates[];
  readonly writers: readonly WriterStats[];
  readonly slowRequests: readonly SlowRequest[];
  /** Set if `writers` is empty because of the access file's role. */
  readonly whyNoWriters?: string;
}

const maxWriters = 10;
const maxSlowRequestsShown = 6;

const formatIfKnown = (value: number | null, format: (value: number) => string) =>
  value === null ? '' : format(value);
const formatPerSecond = (value: number) => (value < 10 ? value.toFixed(1) : String(Math.round(value)));
/** Highlights a latency above etcd's recommended limit. */
const latencyStyle = (value: number | null, maxMs: number) => (value !== null && value > maxMs ? 'yellow' : undefined);

const memberColumns: readonly Column<MemberRates>[] = [
  { header: 'node', cell: ({ node }) => node },
  {
    header: 'role',
    cell: ({ role, error }) => ({ text: role ?? error ?? '', style: error === null ? undefined : 'red' }),
  },
  {
    header: 'db size (in use)',
    cell: ({ dbSizeBytes: size, dbInUseBytes: inUse }) =>
      formatIfKnown(size, (bytes) => `${formatSize(bytes)} (${formatPercent(inUse ?? 0, bytes)})`),
  },
  { header: 'writes/s', cell: ({ writesPerSecond }) => formatIfKnown(writesPerSecond, formatPerSecond) },
  { header: 'reads/s', cell: ({ readsPerSecond }) => formatIfKnown(readsPerSecond, formatPerSecond), canDrop: true },
  {
    header: 'read',
    cell: ({ readMs }) => ({ text: formatIfKnown(readMs, formatMs), style: latencyStyle(readMs, 100) }),
  },
  {
    header: 'fsync',
    cell: ({ fsyncMs }) => ({ text: formatIfKnown(fsyncMs, formatMs), style: latencyStyle(fsyncMs, 10) }),
  },
  {
    header: 'commit',
    cell: ({ commitMs }) => ({ text: formatIfKnown(commitMs, formatMs), style: latencyStyle(commitMs, 25) }),
  },
  { header: 'sent', cell: ({ sentBytesPerSecond }) => formatIfKnown(sentBytesPerSecond, formatRate), canDrop: true },
  { header: 'watchers', cell: ({ watchers }) => formatIfKnown(watchers, String), canDrop: true },
  { header: 'slow', cell: ({ slowRequests }) => formatIfKnown(slowRequests, String), canDrop: true },
];

const writerColumns: readonly Column<WriterStats>[] = [
  { header: 'top writers', cell: ({ writer }) => writer ?? 'unknown' },
  { header: 'resource', cell: ({ resource }) => resource },
  { header: 'writes/s', cell: ({ writesPerSecond }) => formatPerSecond(writesPerSecond) },
  { header: 'size/s', cell: ({ bytesPerSecond }) => formatRate(bytesPerSecond) },
  { header: 'busiest object', cell: ({ busiest }) => busiest, canShrink: true },
];

const slowRequestColumns: readonly Column<SlowRequest>[] = [
  { header: 'slow requests', cell: ({ at }) => at.slice(11) },
  { header: 'node', cell: ({ node }) => node },
  { header: 'took', cell: ({ took }) => took },
  { header: 'request', cell: ({ request }) => request, canShrink: true },
];

export function formatTopScreen(
  { cluster, members: rows, ...document }: TopDocument,
  { widthColumns, paint = noColors }: TableOptions = {},
): string[] {
  const leader = rows.find(({ role }) => role === 'leader');
  const respondingCount = rows.filter(({ error }) => error === null).length;
  const headerParts = [
    cluster,
    `${respondingCount} of ${rows.length} members answer`,
    leader === undefined ? 'no leader' : `${leader.node} leads`,
    ...(leader?.writesPerSecond ? [`${formatPerSecond(leader.writesPerSecond)} writes/s`] : []),
    ...(leader?.revision ? [`revision ${leader.revision}`] : []),
  ];
  const options = { widthColumns, paint };
  const topWriters = document.writers.slice(0, maxWriters);
  const slowRequests = document.slowRequests.slice(0, maxSlowRequestsShown);
  return [
    headerParts.join('   '),
    '',
    ...renderTable(memberColumns, rows, options),
    ...(topWriters.length === 0 ? [] : ['', ...renderTable(writerColumns, topWriters, options)]),
    ...(document.whyNoWriters === undefined ? [] : ['', `Top writers are not shown: ${document.whyNoWriters}`]),
    ...(slowRequests.length === 0 ? [] : ['', ...renderTable(slowRequestColumns, slowRequests, options)]),
  ];
}

interface SlowRequest {
  readonly node: string;
  /** The timestamp from the log line. */
  readonly at: string;
  readonly took: string;
  /** For example `read-only range /registry/pods/`. For a write, the key that it changes. */
  readonly request: string;
}

const slowRequestPattern = /request.{0,4000}took too long/;

/**
 * Parses a slow-request warning from etcd's log, and returns undefined for any other line. etcd 3.5 and later log JSON
 * (with spaces under --log-format=console); older versions log plain text.
 */
export function parseSlowRequest(line: string, node: string): SlowRequest | undefined {
  if (!slowRequestPattern.test(line)) return undefined;
  const durationMatch = /"took": ?"([^"]+)"|took too long \(([^)]+)\)/.exec(line);
  const key = /key:\\*"(.*?)\\*"/.exec(line)?.[1];
  if (durationMatch === null || key === undefined) return undefined;
  const kind = /read-only range|read-only txn/.exec(line)?.[0] ?? 'write';
  const timestamp = /\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d/.exec(line)?.[0].replace(' ', 'T') ?? '';
  return {
    node,
    at: timestamp,
    took: (durationMatch[1] ?? durationMatch[2] ?? '').replace(/(\.\d)\d+/, '$1'),
    request: `${kind} ${key}`,
  };
}

type MemberLoadByNode = ReadonlyMap<string, MemberLoad | Failure>;

/**
 * One member in the output of `top -o json`. Scripts depend on it, so fields may be added but not changed or removed.
 * Unknown values are null.
 */
interface MemberRates {
  readonly node: string;
  readonly role: 'leader' | 'follower' | 'learner' | 'no leader' | null;
  /** Why the member doesn't answer. */
  readonly error: string | null;
  readonly dbSizeBytes: number | null;
  readonly dbInUseBytes: number | null;
  readonly revision: number | null;
  /** Latency of an empty linearizable read. */
  readonly readMs: number | null;
  readonly writesPerSecond: number | null;
  readonly readsPerSecond: number | null;
  readonly sentBytesPerSecond: number | null;
  /** The 99th percentile over the sample interval. */
  readonly fsyncMs: number | null;
  readonly commitMs: number | null;
  readonly slowRequests: number | null;
  readonly watchers: number | null;
}

export function memberRates(previousLoads: MemberLoadByNode, currentLoads: MemberLoadByNode): MemberRates[] {
  return [...currentLoads].map(([node, load]) => {
    const previousLoad = previousLoads.get(node);
    return ratesOf(node, previousLoad instanceof Failure ? undefined : previousLoad, load);
  });
}

function ratesOf(node: string, previousLoad: MemberLoad | undefined, load: MemberLoad | Failure): MemberRates {
  const unknownRates = {
    writesPerSecond: null,
    readsPerSecond: null,
    sentBytesPerSecond: null,
    fsyncMs: null,
    commitMs: null,
    slowRequests: null,
    watchers: null,
  };
  if (load instanceof Failure) {
    const unknownStatus = { dbSizeBytes: null, dbInUseBytes: null, revision: null, readMs: null };
    return { node, role: null, error: load.what, ...unknownStatus, ...unknownRates };
  }
  const { status, metrics, memberId } = load;
  const { dbSizeBytes, dbInUseBytes, revision, readMs = null } = status;
  const statusFields = {
    node,
    role: roleOf(status, memberId),
    error: null,
    dbSizeBytes,
    dbInUseBytes,
    revision,
    readMs,
  };
  const previousMetrics = previousLoad?.metrics;
  // Rates need two comparable samples. A counter that went down means that the member restarted between them.
  if (metrics === undefined || previousMetrics === undefined || metrics.puts < previousMetrics.puts) {
    return { ...statusFields, ...unknownRates };
  }
  const elapsedSeconds = Math.max(0.001, (Date.parse(load.at) - Date.parse(previousLoad?.at ?? load.at)) / 1000);
  const rate = (counter: 'puts' | 'deletes' | 'reads' | 'sentBytes') =>
    Math.max(0, metrics[counter] - previousMetrics[counter]) / elapsedSeconds;
  return {
    ...statusFields,
    writesPerSecond: rate('puts') + rate('deletes'),
    readsPerSecond: rate('reads'),
    sentBytesPerSecond: rate('sentBytes'),
    fsyncMs: (metrics.walFsync && percentileMs(metrics.walFsync, previousMetrics.walFsync, 0.99)) ?? null,
    commitMs:
      (metrics.backendCommit && percentileMs(metrics.backendCommit, previousMetrics.backendCommit, 0.99)) ?? null,
    slowRequests: metrics.slowRequests - previousMetrics.slowRequests,
    watchers: metrics.watchers,
  };
}

function roleOf({ learner, leader }: MemberLoad['status'], memberId: string): MemberRates['role'] {
  if (learner) return 'learner';
  if (leader === '0') return 'no leader';
  return leader === memberId ? 'leader' : 'follower';
}
