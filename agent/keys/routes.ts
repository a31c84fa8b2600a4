import { once } from 'node:events';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { openDatabase } from '../../core/database/open-database.ts';
import { summarizeDatabase } from '../../core/database/summary.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise, Failure, messageOf, refusalFailure, nothingTouched, asFailure } from '../../core/failure.ts';
import { nonClosingSource, openFile, type RandomAccessSource } from '../../core/files/source.ts';
import { createKeyValueDecrypter, AtRestEncryptionKeys } from '../../core/keyspace/decrypt.ts';
import { parseEncryptionConfiguration } from '../../core/keyspace/encryption-configuration.ts';
import {
  keyInspectionPath,
  keyInspectionRequest,
  type KeyInspection,
  type KeyInspectionRequest,
} from '../../core/keyspace/key-facts.ts';
import { readUsage } from '../../core/keyspace/usage.ts';
import { lastFieldManagerOf } from '../../core/kubernetes/object.ts';
import {
  keyChangeRequest,
  keyChangePath,
  watchWritesPath,
  type KeyChangeRequest,
  type KeyWriteEvent,
} from '../../core/protocol/key-changes.ts';
import { etcdPrefixQueryParam, usagePath, type UsageLine } from '../../core/protocol/live-usage.ts';
import { agentApiPath, readKeysQuery } from '../../core/protocol/paths.ts';
import { readChangesFromWal, type AppliedState } from '../../core/salvage/log-changes.ts';
import { changesPath, changesQuery, type ChangesQuery, type HistoryItem } from '../../core/snapshot/history/changes.ts';
import { openDatabaseChanges } from '../../core/snapshot/history/database-changes.ts';
import { selectChanges } from '../../core/snapshot/history/select.ts';
import { sortedSegments } from '../../core/wal/segments.ts';
import { readEncryptionFile } from '../api-server/encryption-config.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import { describeSnapshotSource } from '../etcd/describe-source.ts';
import { PinnedDatabaseReader } from '../etcd/held-database.ts';
import { openLiveDatabase, type LiveDatabase } from '../etcd/live-database.ts';
import { openLiveKeyStream } from '../etcd/live-keys.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import { rangeForKeyOrPrefix } from '../etcd/next-range.ts';
import { streamSnapshot } from '../etcd/snapshot-stream.ts';
import type { HostNode } from '../host/fs/root.ts';
import { mayReadSecrets } from '../serve/permissions.ts';
import type { Routes } from '../serve/server.ts';
import { keysReply } from '../serve/stream-replies.ts';
import { selectEtcdFromQuery, localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../setups/local-etcd.ts';

/** Routes for listing, measuring, watching and changing keys in the running etcd. */
export function keyRoutes({ etcd, node, root }: HostNode & { readonly etcd: LocalEtcdAccessor }): Routes {
  // If the configuration is unreadable, values stay encrypted and are shown as such.
  const encryptionFile = () => readEncryptionFile({ root, node }).catch(() => undefined);
  return {
    [agentApiPath.range]: async ({ query, signal, caller }) => {
      const asked = readKeysQuery(query);
      // A caller that may only take snapshots gets the values as stored, without decryption.
      const [own, file] = await Promise.all([
        localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, query)),
        asked.values === true && mayReadSecrets(caller) ? encryptionFile() : undefined,
      ]);
      const wanted = file === undefined ? asked : { ...asked, change: createKeyValueDecrypter(file.text) };
      return keysReply(await openLiveKeyStream(own, { node, wanted, signal }), node);
    },

    [usagePath]: async ({ query, signal }) => {
      const etcdPrefix = query.get(etcdPrefixQueryParam) ?? undefined;
      const own = await localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, query));
      return jsonLines(streamUsageReport(own, { node, etcdPrefix, signal }));
    },

    [watchWritesPath]: async ({ query, signal }) => {
      const prefixes = query.getAll('prefix');
      const own = await localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, query));
      return jsonLines(watchWrites(own, { node, prefixes: prefixes.length === 0 ? [''] : prefixes, signal }));
    },

    [`POST ${changesPath}`]: async ({ query, json, signal, caller }) => {
      const asked = await json(changesQuery);
      const file = mayReadSecrets(caller) ? await encryptionFile() : undefined;
      const keys = file && new AtRestEncryptionKeys(file.text);
      return jsonLines(streamKeyChanges(asked, { etcd: selectEtcdFromQuery(etcd, query), root, node, keys, signal }));
    },

    [`POST ${keyInspectionPath}`]: async (asked) => {
      const own = await localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, asked.query));
      return { json: await inspectKeyBeforeChange(own, { root, node }, await asked.json(keyInspectionRequest)) };
    },

    [`POST ${keyChangePath}`]: async (asked) => {
      const own = await localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, asked.query));
      return { json: { revision: await putOrDeleteKey(own, node, await asked.json(keyChangeRequest)) } };
    },
  };
}

