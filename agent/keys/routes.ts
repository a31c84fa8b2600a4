import { omitUndefined } from '../../core/defined.ts';
import { advise, Failure, messageOf, refusalFailure, nothingTouched, asFailure } from '../../core/failure.ts';
import { createKeyValueDecrypter, AtRestEncryptionKeys } from '../../core/keyspace/decrypt.ts';
import { parseEncryptionConfiguration } from '../../core/keyspace/encryption-configuration.ts';
import {
  keyInspectionPath,
  keyInspectionRequest,
  type KeyInspection,
  type KeyInspectionRequest,
} from '../../core/keyspace/key-facts.ts';
import {
  keyChangeRequest,
  keyChangePath,
  watchWritesPath,
  type KeyChangeRequest,
} from '../../core/protocol/key-changes.ts';
import { etcdPrefixQueryParam, usagePath } from '../../core/protocol/live-usage.ts';
import { agentApiPath, readKeysQuery } from '../../core/protocol/paths.ts';
import { changesPath, changesQuery } from '../../core/snapshot/history/changes.ts';
import { readEncryptionFile } from '../api-server/encryption-config.ts';
import { openLiveKeyStream } from '../etcd/live-keys.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import type { HostNode } from '../host/fs/root.ts';
import { mayReadSecrets } from '../serve/permissions.ts';
import type { Routes } from '../serve/server.ts';
import { keysReply } from '../serve/stream-replies.ts';
import { selectEtcdFromQuery, localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { streamKeyChanges } from './changes.ts';
import { streamUsageReport } from './usage.ts';
import { watchWrites } from './writes.ts';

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
