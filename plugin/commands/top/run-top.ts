import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../../core/defined.ts';
import { exitCode, type ExitCode, asFailure, type Failure } from '../../../core/failure.ts';
import { readBlocks } from '../../../core/protocol/block-reader.ts';
import { parseJsonLines } from '../../../core/protocol/json-lines.ts';
import { keyWriteEvent, watchWritesPath } from '../../../core/protocol/key-changes.ts';
import { maintenancePath, memberLoad, type MemberLoad } from '../../../core/protocol/maintenance.ts';
import { logsPath } from '../../../core/protocol/paths.ts';
import { openMemberSession } from '../../cluster/choose-member.ts';
import { isUnknownEtcdFailure } from '../../cluster/inspect-cluster.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { isForbidden } from '../../connect/agent/ask-agents.ts';
import { openSession, type ClusterNodeInfo, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { WriteRateCounter, type WriterStats } from '../../keys/busy-writers.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { TopFlags } from './flags.ts';
import { memberRates, type MemberLoadByNode } from './measure.ts';
import { parseSlowRequest, type SlowRequest } from './slow-requests.ts';
import { formatTopScreen, type TopDocument } from './view.ts';

const refreshMs = 2_000;
/** Length of the single sample taken when there is no terminal. */
const sampleMs = 5_000;

/** `top`: refreshes on a terminal until `q`. Without a terminal, or with -o, prints one sample. */
export async function runTop({ flags, context, open }: CommandInput<TopFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const left = new AbortController();
  const end = AbortSignal.any([signal, left.signal]);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  using following = new LoadPoller(connection, { etcdPrefix: flags.etcdPrefix, signal: end });
  progress.wait('measuring');
  let before = await following.loads();
  const takeSample = async (waitMs: number): Promise<TopDocument> => {
    await sleep(waitMs, undefined, { signal: end });
    const after = await following.loads();
    const members = memberRates(before, after);
    before = after;
    const { slowRequests, whyNoWriters } = following;
    return {
      cluster: connection.cluster.name,
      members,
      writers: following.writers(),
      slowRequests,
      ...omitUndefined({ whyNoWriters }),
    };
  };
  if (format !== 'table' || !terminal.canTakeScreen) {
    const document = await takeSample(sampleMs);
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
  using screen = terminal.takeScreen((key) => ['q', 'Q', '\u0003', '\u001b'].includes(key) && left.abort());
  screen.draw([`${connection.cluster.name}   measuring`]);
  try {
    for (let waitMs = refreshMs / 2; ; waitMs = refreshMs)
      screen.draw([...formatTopScreen(await takeSample(waitMs), terminal), '', terminal.paint('dim', 'q quits')]);
  } catch (thrown) {
    if (!left.signal.aborted) throw thrown;
    return exitCode.done;
  }
}

// Collects data from the agents while `top` runs.

const answerWithinMs = 8_000;
/** Writers are counted in windows of this length. The previous window is shown until the current one is complete. */
const writersOverMs = 10_000;
const mostSlowRequests = 20;
/** How many lines back to read in the log; older lines are no longer of interest. */
const tailLines = 200;

/** Keeps one session per node open, because an exec for every poll would cost more than the load being measured. */
class LoadPoller implements Disposable {
  readonly #connection: ClusterConnection;
  readonly #etcdPrefix: string;
  readonly #ended = new AbortController();
  readonly #signal: AbortSignal;
  readonly #sessions = new Map<string, AgentSession>();
  #writers: WriteRateCounter;
  #sinceMs = performance.now();
  #before: readonly WriterStats[] | undefined;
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
    this.#writers = new WriteRateCounter(etcdPrefix);
    this.#signal = AbortSignal.any([signal, this.#ended.signal]);
    // The rates are worth showing even without the writers or the log.
    void this.#followWrites().catch((thrown: unknown) => {
      if (isForbidden(thrown)) this.whyNoWriters = thrown.what;
    });
    for (const node of connection.nodes) void this.#followLog(node).catch(() => undefined);
  }

  async loads(): Promise<MemberLoadByNode> {
    const ask = { timeoutMs: answerWithinMs, signal: this.#signal };
    const answers = await Promise.all(
      this.#connection.nodes.map(async (node) => {
        try {
          const session = await this.#sessionWith(node);
          return [node.name, await session.get(maintenancePath.load, memberLoad, ask)] as const;
        } catch (thrown) {
          this.#signal.throwIfAborted();
          this.#sessions.get(node.name)?.[Symbol.dispose]();
          this.#sessions.delete(node.name);
          return [node.name, asFailure(thrown, { reason: 'agent-silent', what: 'the agent does not answer' })] as const;
        }
      }),
    );
    return new Map<string, MemberLoad | Failure>(answers.filter(([, answer]) => !isUnknownEtcdFailure(answer)));
  }

  writers(): readonly WriterStats[] {
    const passedMs = performance.now() - this.#sinceMs;
    const now = this.#writers.over(Math.max(0.5, passedMs / 1000));
    if (passedMs < writersOverMs) return this.#before ?? now;
    this.#before = now;
    this.#writers = new WriteRateCounter(this.#etcdPrefix);
    this.#sinceMs = performance.now();
    return now;
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    for (const session of this.#sessions.values()) session[Symbol.dispose]();
  }

  async #sessionWith(node: ClusterNodeInfo): Promise<AgentSession> {
    const known = this.#sessions.get(node.name);
    if (known !== undefined) return known;
    const session = await openSession(this.#connection, node, this.#signal);
    this.#sessions.set(node.name, session);
    return session;
  }

  async #followWrites(): Promise<void> {
    using session = await openMemberSession(this.#connection, undefined, this.#signal);
    const { bytes } = await session.stream(`${watchWritesPath}?prefix=`, this.#signal);
    const from = { what: "etcd's changes", node: session.node };
    for await (const write of parseJsonLines(bytes, keyWriteEvent, from)) this.#writers.add(write);
  }

  async #followLog(node: ClusterNodeInfo): Promise<void> {
    using session = await openSession(this.#connection, node, this.#signal);
    const { bytes } = await session.stream(logsPath({ previous: false, follow: true, tailLines }), this.#signal);
    let rest = '';
    for await (const block of readBlocks(bytes, { what: "etcd's log", node: node.name })) {
      const lines = (rest + Buffer.from(block).toString()).split('\n');
      rest = lines.pop()?.slice(-10_000) ?? '';
      const slow = lines.flatMap((line) => parseSlowRequest(line, node.name) ?? []);
      this.slowRequests = [...slow, ...this.slowRequests]
        .sort((one, other) => (one.at < other.at ? 1 : -1))
        .slice(0, mostSlowRequests);
    }
  }
}
