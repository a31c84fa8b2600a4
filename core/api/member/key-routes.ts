import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { agentApi } from '../routes/agent.ts';
import { keyApi } from '../routes/keys.ts';
import { advise, Failure, messageOf, refusalFailure, nothingTouched, asFailure } from '../../base/errors/failure.ts';
import { newestRevision } from '../../cluster/etcd/messages.ts';
import { inMemorySource, sourceOfHandle, type RandomAccessSource } from '../../base/files/source.ts';
import { createKeyValueDecrypter, AtRestEncryptionKeys } from '../../data/keyspace/decrypt.ts';
import { parseEncryptionConfiguration } from '../../data/keyspace/encryption-configuration.ts';
import type { KeyInspection, KeyInspectionRequest } from '../../data/keyspace/key-facts.ts';
import { readUsage } from '../../data/keyspace/usage.ts';
import { lastFieldManagerOf } from '../../data/kubernetes/object.ts';
import type { KeyChangeRequest, KeyWriteEvent } from '../../base/protocol/key-changes.ts';
import type { UsageLine } from '../../base/protocol/live-usage.ts';
import { PinnedDatabaseReader } from '../../cluster/etcd/pinned-database.ts';
import { openLiveKeyStream } from '../../cluster/etcd/live-keys.ts';
import type { MemberEndpoint } from '../../cluster/etcd/member-client.ts';
import { rangeForKeyOrPrefix } from '../../cluster/etcd/next-range.ts';
import { streamSnapshot } from '../../cluster/etcd/snapshot-stream.ts';
import { mayReadSecrets } from '../server/permissions.ts';
import { route, type Routes } from '../server/route.ts';
import { keysReply } from '../server/stream-replies.ts';
import { deleteRanges } from './delete-ranges.ts';
import type { ServedMember } from './served-member.ts';
import { describeSnapshotSource } from '../../cluster/etcd/describe-source.ts';

/**
 * Reads the API server's encryption configuration. Resolves to undefined if the API server encrypts nothing, and rejects
 * if that is unknown.
 */
type EncryptionFileReader = () => Promise<{ readonly file: string; readonly text: string } | undefined>;

/** Routes for listing, measuring, watching and changing keys in the running etcd. */
export function memberKeyRoutes(
  { node, own, ownOrRemote }: ServedMember,
  readEncryptionFile: EncryptionFileReader,
): Routes {
  // If the configuration is unreadable, values stay encrypted and are shown as such.
  const tryReadEncryptionFile = () => readEncryptionFile().catch(() => undefined);
  return [
    route(agentApi.range, async ({ query, signal, caller }) => {
      // A caller that may only take snapshots gets the values as stored, without decryption.
      const [endpoint, encryptionConfig] = await Promise.all([
        ownOrRemote(query),
        query.values && mayReadSecrets(caller) ? tryReadEncryptionFile() : undefined,
      ]);
      const selection =
        encryptionConfig === undefined
          ? query
          : { ...query, transform: createKeyValueDecrypter(encryptionConfig.text) };
      return keysReply(await openLiveKeyStream(endpoint, { node, selection, signal }), node);
    }),

    route(keyApi.usage, async ({ query, signal }) => {
      const { etcdPrefix } = query;
      const endpoint = await ownOrRemote(query);
      return startJsonLinesReply(streamUsageReport(endpoint, { node, etcdPrefix, signal }));
    }),

    route(keyApi.watch, async ({ query, signal }) => {
      const { prefixes } = query;
      const endpoint = await ownOrRemote(query);
      return startJsonLinesReply(
        watchWrites(endpoint, { node, prefixes: prefixes.length === 0 ? [''] : prefixes, signal }),
      );
    }),

    route(keyApi.inspect, async (request) => {
      const endpoint = await ownOrRemote(request.query);
      return await inspectKeyBeforeChange(endpoint, { node, readEncryptionFile }, await request.json());
    }),

    route(keyApi.change, async (request) => {
      const endpoint = await ownOrRemote(request.query);
      return { revision: await putOrDeleteKey(endpoint, node, await request.json()) };
    }),

    route(keyApi.deleteRanges, async ({ query, json }) => ({
      deleted: await deleteRanges(await own(query), node, await json()),
    })),
  ];
}

/** Waits for the first line, so that an immediate error becomes an error response instead of a broken stream. */
export async function startJsonLinesReply(values: AsyncGenerator<object | undefined, void, undefined>) {
  const first = await values.next();
  return { headers: { 'content-type': 'application/x-ndjson' }, bytes: encodeJsonLines(first, values) };
}

