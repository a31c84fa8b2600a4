/** The agent itself, and what it reads from etcd. Nearly every command loads this file, so keep its imports light. */
import * as v from 'valibot';
import type { Compression } from '../../base/protocol/block-format.ts';
import { clusterIdentifiers } from '../../base/protocol/cluster-identifiers.ts';
import {
  agentRemovalReply,
  agentReport,
  dataRegressionReply,
  membersReply,
  peersReply,
} from '../../base/protocol/messages.ts';
import type { KeysQuery, LogsQuery } from '../../base/protocol/paths.ts';
import { defineEndpoint, emptyMessage } from './endpoint.ts';
import { booleanParam, countParam, flagParam, listParam, parsedParam, requiredParam, textParam } from './query.ts';

/** Unknown values mean no compression. */
const compressionParam = parsedParam<Compression>('compression', (text) =>
  text === 'zstd' || text === 'when-slow' ? text : 'none',
);

const snapshotQuery = {
  compression: compressionParam,
  /** Accepts a damaged database. The end of the stream then reports the damage. */
  allowDamaged: booleanParam('allow-damaged'),
};

/** Invalid values are ignored, so a mistake shows more of the log rather than less. */
const logsQuery = {
  previous: booleanParam('previous'),
  follow: booleanParam('follow'),
  tailLines: countParam('tail', { maxDigits: 9 }),
} satisfies Record<keyof LogsQuery, unknown>;

const keysQuery = {
  values: booleanParam('values'),
  prefixes: listParam('prefix'),
  keys: listParam('key'),
  revision: parsedParam<number, number | undefined>('revision', parseRevision),
  timesOnly: booleanParam('times-only'),
} satisfies Record<keyof KeysQuery, unknown>;

function parseRevision(text: string | null): number | undefined {
  const revision = Number(text);
  return Number.isSafeInteger(revision) && revision > 0 ? revision : undefined;
}

export const agentApi = {
  /** The agent's identity, and what it found on its node. */
  report: defineEndpoint({ method: 'GET', path: '/v1/agent', role: 'read-only', reply: agentReport }),
  /** Removes the agent from its node. Allowed only over the local socket. */
  remove: defineEndpoint({
    method: 'DELETE',
    path: '/v1/agent',
    role: 'admin',
    worksAcrossVersions: 'installing',
    query: { keepKeys: booleanParam('keepKeys') },
    body: v.optional(emptyMessage),
    reply: agentRemovalReply,
  }),
  /** Returns the member list. With `allowRemote`, a node that has no etcd reports on the external etcd instead. */
  members: defineEndpoint({
    method: 'GET',
    path: '/v1/members',
    role: 'read-only',
    query: { allowRemote: flagParam('remote', 'true') },
    reply: membersReply,
  }),
  /** Lists the other machines in this node's etcd cluster. Works even if etcd is down. */
  peers: defineEndpoint({ method: 'GET', path: '/v1/peers', role: 'admin', reply: peersReply }),
  clusterIdentifiers: defineEndpoint({
    method: 'GET',
    path: '/v1/cluster-marks',
    role: 'read-only',
    reply: clusterIdentifiers,
  }),
  /** Whether this node's member has lost data, or drops every write. */
  dataRegression: defineEndpoint({
    method: 'GET',
    path: '/v1/set-back',
    role: 'read-only',
    reply: dataRegressionReply,
  }),
  /** A snapshot in blocks, described by `snapshotSourceHeader`. */
  snapshot: defineEndpoint({
    method: 'GET',
    path: '/v1/snapshot',
    role: 'backup',
    query: snapshotQuery,
    reply: 'stream',
  }),
  /** A snapshot of a stopped member, taken from a temporary etcd that runs on a copy of its data. */
  snapshotOfStopped: defineEndpoint({
    method: 'GET',
    path: '/v1/snapshot-of-stopped',
    role: 'backup',
    query: snapshotQuery,
    reply: 'stream',
  }),
  /** The names and revisions of all keys, described by `keysSourceHeader`. */
  keys: defineEndpoint({ method: 'GET', path: '/v1/keys', role: 'backup', reply: 'stream' }),
  /** Selected keys, with or without their values. */
  range: defineEndpoint({ method: 'GET', path: '/v1/range', role: 'backup', query: keysQuery, reply: 'stream' }),
  /** etcd's log, in blocks. */
  logs: defineEndpoint({ method: 'GET', path: '/v1/logs', role: 'read-only', query: logsQuery, reply: 'stream' }),
  /** Streams a control-plane component's log. Unlike etcd's log, it needs an admin. */
  componentLogs: defineEndpoint({
    method: 'GET',
    path: '/v1/control-plane/logs',
    role: 'admin',
    query: { ...logsQuery, component: requiredParam(textParam('component')) },
    reply: 'stream',
  }),
};
