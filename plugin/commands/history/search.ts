/** Searches the running etcd, the members' logs and the backups for changes, newest first. */
import { appendFileSync, closeSync, openSync, readSync } from 'node:fs';
import { advise, Failure } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/protocol/json-lines.ts';
import {
  changesLine,
  changesPath,
  type ChangesQuery,
  type HistoryItem,
  type KeyPattern,
  type RevisionTime,
  decodeHistoryItem,
} from '../../../core/snapshot/history/changes.ts';
import { openMemberSession } from '../../cluster/choose-member.ts';
import type { CommandFlags } from '../../command-line/flags.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { isForbidden } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, connectDirectlyIfAuthorized, openSession } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { searchFlags, HistoryFlags } from './flags.ts';
import { isHistorySufficient, gaplessHistoryStartRevision, type MissingHistory } from './need.ts';
import { RemoteBackupSearch } from './node-search.ts';
import { createBackupSearch } from './search-backups.ts';
import { KeyHistoryTimeline, type HistorySource, type KeyVersion } from './timeline.ts';

export type SearchFlags = CommandFlags<typeof searchFlags> & Pick<HistoryFlags, 'namespace'>;

export interface HistoryQuery {
  readonly patterns: readonly KeyPattern[];
  readonly sinceMs: number;
  readonly need: (timeline: KeyHistoryTimeline) => MissingHistory;
  /**
   * Set if the answer lists the changes since `sinceMs`. Older deletions are then ignored. The increments have to be read
   * in any case, so they come before the logs, which are slow to read and often have nothing to add.
   */
  readonly isListing?: boolean;
}

/** Keeps values in a private file until disposal, since a namespace's history may not fit in memory. */
export class HistorySearch implements AsyncDisposable {
  readonly timeline = new KeyHistoryTimeline();
  /** The sources that could not be read, and why. */
  readonly skipped: string[] = [];
  /** The agent of the member that was asked first. */
  readonly session: AgentSession;
  readonly #file: number;
  readonly #undo: AsyncDisposableStack;
  #sizeBytes = 0;

  /** @throws {Failure} if the running etcd cannot be read. Other sources are skipped with a warning. */
  static async run(question: HistoryQuery, input: CommandInput<SearchFlags>): Promise<HistorySearch> {
    const { flags, context } = input;
    const { signal, terminal } = context;
    using progress = new Progress(terminal, 'searching etcd');
    await using undo = new AsyncDisposableStack();
    const connection = connectDirectlyIfAuthorized(await input.open());
    const session = undo.use(await openMemberSession(connection, flags.from, signal));
    const folder = undo.use(await PrivateTempDirectory.create(0));
    const file = undo.adopt(openSync(folder.file('values'), 'wx+', 0o600), closeSync);
    const query = { patterns: [...question.patterns], etcdPrefix: flags.etcdPrefix };
    const search = new HistorySearch(session, file, undo.move());
    await using unlessDone = new AsyncDisposableStack();
    unlessDone.use(search);
    const { timeline } = search;
    const warned = new Map<string, number>();
    const skip = (what: string, thrown: unknown) => {
      signal.throwIfAborted();
      if (!(thrown instanceof Failure)) throw thrown;
      search.skipped.push(`${what}: ${[thrown.what, thrown.why].filter(Boolean).join(': ')}`);
      const next = isForbidden(thrown) || thrown.advice === undefined ? '' : advise`\n  ${thrown.advice}`;
      // Limit repeated warnings. Otherwise one wrong key would print a warning for every increment of the day.
      const count = (warned.get(thrown.reason) ?? 0) + 1;
      warned.set(thrown.reason, count);
      if (count <= 3) terminal.note(advise`warning: skipping ${search.skipped.at(-1) ?? ''}${next}`);
      if (count === 4) terminal.note('warning: skipping more for the same reason; history -o json lists all of them');
    };
    await search.#add('etcd', session.node, ask(session, { ...query, source: 'database' }, signal));
    const newest = timeline.sources[0]?.span.to ?? 0;
    timeline.ticks.push({ revision: newest + 0.5, timeMs: Date.now() });
    const isAnswered = () => question.need(timeline) === 'nothing' || timeline.sources[0]?.span.from === 0;
    await using stores = new AsyncDisposableStack();
    const add = search.#add.bind(search);
    const nodeSearch = new RemoteBackupSearch(input, session.node);
    const backups = once(() =>
      createBackupSearch(
        { ...input, ...question, query, timeline, newest, progress, add, skip, nodes: nodeSearch },
        stores,
      ),
    );
    if (flags.backups && question.isListing === true && !isAnswered()) await (await backups())('unbroken');
    const need = question.need(timeline);
    if (flags.log && !isAnswered() && need !== 'nothing' && !isHistorySufficient(need, timeline, question.sinceMs)) {
      const knownAfter = gaplessHistoryStartRevision(timeline, need);
      progress.wait('searching the write-ahead logs');
      // Members rotate their log files at different times, so any of them may have the oldest entries.
      const nodes = nodesWithAgent(connection).filter(({ name }) => (flags.from ?? name) === name);
      const read = async (node: (typeof nodes)[number]) => {
        using own = await openSession(connection, node, signal);
        await search.#add('log', node.name, ask(own, { ...query, source: 'log', knownAfter }, signal));
      };
      const results = await Promise.allSettled(nodes.map(read));
      for (const [at, result] of results.entries())
        if (result.status === 'rejected') skip(`the log on ${nodes[at]?.name ?? ''}`, result.reason);
    }
    if (flags.backups && !isAnswered()) await (await backups())();
    unlessDone.move();
    return search;
  }

  private constructor(session: AgentSession, file: number, undo: AsyncDisposableStack) {
    this.session = session;
    this.#file = file;
    this.#undo = undo;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#undo.disposeAsync();
  }

  /** Adds a source to the timeline, but only after it has been read completely. */
  async #add(kind: HistorySource['kind'], name: string, findings: AsyncIterable<HistoryItem>): Promise<void> {
    const changes: Omit<KeyVersion, 'sources'>[] = [];
    const ticks: RevisionTime[] = [];
    for await (const found of findings)
      if ('tick' in found) ticks.push(found.tick);
      else if ('change' in found) changes.push({ ...found.change, value: found.value && this.#keep(found.value) });
      else {
        const isEmptyLog = kind === 'log' && found.span.from === found.span.to;
        if (!isEmptyLog) this.timeline.add({ kind, name, span: found.span }, changes);
        for (const tick of ticks) this.timeline.ticks.push(tick);
        return;
      }
    throw truncatedResponseFailure('the history', name);
  }

  #keep(value: Buffer): () => Buffer {
    const [position, lengthBytes] = [this.#sizeBytes, value.length];
    appendFileSync(this.#file, value);
    this.#sizeBytes += lengthBytes;
    return this.#readerOf(position, lengthBytes);
  }

  /** A separate method, so that the closure doesn't keep the value in memory. */
  #readerOf(position: number, lengthBytes: number): () => Buffer {
    return () => {
      const bytes = Buffer.alloc(lengthBytes);
      readSync(this.#file, bytes, 0, lengthBytes, position);
      return bytes;
    };
  }
}

async function* ask(session: AgentSession, json: ChangesQuery, signal: AbortSignal): AsyncGenerator<HistoryItem> {
  const { bytes } = await session.stream(changesPath, signal, { method: 'POST', json });
  for await (const line of parseJsonLines(bytes, changesLine, { what: 'the history', node: session.node }))
    yield decodeHistoryItem(line);
}
