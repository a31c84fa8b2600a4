import { storePath } from '../../core/backup/paths.ts';
import { deleteReply, digestReply, writeReply, type StoreReference } from '../../core/backup/store-messages.ts';
import { readBlocks } from '../../core/protocol/block-reader.ts';
import { writeBlocks } from '../../core/protocol/block-writer.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import { SizeAndSha256Hasher, observeChunks } from '../../core/seal/seal.ts';
import type { ReadRange, WriteOptions, WriteResult } from '../../core/store/store.ts';
import type { AgentSession, RequestBody } from '../connect/agent/agent-session.ts';
import {
  openSession,
  openBulkTransferSession,
  type ClusterNodeInfo,
  type ClusterConnection,
} from '../connect/agent/connection.ts';
import type { StoreFiles, StoreReader } from './reached-store.ts';

interface Parts {
  readonly url: string;
  readonly connection: ClusterConnection;
  readonly agent: ClusterNodeInfo;
  readonly choice: StoreReference;
}

/**
 * Accesses a store's files through an agent. There is no timeout, because the session detects a dead agent by itself.
 */
export class AgentProxiedStoreFiles implements StoreFiles {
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
