/** Measuring, watching and changing the keys of a running etcd. */
import { keyInspection, keyInspectionRequest } from '../../data/keyspace/key-facts.ts';
import {
  keyChangeReply,
  keyChangeRequest,
  keyWriteEvent,
  rangeDeletion,
  rangeDeletionReply,
} from '../../base/protocol/key-changes.ts';
import { usageLine } from '../../base/protocol/live-usage.ts';
import { changesLine, changesQuery } from '../../data/snapshot/history/changes.ts';
import { defineEndpoint } from './endpoint.ts';
import { listParam, textParam } from './query.ts';

export const keyApi = {
  /** `etcdPrefix` is the API server's key prefix, if it isn't the default. */
  usage: defineEndpoint({
    method: 'GET',
    path: '/v1/usage',
    role: 'backup',
    query: { etcdPrefix: textParam('prefix') },
    reply: 'stream',
    lines: usageLine,
  }),
  /** Streams the writes under these prefixes (latin1) until the caller disconnects. */
  watch: defineEndpoint({
    method: 'GET',
    path: '/v1/writes',
    role: 'backup',
    query: { prefixes: listParam('prefix') },
    reply: 'stream',
    lines: keyWriteEvent,
  }),
  history: defineEndpoint({
    method: 'POST',
    path: '/v1/changes',
    role: 'backup',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: changesQuery,
    reply: 'stream',
    lines: changesLine,
  }),
  /**
   * Returns a key's stored value and encryption details, without changing anything. Agents from the first release don't
   * have this endpoint.
   */
  inspect: defineEndpoint({
    method: 'POST',
    path: '/v1/key/facts',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: keyInspectionRequest,
    reply: keyInspection,
  }),
  /** Changes one key, unless the key was modified after it was read. */
  change: defineEndpoint({
    method: 'POST',
    path: '/v1/key',
    role: 'admin',
    isStateless: true,
    body: keyChangeRequest,
    reply: keyChangeReply,
  }),
  deleteRanges: defineEndpoint({
    method: 'POST',
    path: '/v1/key-ranges',
    role: 'admin',
    isStateless: true,
    body: rangeDeletion,
    reply: rangeDeletionReply,
  }),
};
