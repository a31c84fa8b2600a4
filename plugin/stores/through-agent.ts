import { storePath } from '../../core/backup/paths.ts';
import type { WritableStore } from '../../core/backup/read-back.ts';
import {
  catalogLine,
  deleteReply,
  type StoreReference,
  digestReply,
  writeReply,
} from '../../core/backup/store-messages.ts';
import { readBlocks } from '../../core/protocol/block-reader.ts';
import { writeBlocks } from '../../core/protocol/block-writer.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { failureFromRecord, failureToRecord } from '../../core/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/protocol/json-lines.ts';
import { SizeAndSha256Hasher, observeChunks } from '../../core/seal/seal.ts';
import type { ReadRange, WriteOptions, WriteResult } from '../../core/store/store.ts';
import type { AgentSession, RequestBody } from '../connect/agent/agent-session.ts';
import {
  openSession,
  type ClusterNodeInfo,
  type ClusterConnection,
  openBulkTransferSession,
} from '../connect/agent/connection.ts';
import type { CatalogEntry, StoreConnection, StoreReader } from './store-connection.ts';

/** A store accessed through an agent: either this machine can't reach it, or it is a directory on that agent's node. */
export class AgentProxiedStore implements StoreConnection {
  readonly url: string;
  readonly node: string | undefined;
  readonly via: string;
  readonly files: AgentProxiedStoreFiles;
  readonly #connection: ClusterConnection;
  readonly #agent: ClusterNodeInfo;
  readonly #choice: StoreReference;
  #isThere = true;

  constructor(options: Parts & { readonly locality: 'shared' | 'node' }) {
    const { connection, agent, choice, url, locality } = options;
    this.url = url;
    this.via = agent.name;
    this.node = locality === 'node' ? agent.name : undefined;
    this.#connection = connection;
    this.#agent = agent;
    this.#choice = choice;
    this.files = new AgentProxiedStoreFiles({ url, connection, agent, choice });
  }

