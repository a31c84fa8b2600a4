/**
 * Fills etcd to a given database size through its API. The data is incompressible random bytes, the history of a busy
 * Kubernetes cluster, or the objects of a large one. The same seed gives the same data.
 */
import { once } from 'node:events';
import { constants, type ClientHttp2Session } from 'node:http2';
import { buffer } from 'node:stream/consumers';
import { beginCall, openSession, waitForCallStatus } from '../../core/cluster/grpc/session.ts';
import type { GrpcTarget } from '../../core/cluster/grpc/session.ts';
import { readFields } from '../../core/base/encoding/protobuf.ts';
import { kubernetesHistory, largeCluster } from './kubernetes-history.ts';
import type { Write } from './kubernetes-writes.ts';
import { ProtobufWriter } from './protobuf-writer.ts';
import { SeededRandom } from './seeded-random.ts';

export type Filling = 'random' | 'realistic';

export interface FillOptions {
  /** The member to write to. */
  readonly etcd: GrpcTarget;
  readonly filling: Filling;
  /** Target size of the database file. The result is at most slightly larger. */
  readonly databaseBytes: number;
  readonly seed?: string;
  readonly signal?: AbortSignal;
}

/** Prefix of all keys. Must not be /registry, where controllers would act on the objects. */
export const keyPrefix = '/bench';
/** By default, etcd accepts 128 operations and 1.5 MiB per request. */
const maxOperations = 120;
const maxRequestBytes = 1024 * 1024;
const requestsInFlight = 8;
/** Check the database size after writing this many bytes. */
const lookEveryBytes = 8 * 1024 * 1024;
/** Length of the gRPC prefix before each message. */
const envelopeBytes = 5;
const randomValueBytes = 64 * 1024;

/** @returns the database size that the member reports. */
export async function fillEtcd(options: FillOptions): Promise<number> {
  return await growTo(options, writesOf(options));
}

type Growth = Omit<FillOptions, 'filling' | 'seed'>;

/**
 * Writes the objects of a large cluster until their keys and values are half of `databaseBytes`. Then rewrites the pods
 * until the file has that size, so the other half is history and unused space.
 * @returns a function that grows a compacted database to the same size again, without changing the live data.
 */
export async function fillHalfLive(options: Growth): Promise<() => Promise<number>> {
  const pods: Write[] = [];
  function* objects(): Generator<Write, undefined> {
    let liveBytes = 0;
    for (const write of largeCluster(Infinity, keyPrefix)) {
      if (liveBytes >= options.databaseBytes / 2 || options.signal?.aborted === true) return;
      liveBytes += write.key.length + write.value.length;
      if (write.key.startsWith(`${keyPrefix}/pods/`)) pods.push(write);
      yield write;
    }
  }
  function* updates(): Generator<Write, never> {
    for (;;) yield* pods;
  }
  await writeAll(options.etcd, objects());
  const grow = () => growTo(options, updates());
  await grow();
  return grow;
}

async function growTo(options: Growth, writes: Iterator<Write, never>): Promise<number> {
  using etcd = new RawEtcd(options.etcd);
  const transactions = new Transactions(writes);
  let sinceLook = lookEveryBytes;
  const running = new Set<Promise<void>>();
  for (;;) {
    options.signal?.throwIfAborted();
    if (sinceLook >= lookEveryBytes) {
      await Promise.all(running);
      await etcd.commit();
      const sizeBytes = await etcd.databaseBytes();
      if (sizeBytes >= options.databaseBytes) return sizeBytes;
      sinceLook = 0;
    }
    const request = transactions.next();
    sinceLook += request.length;
    const put = etcd.call('KV/Txn', request).then(() => void running.delete(put));
    running.add(put);
    if (running.size >= requestsInFlight) await Promise.race(running);
  }
}

/** Writes a finite sequence of keys. */
export async function writeAll(target: GrpcTarget, writes: Iterator<Write, undefined>): Promise<void> {
  using etcd = new RawEtcd(target);
  const transactions = new Transactions(writes);
  const send = async () => {
    for (let request = transactions.next(); request.length > 0; request = transactions.next()) {
      await etcd.call('KV/Txn', request);
    }
  };
  await Promise.all(Array.from({ length: requestsInFlight }, send));
}

