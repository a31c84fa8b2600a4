import { storePath } from '../../core/backup/paths.ts';
import { catalogLine, deleteReply, type StoreReference } from '../../core/backup/store-messages.ts';
import { failureFromRecord } from '../../core/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/protocol/json-lines.ts';
import { openSession, type ClusterNodeInfo, type ClusterConnection } from '../connect/agent/connection.ts';
import { AgentProxiedStoreFiles } from './files-through-agent.ts';
import type { CatalogEntry, StoreConnection, StoreReader } from './reached-store.ts';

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

  constructor(options: {
    readonly connection: ClusterConnection;
    readonly agent: ClusterNodeInfo;
    readonly choice: StoreReference;
    readonly url: string;
    readonly locality: 'shared' | 'node';
  }) {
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
