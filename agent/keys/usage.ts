import { setTimeout as sleep } from 'node:timers/promises';
import { advise, Failure } from '../../core/failure.ts';
import type { RandomAccessSource } from '../../core/files/source.ts';
import { readUsage } from '../../core/keyspace/usage.ts';
import type { UsageLine } from '../../core/protocol/live-usage.ts';
import { PinnedDatabaseReader } from '../etcd/held-database.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import { streamSnapshot } from '../etcd/snapshot-stream.ts';

const progressEveryMs = 500;
/** The largest snapshot to read into memory. That is the fallback if the member's file is very small or unreadable. */
const mostInMemoryBytes = 64 * 1024 * 1024;

/** Reports what takes up space in this member's database. Reads its file while etcd holds a transaction open. */
export async function* streamUsageReport(
  own: MemberEndpoint,
  { node, etcdPrefix, signal }: { node: string; etcdPrefix: string | undefined; signal: AbortSignal },
): AsyncGenerator<UsageLine, void, undefined> {
  await using held = await PinnedDatabaseReader.of(own, signal);
  const source = held?.source() ?? (await inMemory(own, node, signal));
  let read = { doneBytes: 0, totalBytes: source.sizeBytes };
  const onProgress = (doneBytes: number, totalBytes: number) => (read = { doneBytes, totalBytes });
  const reading = readUsage(source, { etcdPrefix, signal, onProgress });
  while ((await Promise.race([reading, sleep(progressEveryMs)])) === undefined) yield read;
  const { entries, objects, ...end } = await reading;
  for (const entry of entries) yield { entry };
  for (const object of objects) yield { object };
  yield { end };
}

async function inMemory(own: MemberEndpoint, node: string, signal: AbortSignal): Promise<RandomAccessSource> {
  const pieces: Buffer[] = [];
  let sizeBytes = 0;
  for await (const piece of streamSnapshot(own, signal)) {
    sizeBytes += piece.length;
    if (sizeBytes > mostInMemoryBytes)
      throw new Failure({
        reason: 'database-out-of-reach',
        what: "cannot read etcd's database file",
        node,
        next: advise`save a snapshot: $ kubectl etcd snapshot save now.db; then analyze that file: $ kubectl etcd snapshot usage now.db`,
      });
    // Copy the piece, since its buffer is reused.
    pieces.push(Buffer.from(piece));
  }
  const bytes = Buffer.concat(pieces);
  return {
    name: "the member's database",
    sizeBytes,
    read: (offset, lengthBytes, into) => {
      const found = bytes.subarray(offset, offset + lengthBytes);
      if (into === undefined) return Promise.resolve(found);
      found.copy(into);
      return Promise.resolve(into.subarray(0, lengthBytes));
    },
    assertUnchanged: () => Promise.resolve(),
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}
