import { once } from 'node:events';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { lastFieldManagerOf } from '../../core/kubernetes/writer.ts';
import type { KeyWriteEvent } from '../../core/protocol/key-changes.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import { rangeForKeyOrPrefix } from '../etcd/next-range.ts';

/** Buffer limit for a slow reader. Further writes are counted and dropped. */
const mostWaiting = 10_000;

/** Streams writes to keys with these prefixes (latin1), until the signal aborts. @throws {Failure} `watch-ended`. */
export async function* watchWrites(
  own: MemberEndpoint,
  { node, prefixes, signal }: { node: string; prefixes: readonly string[]; signal: AbortSignal },
): AsyncGenerator<KeyWriteEvent | undefined, void, undefined> {
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = createEtcd3Client(own);
  const news = new EventTarget();
  let waiting: KeyWriteEvent[] = [];
  let missed = 0;
  const ended = new AbortController();
  const wake = () => news.dispatchEvent(new Event('news'));
  try {
    for (const prefix of prefixes) {
      const { from: start, end } = rangeForKeyOrPrefix(prefix, true);
      const watcher = await etcd.watch().inRange({ start, end }).create();
      watcher.on('data', ({ events }) => {
        for (const { type, kv } of events) {
          const isDeletion = type === 'Delete';
          const writer = isDeletion ? undefined : lastFieldManagerOf(kv.value);
          const write = {
            key: kv.key.toString('latin1'),
            revision: Number(kv.mod_revision),
            valueBytes: kv.value.length,
            isDeletion,
            ...(writer === undefined ? {} : { writer }),
          };
          if (waiting.length < mostWaiting) waiting.push(write);
          else missed += 1;
        }
        wake();
      });
      // Fail on a disconnect: the client would reconnect and silently skip writes.
      const fail = (error: Error) => {
        ended.abort(error);
        wake();
      };
      watcher.on('error', fail).on('disconnected', fail);
    }
    // Signal to the caller that the watch has started.
    yield undefined;
    while (!signal.aborted) {
      ended.signal.throwIfAborted();
      const [writes, lost] = [waiting, missed];
      [waiting, missed] = [[], 0];
      for (const [at, write] of writes.entries()) yield at === 0 && lost > 0 ? { ...write, missed: lost } : write;
      if (waiting.length === 0 && !ended.signal.aborted) await once(news, 'news', { signal });
    }
  } catch (thrown) {
    if (signal.aborted) return;
    throw new Failure({
      reason: 'watch-ended',
      what: 'etcd ended the watch',
      node,
      why: messageOf(thrown),
      next: advise`run the command again; if it fails again: $ kubectl etcd logs ${node}`,
      cause: thrown,
    });
  } finally {
    etcd.close();
  }
}