/** Waits for the first line, so that an immediate error becomes an error response instead of a broken stream. */
async function jsonLines(values: AsyncGenerator<object | undefined, void, undefined>) {
  const first = await values.next();
  return { headers: { 'content-type': 'application/x-ndjson' }, bytes: lines(first, values) };
}

async function* lines(first: IteratorResult<object | undefined, void>, rest: AsyncIterable<object | undefined>) {
  if (first.value !== undefined) yield `${JSON.stringify(first.value)}\n`;
  for await (const value of rest) yield `${JSON.stringify(value)}\n`;
}

/**
 * Writes or deletes one key in a transaction, provided that it hasn't changed since it was read.
 * @returns the revision of the change.
 * @throws {Failure} `key-changed` or `lease-gone` (nothing was changed); `key-not-written`.
 */
async function putOrDeleteKey(own: MemberEndpoint, node: string, change: KeyChangeRequest): Promise<number> {
  const { seenRevision, value, keepsLease = false, lease } = change;
  const key = Buffer.from(change.key, 'latin1');
  const leased =
    lease === undefined ? { ignore_lease: keepsLease } : { lease: BigInt.asIntN(64, BigInt(`0x${lease}`)).toString() };
  // Loaded here because it is large and rarely needed.
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = createEtcd3Client(own);
  try {
    const { succeeded, header } = await etcd.kv.txn({
      compare: [{ key, target: 'Mod', result: 'Equal', mod_revision: seenRevision }],
      success: [
        value === undefined
          ? { request_delete_range: { key } }
          : { request_put: { key, value: Buffer.from(value, 'base64'), ...leased } },
      ],
    });
    if (succeeded) return Number(header.revision);
  } catch (thrown) {
    if (lease !== undefined && /lease not found|lease.*expired/i.test(messageOf(thrown)))
      throw refusalFailure({
        reason: 'lease-gone',
        what: `etcd has no lease ${lease}`,
        why: 'the lease has expired or was revoked, so no key can be attached to it',
        next: advise`${nothingTouched}; to write the key so that it never expires, leave out --lease`,
      });
    throw new Failure({
      reason: 'key-not-written',
      what: 'etcd did not confirm the change',
      node,
      why: messageOf(thrown),
      next: advise`check whether it was applied before you try again: $ kubectl etcd get KEY`,
      cause: thrown,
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
  own: MemberEndpoint,
  host: HostNode,
  question: KeyInspectionRequest,
): Promise<KeyInspection> {
  const key = Buffer.from(question.key, 'latin1');
  return {
    ...omitUndefined({ stored: await readStored(own, key, host.node) }),
    ...(await encryptionFacts(key, question, host)),
  };
}

async function readStored(own: MemberEndpoint, key: Buffer, node: string): Promise<KeyInspection['stored']> {
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = createEtcd3Client(own);
  try {
    // A dry run needs no quorum, and the change itself checks the revision.
    const [found] = (await etcd.kv.range({ key, serializable: true })).kvs;
    return found && { value: found.value.toString('base64'), modRevision: Number(found.mod_revision) };
  } catch (thrown) {
    throw asFailure(thrown, { reason: 'keys-refused', what: 'cannot read the key', node });
  } finally {
    etcd.close();
  }
}

async function encryptionFacts(
  key: Buffer,
  { value, encryptAs }: KeyInspectionRequest,
  host: HostNode,
): Promise<KeyInspection> {
  try {
    const found = await readEncryptionFile(host);
    if (found === undefined) return { encryption: null };
    const encryption = { file: found.file, resources: parseEncryptionConfiguration(found.text) };
    const keys = new AtRestEncryptionKeys(found.text);
    const bytes = Buffer.from(value ?? '', 'base64');
    const encrypted = encryptAs === undefined ? undefined : keys.encrypt(key, bytes, encryptAs, encryption);
    const decrypted = keys.decrypt(key, bytes);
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

interface Asking extends HostNode {
  readonly etcd: LocalEtcdAccessor;
  /** Absent if values are returned as stored, without decryption. */
  readonly keys: AtRestEncryptionKeys | undefined;
  readonly signal: AbortSignal;
}

/** The lines of the reply to a `ChangesQuery`. @throws {Failure} `etcd-silent`, `database-out-of-reach`. */
async function* streamKeyChanges(query: ChangesQuery, asking: Asking): AsyncGenerator<object, void, undefined> {
  for await (const found of query.source === 'log' ? inLog(query, asking) : inDatabase(query, asking)) {
    asking.signal.throwIfAborted();
    if ('change' in found && found.value !== undefined) {
      const plain = asking.keys?.decrypt(Buffer.from(found.change.key, 'latin1'), found.value);
      yield { change: found.change, value: (plain ?? found.value).toString('base64') };
    } else yield found;
  }
}

async function* inDatabase(query: ChangesQuery, asking: Asking): AsyncGenerator<HistoryItem, void, undefined> {
  await using live = await hold(asking);
  const source = live.source();
  for await (const found of selectChanges(await openDatabaseChanges(await openDatabase(source)), query)) {
    // The final `span` line marks the reply as complete.
    if ('span' in found) await source.assertUnchanged();
    yield found;
  }
}

async function* inLog(query: ChangesQuery, asking: Asking): AsyncGenerator<HistoryItem, void, undefined> {
  const applied = await appliedBy(asking);
  const { wal } = await resolveMemberPaths((await asking.etcd.find()).etcd, asking.root);
  // Open all segments first, because etcd may delete the oldest at any time.
  await using opened = new AsyncDisposableStack();
  const segments = new Map<string, RandomAccessSource>();
  for (const { file } of sortedSegments(await readdir(wal)))
    segments.set(file, opened.use(await openFile(join(wal, file))));
  const open = async (file: string) =>
    nonClosingSource(segments.get(file) ?? opened.use(await openFile(join(wal, file))));
  const folder = { name: wal, files: [...segments.keys()], open };
  using changes = await readChangesFromWal(folder, { ...applied, knownAfter: query.knownAfter }, asking.signal);
  yield* selectChanges(changes, query);
}

/** Reads the database's last applied log index and its state at that index. */
async function appliedBy(asking: Asking): Promise<AppliedState> {
  await using live = await hold(asking);
  const source = live.source();
  const summary = await summarizeDatabase(await openDatabase(source));
  const { consistentIndex = 0, revision, compactedRevision = 0, alarms, authEnabled } = summary;
  await source.assertUnchanged();
  return { index: consistentIndex, revision: Math.max(revision, compactedRevision), alarms, authEnabled };
}

async function hold({ etcd, node, signal }: Asking): Promise<LiveDatabase> {
  const own = await etcd.endpoint();
  // This also makes the member apply all acknowledged writes.
  const { dbSizeBytes } = await describeSnapshotSource(own, node);
  const live = await openLiveDatabase(own, dbSizeBytes, signal);
  if (live !== undefined) return live;
  throw new Failure({
    reason: 'database-out-of-reach',
    what: "cannot read the history in the member's database file",
    node,
    why: 'the agent cannot find the file that etcd has open',
    next: 'name another member: --node NODE',
  });
}

const progressEveryMs = 500;
/** The largest snapshot to read into memory. That is the fallback if the member's file is very small or unreadable. */
const mostInMemoryBytes = 64 * 1024 * 1024;

/** Reports what takes up space in this member's database. Reads its file while etcd holds a transaction open. */
async function* streamUsageReport(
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

/** Buffer limit for a slow reader. Further writes are counted and dropped. */
const mostWaiting = 10_000;

/** Streams writes to keys with these prefixes (latin1), until the signal aborts. @throws {Failure} `watch-ended`. */
async function* watchWrites(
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
