import type * as v from 'valibot';
import type { WritableStore } from '../../core/backups/read-back.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { readReply } from '../../core/api/routes/read-reply.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { writeBlocks } from '../../core/base/protocol/block-writer.ts';
import { failureFromRecord, failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/base/protocol/json-lines.ts';
import { SizeAndSha256Hasher, observeChunks } from '../../core/backups/seal/seal.ts';
import type { ReadRange, WriteOptions, WriteResult } from '../../core/backups/store/store.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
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
  readonly viaNode: string;
  readonly files: AgentProxiedStoreFiles;
  readonly #connection: ClusterConnection;
  readonly #agent: ClusterNodeInfo;
  readonly #reference: StoreReference;
  #exists = true;

  constructor(options: AgentStoreOptions & { readonly locality: 'shared' | 'node' }) {
    const { connection, agent, reference, url, locality } = options;
    this.url = url;
    this.viaNode = agent.name;
    this.node = locality === 'node' ? agent.name : undefined;
    this.#connection = connection;
    this.#agent = agent;
    this.#reference = reference;
    this.files = new AgentProxiedStoreFiles({ url, connection, agent, reference });
  }

  async *list(signal: AbortSignal): AsyncGenerator<CatalogEntry, void, undefined> {
    using session = await openSession(this.#connection, this.#agent, signal);
    const request = storeApi.listSnapshots.request({ body: { store: this.#reference } });
    const { bytes } = await session.stream(request, signal);
    for await (const line of parseJsonLines(bytes, storeApi.listSnapshots.lines, {
      what: 'the list of a store',
      node: this.viaNode,
    })) {
      if (line.line === 'end') {
        this.#exists = line.isThere ?? true;
        return;
      }
      if (line.line === 'failed') throw failureFromRecord(line.failure, this.viaNode);
      if (line.line === 'snapshot') yield { ...line, kind: 'snapshot' };
      else if (line.increment !== undefined) {
        const {
          name,
          sizeBytes = 0,
          increment: manifest,
          modifiedAt = manifest.time,
          archiveTier,
          restNamedUntil,
        } = line;
        yield { kind: 'snapshot', name, sizeBytes, modifiedAt, manifest, archiveTier, restNamedUntil };
      } else yield { ...line, kind: line.line };
    }
    throw truncatedResponseFailure('the list of the store', this.viaNode);
  }

  exists(): Promise<boolean> {
    return Promise.resolve(this.#exists);
  }

  read(name: string, signal: AbortSignal): AsyncIterable<Buffer> {
    return this.files.read(name, undefined, signal);
  }

  openReader(signal: AbortSignal): Promise<StoreReader> {
    return this.files.openReader(signal);
  }

  async delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]> {
    using session = await openSession(this.#connection, this.#agent, signal);
    const deletedBatches: (readonly string[])[] = [];
    for (let start = 0; start < names.length; start += namesPerRequest) {
      const batch = names.slice(start, start + namesPerRequest);
      const request = storeApi.deleteSnapshots.request({ body: { store: this.#reference, names: batch } });
      deletedBatches.push((await session.ask(request, { timeoutMs: deleteTimeoutMs, signal })).deleted);
    }
    return deletedBatches.flat();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return Promise.resolve();
  }
}

/**
 * The number of names per delete request. An agent accepts at most 1000, and each deletion is slow in a distant store.
 */
const namesPerRequest = 100;
const deleteTimeoutMs = 120_000;

interface AgentStoreOptions {
  readonly url: string;
  readonly connection: ClusterConnection;
  readonly agent: ClusterNodeInfo;
  readonly reference: StoreReference;
}

/**
 * Accesses a store's files through an agent. There is no timeout, because the session detects a dead agent by itself.
 */
class AgentProxiedStoreFiles implements WritableStore {
  readonly url: string;
  readonly #options: AgentStoreOptions;

  constructor(options: AgentStoreOptions) {
    this.url = options.url;
    this.#options = options;
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    using session = await openAuthorizedSession(this.#options.connection, this.#options.agent, signal);
    yield* this.#readWithSession(session, name, range, signal);
  }

  async openReader(signal: AbortSignal): Promise<StoreReader> {
    const session = await openAuthorizedSession(this.#options.connection, this.#options.agent, signal);
    return {
      read: (name) => this.#readWithSession(session, name, undefined, signal),
      [Symbol.dispose]: () => session[Symbol.dispose](),
    };
  }

  async *#readWithSession(
    session: AgentSession,
    name: string,
    range: ReadRange | undefined,
    signal: AbortSignal,
  ): AsyncGenerator<Buffer> {
    const { agent, reference: store } = this.#options;
    const request = storeApi.read.request({ body: { store, name, ...range } });
    const { bytes } = await session.stream(request, signal);
    yield* readBlocks(bytes, { what: `${this.url}/${name}`, node: agent.name });
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    { expectedBytes }: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    const { reference: store } = this.#options;
    const hash = new SizeAndSha256Hasher();
    // Don't compress, because the data is usually already compressed or encrypted.
    const blocks = writeBlocks(
      observeChunks(bytes, (chunk) => hash.update(chunk)),
      {
        compression: 'none',
        end: () => {
          const { sizeBytes: lengthBytes, sha256 } = hash.finish();
          return { lengthBytes, sha256 };
        },
        failure: (error) => failureToRecord(error, 'this machine'),
      },
    );
    async function* body(): AsyncGenerator<Buffer> {
      yield Buffer.from(`${JSON.stringify({ store, name, expectedBytes })}\n`);
      yield* blocks;
    }
    return await this.#ask(storeApi.write.request({ bytes: body() }), signal);
  }

  async digest(name: string, signal: AbortSignal): Promise<{ readonly sha256: string }> {
    const { reference: store } = this.#options;
    return await this.#ask(storeApi.digest.request({ body: { store, name } }), signal);
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    const { reference: store } = this.#options;
    await this.#ask(storeApi.deleteSnapshots.request({ body: { store, names: [name], filesAlone: true } }), signal);
  }

  async #ask<Schema extends v.GenericSchema>(
    request: AgentRequest<Schema>,
    signal: AbortSignal,
  ): Promise<v.InferOutput<Schema>> {
    const { connection, agent } = this.#options;
    const open = request.bytes === undefined ? openSession : openAuthorizedSession;
    using session = await open(connection, agent, signal);
    const { bytes } = await session.stream(request, signal);
    return await readReply(request, bytes, { node: agent.name });
  }
}

/**
 * Opens a session, and waits until the API server has authorized it. The transfer can't start earlier, because a write
 * can't be undone, and data that is read goes straight to the caller.
 */
async function openAuthorizedSession(
  connection: ClusterConnection,
  agent: ClusterNodeInfo,
  signal: AbortSignal,
): Promise<AgentSession> {
  const { session, authorization } = await openBulkTransferSession(connection, agent, signal);
  try {
    await authorization;
    return session;
  } catch (error) {
    session[Symbol.dispose]();
    throw error;
  }
}
