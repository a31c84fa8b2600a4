import { KeyValueReader } from '../../core/data/database/key-value-stream.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { flatten } from '../../core/base/async/flatten.ts';
import { decodeJson, type DecodeErrorContext } from '../../core/base/protocol/decode.ts';
import { KeyRecordReader, readRecords, type RecordReader } from '../../core/base/protocol/key-records.ts';
import { keyListingSource, type KeyListingSource } from '../../core/base/protocol/messages.ts';
import { keysSourceHeader, type KeysQuery } from '../../core/base/protocol/paths.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import type { AgentSession, StreamingResponse } from '../connect/agent/agent-session.ts';
import { openFirstRespondingSession } from '../connect/agent/first-answer.ts';
import { connectDirectlyIfAuthorized, type ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import type { Terminal } from '../report/terminal.ts';
import { creationTimeText, type KeyReader, type KeyWithValue, type ListedKey } from './reader.ts';

/** How many keys we fetch by name in one request, so that requests stay reasonably small. */
const keysPerRequest = 40;

/** An open session, and the first request that was sent on it. */
interface StartedRequest {
  readonly session: AgentSession;
  readonly target: string;
  readonly reply: StreamingResponse;
}

/** Reads keys from one member of the running etcd. */
export class LiveKeyReader implements KeyReader, Disposable {
  readonly title = 'etcd';
  readonly session: AgentSession;
  readonly #options: Parameters<typeof LiveKeyReader.open>[0];
  #startedRequest: StartedRequest | undefined;

  /**
   * Opens a session to an etcd member.
   * @param options.revision read the state right after this revision; default: the newest.
   * @param options.needsQuorum fail instead of reporting a doubt if the member may lack acknowledged writes.
   * @param options.first the first query, sent right away to save a round trip.
   * @throws {Failure} the same failures as `openMemberSession`.
   */
  static async open(
    options: CommandInput<{ readonly from?: string; readonly consistency?: string }> & {
      readonly revision: number | undefined;
      readonly first?: KeysQuery | undefined;
      readonly needsQuorum?: boolean;
    },
  ): Promise<LiveKeyReader> {
    const { context, flags, open, first: firstQuery, revision } = options;
    const { signal } = context;
    using _progress = new Progress(context.terminal, 'connecting to etcd');
    const connection = connectDirectlyIfAuthorized(await open());
    const startedRequest =
      firstQuery === undefined || flags.from !== undefined
        ? undefined
        : await startOnFirstAgent(connection, rangeRequest({ ...firstQuery, revision }), signal);
    if (startedRequest !== undefined) return new LiveKeyReader(startedRequest.session, options, startedRequest);
    const { openMemberSession } = await import('../cluster/choose-member.ts');
    return new LiveKeyReader(await openMemberSession(connection, flags.from, signal, true), options, undefined);
  }

  private constructor(
    session: AgentSession,
    options: Parameters<typeof LiveKeyReader.open>[0],
    startedRequest: StartedRequest | undefined,
  ) {
    this.session = session;
    this.#options = options;
    this.#startedRequest = startedRequest;
  }

  keys(prefixes: readonly string[]): AsyncIterable<ListedKey> {
    return flatten(this.keyBatches(prefixes));
  }

  /** Like `keys`, but faster. Read each batch to its end before requesting the next. */
  keyBatches(prefixes: readonly string[]): AsyncIterable<Iterable<ListedKey>> {
    return this.#read({ prefixes }, KeyRecordReader);
  }

  keysWithValues(prefixes: readonly string[]): AsyncIterable<KeyWithValue> {
    return flatten(this.#read({ prefixes, values: true }, KeyValueReader));
  }

  /** Like `keyBatches` with values, but the agent may leave out everything except an object's creation time. */
  timestampBatches(prefixes: readonly string[]) {
    return this.#read({ prefixes, values: true, timesOnly: true }, KeyValueReader);
  }

  async *keysWithTimes(prefixes: readonly string[]) {
    for await (const { key, createRevision, modRevision, version, lease, value } of flatten(
      this.timestampBatches(prefixes),
    )) {
      yield { key, createRevision, modRevision, version, lease, created: creationTimeText(value) };
    }
  }

  async *withValues(listedKeys: readonly ListedKey[]): AsyncGenerator<KeyWithValue, void, undefined> {
    for (let offset = 0; offset < listedKeys.length; offset += keysPerRequest) {
      const keys = listedKeys.slice(offset, offset + keysPerRequest).map(({ key }) => key);
      yield* flatten(this.#read({ keys, values: true }, KeyValueReader));
    }
  }

  async find(keys: readonly string[]): Promise<KeyWithValue | undefined> {
    let newestKey: KeyWithValue | undefined;
    for await (const key of flatten(this.#read({ keys, values: true }, KeyValueReader))) {
      if (newestKey === undefined || key.modRevision > newestKey.modRevision) newestKey = key;
    }
    return newestKey;
  }

  command(verb: 'ls' | 'get' | 'keys', args: readonly string[]): string {
    return quotedCommand`kubectl etcd ${verb === 'keys' ? ['ls', '/'] : [verb, ...args]}`;
  }

  [Symbol.dispose](): void {
    this.session[Symbol.dispose]();
  }

  async *#read<Key extends ListedKey>(
    query: KeysQuery,
    Reader: new (origin: DecodeErrorContext) => RecordReader<Key>,
  ): AsyncGenerator<Iterable<Key>, void, undefined> {
    const { revision, context, needsQuorum = false } = this.#options;
    const { terminal, signal } = context;
    const { node } = this.session;
    const errorContext = { what: 'the list of keys', node };
    using progress = new Progress(terminal, `reading keys from ${node}`);
    const request = rangeRequest({ ...query, revision });
    const earlyReply = this.#startedRequest?.target === request.target ? this.#startedRequest.reply : undefined;
    this.#startedRequest = undefined;
    const reply = earlyReply ?? (await this.session.stream(request, signal));
    const source = parseSourceHeader(reply, node);
    if (needsQuorum && source.unconfirmed !== undefined) {
      throw new Failure({
        reason: 'no-quorum',
        what: 'cannot confirm that the member has every acknowledged write',
        node,
        why: source.unconfirmed,
        next: advise`to read its data anyway, add --consistency s`,
      });
    }
    for await (const keys of readRecords(withProgress(reply.bytes, progress), new Reader(errorContext))) {
      // On a terminal, end the progress line before yielding, or it would get mixed into the results.
      if (terminal.isTerminal) progress.end();
      yield keys;
    }
    progress.end();
    // With `--consistency s`, the user has asked for this member's own data.
    if (this.#options.flags.consistency !== 's') warnIfReadMayBeStale(source, terminal);
  }
}

/**
 * Fast path: sends the request to the first agent that responds. Returns undefined if the caller must check all members
 * instead, for example because this member lists so few members that it may have split off from the cluster.
 */
async function startOnFirstAgent(
  connection: ClusterConnection,
  request: AgentRequest,
  signal: AbortSignal,
): Promise<StartedRequest | undefined> {
  try {
    const { session, answer: response } = await openFirstRespondingSession(connection, signal, (candidate) =>
      candidate.stream(request, signal),
    );
    const { unconfirmed: unconfirmedReason, members: memberCount = 0 } = parseSourceHeader(response, session.node);
    const majority = Math.floor(memberCount / 2) + 1;
    if (unconfirmedReason === undefined && memberCount > 0 && 2 * majority > connection.nodes.length) {
      return { session, target: request.target, reply: response };
    }
    session[Symbol.dispose]();
  } catch {
    // Ignore the error: the caller falls back to `openMemberSession`, which reports it.
    signal.throwIfAborted();
  }
  return undefined;
}

function rangeRequest({ values = false, ...selection }: KeysQuery): AgentRequest {
  return agentApi.range.request({ query: { values, ...selection } });
}

function parseSourceHeader({ headers }: StreamingResponse, node: string): KeyListingSource {
  return decodeJson(keyListingSource, String(headers[keysSourceHeader]), { what: 'the list of keys', node });
}

async function* withProgress(
  chunks: AsyncIterable<Buffer>,
  progress: Progress,
): AsyncGenerator<Buffer, void, undefined> {
  let doneBytes = 0;
  for await (const chunk of chunks) {
    doneBytes += chunk.length;
    progress.bytes(doneBytes);
    yield chunk;
  }
}

/** Reports a doubt if the member may be missing acknowledged writes. */
export function warnIfReadMayBeStale(
  { node, revision, unconfirmed: unconfirmedReason }: KeyListingSource,
  terminal: Terminal,
): void {
  if (unconfirmedReason === undefined) return;
  terminal.doubt(
    [
      `${node} could not confirm that it has every acknowledged write`,
      `  why   ${unconfirmedReason}`,
      `  this is the data that the member had applied, up to revision ${revision}`,
    ].join('\n'),
  );
}