async function* encodeJsonLines(
  first: IteratorResult<object | undefined, void>,
  rest: AsyncIterable<object | undefined>,
) {
  if (first.value !== undefined) yield `${JSON.stringify(first.value)}\n`;
  for await (const value of rest) yield `${JSON.stringify(value)}\n`;
}

/**
 * Writes or deletes one key in a transaction, provided that it hasn't changed since it was read.
 * @returns the revision of the change.
 * @throws {Failure} `key-changed` or `lease-gone` (nothing was changed); `key-not-written`.
 */
async function putOrDeleteKey(endpoint: MemberEndpoint, node: string, change: KeyChangeRequest): Promise<number> {
  const { seenRevision, value, keepsLease = false, lease } = change;
  const key = Buffer.from(change.key, 'latin1');
  const leaseOptions =
    lease === undefined ? { ignore_lease: keepsLease } : { lease: BigInt.asIntN(64, BigInt(`0x${lease}`)).toString() };
  // Import the etcd3 client lazily, because it is large and rarely needed.
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = await createEtcd3Client(endpoint);
  try {
    const { succeeded, header } = await etcd.kv.txn({
      compare: [{ key, target: 'Mod', result: 'Equal', mod_revision: seenRevision }],
      success: [
        value === undefined
          ? { request_delete_range: { key } }
          : { request_put: { key, value: Buffer.from(value, 'base64'), ...leaseOptions } },
      ],
    });
    if (succeeded) return Number(header.revision);
  } catch (error) {
    if (lease !== undefined && /lease not found|lease.*expired/i.test(messageOf(error))) {
      throw refusalFailure({
        reason: 'lease-gone',
        what: `etcd has no lease ${lease}`,
        why: 'the lease has expired or was revoked, so no key can be attached to it',
        next: advise`${nothingTouched}; to write the key so that it never expires, leave out --lease`,
      });
    }
    throw new Failure({
      reason: 'key-not-written',
      what: 'etcd did not confirm the change',
      node,
      why: messageOf(error),
      next: advise`check whether it was applied before you try again: $ kubectl etcd get KEY`,
      cause: error,
    });
  } finally {
    etcd.close();
  }
  throw refusalFailure({
    reason: 'key-changed',
    what: 'another client has just changed this key',
    node,
    next: advise`${nothingTouched}; check its current value: $ kubectl etcd get KEY`,
  });
}

/** Gathers what `put` and `del` need to know before a change. The encryption keys stay on this node. @throws {Failure} `keys-refused`. */
async function inspectKeyBeforeChange(
  endpoint: MemberEndpoint,
  host: { readonly node: string; readonly readEncryptionFile: EncryptionFileReader },
  request: KeyInspectionRequest,
): Promise<KeyInspection> {
  const key = Buffer.from(request.key, 'latin1');
  return {
    ...omitUndefined({ stored: await readStoredValue(endpoint, key, host.node) }),
    ...(await inspectEncryption(key, request, host.readEncryptionFile)),
  };
}

async function readStoredValue(endpoint: MemberEndpoint, key: Buffer, node: string): Promise<KeyInspection['stored']> {
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = await createEtcd3Client(endpoint);
  try {
    // Use a serializable read, so that a dry run works without a quorum. A stale result is safe, because the actual
    // change checks the revision.
    const [keyValue] = (await etcd.kv.range({ key, revision: newestRevision, serializable: true })).kvs;
    return keyValue && { value: keyValue.value.toString('base64'), modRevision: Number(keyValue.mod_revision) };
  } catch (error) {
    throw asFailure(error, { reason: 'keys-refused', what: 'cannot read the key', node });
  } finally {
    etcd.close();
  }
}

async function inspectEncryption(
  key: Buffer,
  { value, encryptAs }: KeyInspectionRequest,
  readEncryptionFile: EncryptionFileReader,
): Promise<KeyInspection> {
  try {
    const configFile = await readEncryptionFile();
    if (configFile === undefined) return { encryption: null };
    const encryption = { file: configFile.file, resources: parseEncryptionConfiguration(configFile.text) };
    const encryptionKeys = new AtRestEncryptionKeys(configFile.text);
    const bytes = Buffer.from(value ?? '', 'base64');
    const encrypted = encryptAs === undefined ? undefined : encryptionKeys.encrypt(key, bytes, encryptAs, encryption);
    const decrypted = encryptionKeys.decrypt(key, bytes);
    return {
      encryption,
      ...omitUndefined({ encrypted: encrypted?.toString('base64'), decrypted: decrypted?.toString('base64') }),
    };
  } catch {
    // This node has no API server, or its configuration is unreadable. The plugin then infers the encryption from the
    // stored values.
    return {};
  }
}