/** Discards all history, and waits until the member has finished this and any earlier compaction. */
export async function compactEtcd(target: GrpcTarget): Promise<void> {
  using etcd = new RawEtcd(target);
  // etcd refuses to compact the same revision twice, so make a new one.
  const key = `${keyPrefix}/compaction`;
  await etcd.call('KV/Put', new ProtobufWriter().text(1, key).take());
  await etcd.deleteAndCompact(key);
}

function* writesOf({ filling, seed = 'kubectl-etcd' }: FillOptions): Generator<Write, never> {
  if (filling === 'realistic') yield* kubernetesHistory({ seed, prefix: keyPrefix });
  const random = new SeededRandom(seed);
  for (let number = 0; ; number += 1) {
    yield { key: `${keyPrefix}/random/ns${number % 100}/${number}`, value: random.bytes(randomValueBytes) };
  }
}

/** Batches writes into transactions. A transaction may contain a key only once, so duplicates wait for the next one. */
class Transactions {
  readonly #writes: Iterator<Write, undefined>;
  readonly #body = new ProtobufWriter();
  #waiting: Write[] = [];

  constructor(writes: Iterator<Write, undefined>) {
    this.#writes = writes;
  }

  /** Encodes the next batch of puts as a protobuf TxnRequest, which is empty after the last write. */
  next(): Buffer {
    const keys = new Set<string>();
    const earlier = this.#waiting;
    this.#waiting = [];
    let lengthBytes = 0;
    while (keys.size < maxOperations && this.#waiting.length < maxOperations) {
      const write = earlier.shift() ?? this.#writes.next().value;
      if (write === undefined) break;
      if (lengthBytes > 0 && lengthBytes + write.value.length > maxRequestBytes) {
        this.#waiting.push(write);
        break;
      }
      if (keys.has(write.key)) {
        this.#waiting.push(write);
        continue;
      }
      keys.add(write.key);
      lengthBytes += write.value.length;
      this.#body.message(2, (operation) => operation.message(2, (put) => put.text(1, write.key).bytes(2, write.value)));
    }
    this.#waiting.push(...earlier);
    return this.#body.take();
  }
}

/** Calls etcd's gRPC methods with raw request and response bytes. */
export class RawEtcd implements Disposable {
  readonly #session: ClientHttp2Session;

  constructor(target: GrpcTarget) {
    this.#session = openSession(target, 1024 * 1024);
  }

  async call(method: string, request: Buffer): Promise<Buffer> {
    const stream = beginCall(this.#session, `/etcdserverpb.${method}`, request);
    const outcome = waitForCallStatus(stream);
    const reply = await buffer(stream);
    const failed = await outcome;
    if (failed !== undefined) throw new Error(`${method}: ${failed.message}`);
    return reply.subarray(envelopeBytes);
  }

  /** Deletes a key, and then all history. */
  async deleteAndCompact(key: string): Promise<void> {
    // DeleteRangeRequest: key 1.
    const revision = revisionOf(await this.call('KV/DeleteRange', new ProtobufWriter().text(1, key).take()));
    // CompactionRequest: revision 1, physical 2.
    await this.call('KV/Compact', new ProtobufWriter().number(1, revision).number(2, 1).take());
  }

  /**
   * Makes etcd commit its writes, which it does before each snapshot. Until then, the size that it reports lacks the
   * writes of up to 100 ms, which are tens of megabytes on a fast machine.
   */
  async commit(): Promise<void> {
    const stream = beginCall(this.#session, '/etcdserverpb.Maintenance/Snapshot', Buffer.alloc(0));
    await Promise.race([once(stream, 'data'), waitForCallStatus(stream)]);
    stream.close(constants.NGHTTP2_CANCEL);
  }

  async databaseBytes(): Promise<number> {
    for (const field of readFields(await this.call('Maintenance/Status', Buffer.alloc(0)))) {
      if (field.number === 3) return Number(field.value);
    }
    throw new Error('etcd tells no size');
  }

  [Symbol.dispose](): void {
    this.#session.destroy();
  }
}

/** Reads the revision from a reply: field 3 (int64 revision) of field 1 (ResponseHeader). */
export function revisionOf(reply: Buffer): number {
  for (const header of readFields(reply)) {
    if (header.number === 1) {
      for (const field of readFields(header.bytes)) if (field.number === 3) return Number(field.value);
    }
  }
  throw new Error('etcd tells no revision');
}