  async *list(signal: AbortSignal): AsyncGenerator<CatalogEntry, void, undefined> {
    using session = await openSession(this.#connection, this.#agent, signal);
    const send = { method: 'POST', json: { store: this.#choice } } as const;
    const { bytes } = await session.stream(storePath.list, signal, send);
    for await (const line of parseJsonLines(bytes, catalogLine, { what: 'the list of a store', node: this.via })) {
      if (line.line === 'end') {
        this.#isThere = line.isThere ?? true;
        return;
      }
      if (line.line === 'failed') throw failureFromRecord(line.failure, this.via);
      if (line.line === 'snapshot') yield { ...line, kind: 'snapshot' };
      else if (line.increment !== undefined) {
        const { name, sizeBytes = 0, increment: manifest, modifiedAt = manifest.time } = line;
        yield { kind: 'snapshot', name, sizeBytes, modifiedAt, manifest };
      } else yield { ...line, kind: line.line, lacksManifest: line.lacksManifest ?? line.why.includes('no manifest') };
    }
    throw truncatedResponseFailure('the list of the store', this.via);
  }

  isThere(): Promise<boolean> {
    return Promise.resolve(this.#isThere);
  }

  read(name: string, signal: AbortSignal): AsyncIterable<Buffer> {
    return this.files.read(name, undefined, signal);
  }

  openReader(signal: AbortSignal): Promise<StoreReader> {
    return this.files.openReader(signal);
  }

  async delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]> {
    using session = await openSession(this.#connection, this.#agent, signal);
    const deleted: (readonly string[])[] = [];
    for (let at = 0; at < names.length; at += namesInARequest) {
      const json = { store: this.#choice, names: names.slice(at, at + namesInARequest) };
      const options = { send: { method: 'POST', json }, timeoutMs: deleteWithinMs, signal } as const;
      deleted.push((await session.get(storePath.delete, deleteReply, options)).deleted);
    }
    return deleted.flat();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return Promise.resolve();
  }
}

/**
 * The number of names per delete request. An agent accepts at most 1000, and each deletion is slow in a distant store.
 */
const namesInARequest = 100;
const deleteWithinMs = 120_000;

interface Parts {
  readonly url: string;
  readonly connection: ClusterConnection;
  readonly agent: ClusterNodeInfo;
  readonly choice: StoreReference;
}

/**
 * Accesses a store's files through an agent. There is no timeout, because the session detects a dead agent by itself.
 */
class AgentProxiedStoreFiles implements WritableStore {
  readonly url: string;
  readonly #parts: Parts;

  constructor(parts: Parts) {
    this.url = parts.url;
    this.#parts = parts;
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    using session = await openAllowed(this.#parts.connection, this.#parts.agent, signal);
    yield* this.#readOn(session, name, range, signal);
  }

  async openReader(signal: AbortSignal): Promise<StoreReader> {
    const session = await openAllowed(this.#parts.connection, this.#parts.agent, signal);
    return {
      read: (name) => this.#readOn(session, name, undefined, signal),
      [Symbol.dispose]: () => session[Symbol.dispose](),
    };
  }

  async *#readOn(
    session: AgentSession,
    name: string,
    range: ReadRange | undefined,
    signal: AbortSignal,
  ): AsyncGenerator<Buffer> {
    const { agent, choice: store } = this.#parts;
    const send = { method: 'POST', json: { store, name, ...range } } as const;
    const { bytes } = await session.stream(storePath.read, signal, send);
    yield* readBlocks(bytes, { what: `${this.url}/${name}`, node: agent.name });
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    { expectedBytes }: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    const { choice: store } = this.#parts;
    const hash = new SizeAndSha256Hasher();
    // Don't compress, because the data is usually already compressed or encrypted.
    const blocks = writeBlocks(
      observeChunks(bytes, (piece) => hash.update(piece)),
      {
        compression: 'none',
        end: () => {
          const { sizeBytes: lengthBytes, sha256 } = hash.finish();
          return { lengthBytes, sha256 };
        },
        failure: (thrown) => failureToRecord(thrown, 'this machine'),
      },
    );
    async function* body(): AsyncGenerator<Buffer> {
      yield Buffer.from(`${JSON.stringify({ store, name, expectedBytes })}\n`);
      yield* blocks;
    }
    const reply = await this.#ask(storePath.write, { method: 'PUT', bytes: body() }, signal);
    return decodeJson(writeReply, reply, { what: "the agent's reply", node: this.#parts.agent.name });
  }

  async digest(name: string, signal: AbortSignal): Promise<{ readonly sha256: string }> {
    const { choice: store, agent } = this.#parts;
    const reply = await this.#ask(storePath.digest, { method: 'POST', json: { store, name } }, signal);
    return decodeJson(digestReply, reply, { what: "the agent's reply", node: agent.name });
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    const { choice: store, agent } = this.#parts;
    const json = { store, names: [name], filesAlone: true };
    const reply = await this.#ask(storePath.delete, { method: 'POST', json }, signal);
    decodeJson(deleteReply, reply, { what: "the agent's reply", node: agent.name });
  }

  async #ask(target: string, send: RequestBody, signal: AbortSignal): Promise<string> {
    const { connection, agent } = this.#parts;
    using session = await ('bytes' in send ? openAllowed : openSession)(connection, agent, signal);
    const { bytes } = await session.stream(target, signal, send);
    const pieces: Buffer[] = [];
    for await (const piece of bytes) pieces.push(Buffer.from(piece));
    return Buffer.concat(pieces).toString('utf8');
  }
}

/**
 * Opens a session and waits for the API server to authorize it before use, because writes are permanent and reads go
 * straight to the caller.
 */
async function openAllowed(
  connection: ClusterConnection,
  agent: ClusterNodeInfo,
  signal: AbortSignal,
): Promise<AgentSession> {
  const { session, letIn } = await openBulkTransferSession(connection, agent, signal);
  try {
    await letIn;
    return session;
  } catch (thrown) {
    session[Symbol.dispose]();
    throw thrown;
  }
}