const progressIntervalMs = 500;
/** The largest database that we read into memory, if its file is out of reach. */
const maxInMemoryBytes = 64 * 1024 * 1024;

/** Reports what takes up space in this member's database. Reads its file while etcd holds a transaction open. */
async function* streamUsageReport(
  endpoint: MemberEndpoint,
  { node, etcdPrefix, signal }: { node: string; etcdPrefix: string | undefined; signal: AbortSignal },
): AsyncGenerator<UsageLine, void, undefined> {
  await using reader = await PinnedDatabaseReader.forMember(endpoint, signal);
  await using source = reader?.source() ?? (await copyDatabase(endpoint, node, signal));
  let progress = { doneBytes: 0, totalBytes: source.sizeBytes };
  const onProgress = (doneBytes: number, totalBytes: number) => (progress = { doneBytes, totalBytes });
  const usageTask = readUsage(source, { etcdPrefix, signal, onProgress });
  while ((await Promise.race([usageTask, sleep(progressIntervalMs)])) === undefined) yield progress;
  const { entries, objects, ...summary } = await usageTask;
  for (const entry of entries) yield { entry };
  for (const object of objects) yield { object };
  yield { end: summary };
}

/** Reads a snapshot into memory, or into a temporary file if it is large. @throws {Failure} `database-out-of-reach`. */
async function copyDatabase(endpoint: MemberEndpoint, node: string, signal: AbortSignal): Promise<RandomAccessSource> {
  const name = "the member's database";
  const { dbSizeBytes } = await describeSnapshotSource(endpoint, node);
  if (dbSizeBytes <= maxInMemoryBytes) {
    // Copy each chunk, since its buffer is reused.
    const chunks = await Array.fromAsync(streamSnapshot(endpoint, signal), (chunk) => Buffer.from(chunk));
    return inMemorySource(name, Buffer.concat(chunks));
  }
  await using cleanup = new AsyncDisposableStack();
  const file = cleanup.use(await endpoint.openScratch?.(dbSizeBytes));
  if (file === undefined) {
    throw new Failure({
      reason: 'database-out-of-reach',
      what: "cannot read etcd's database file, and there is no room for a temporary copy",
      node,
      next: advise`save a snapshot: $ kubectl etcd snapshot save now.db; then analyze that file: $ kubectl etcd snapshot usage now.db`,
    });
  }
  for await (const chunk of streamSnapshot(endpoint, signal)) await file.appendFile(chunk);
  const source = await sourceOfHandle(name, file);
  cleanup.move();
  return source;
}

/** Buffer limit for a slow reader. Further writes are counted and dropped. */
const maxBufferedWrites = 10_000;

/** Streams writes to keys with these prefixes (latin1), until the signal aborts. @throws {Failure} `watch-ended`. */
async function* watchWrites(
  endpoint: MemberEndpoint,
  { node, prefixes, signal }: { node: string; prefixes: readonly string[]; signal: AbortSignal },
): AsyncGenerator<KeyWriteEvent | undefined, void, undefined> {
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = await createEtcd3Client(endpoint);
  const notifier = new EventTarget();
  let bufferedWrites: KeyWriteEvent[] = [];
  let missedCount = 0;
  const failureController = new AbortController();
  const wake = () => notifier.dispatchEvent(new Event('news'));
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
          if (bufferedWrites.length < maxBufferedWrites) bufferedWrites.push(write);
          else missedCount += 1;
        }
        wake();
      });
      // Treat a disconnect as an error. Otherwise the client would reconnect and silently skip writes.
      const fail = (error: Error) => {
        failureController.abort(error);
        wake();
      };
      watcher.on('error', fail).on('disconnected', fail);
    }
    // Signal to the caller that the watch has started.
    yield undefined;
    while (!signal.aborted) {
      failureController.signal.throwIfAborted();
      const [writes, lostCount] = [bufferedWrites, missedCount];
      [bufferedWrites, missedCount] = [[], 0];
      for (const [index, write] of writes.entries()) {
        yield index === 0 && lostCount > 0 ? { ...write, missed: lostCount } : write;
      }
      if (bufferedWrites.length === 0 && !failureController.signal.aborted) await once(notifier, 'news', { signal });
    }
  } catch (error) {
    if (signal.aborted) return;
    throw new Failure({
      reason: 'watch-ended',
      what: 'etcd ended the watch',
      node,
      why: messageOf(error),
      next: advise`run the command again; if it fails again: $ kubectl etcd logs ${node}`,
      cause: error,
    });
  } finally {
    etcd.close();
  }
}
