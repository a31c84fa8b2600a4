import { createKeyValueDecrypter, AtRestEncryptionKeys } from '../../core/keyspace/decrypt.ts';
import { keyInspectionPath, keyInspectionRequest } from '../../core/keyspace/key-facts.ts';
import { keyChangeRequest, keyChangePath, watchWritesPath } from '../../core/protocol/key-changes.ts';
import { etcdPrefixQueryParam, usagePath } from '../../core/protocol/live-usage.ts';
import { agentApiPath, readKeysQuery } from '../../core/protocol/paths.ts';
import { changesPath, changesQuery } from '../../core/snapshot/history/changes.ts';
import { readEncryptionFile } from '../api-server/encryption-config.ts';
import { openLiveKeyStream } from '../etcd/live-keys.ts';
import type { HostNode } from '../host/fs/root.ts';
import { mayReadSecrets } from '../serve/permissions.ts';
import type { Routes } from '../serve/server.ts';
import { keysReply } from '../serve/stream-replies.ts';
import { selectEtcdFromQuery, localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { putOrDeleteKey } from './change-key.ts';
import { streamKeyChanges } from './changes.ts';
import { inspectKeyBeforeChange } from './key-facts.ts';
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
