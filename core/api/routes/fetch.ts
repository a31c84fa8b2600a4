/**
 * Endpoints that make a node fetch a stored backup and work on it there, so that the backup doesn't have to travel to
 * the user's machine and back.
 */
import {
  ageHeadersReply,
  ageHeadersRequest,
  compactCopyFacts,
  compareBackupRequest,
  dataLossDocumentSchema,
  fetchEvent,
  fetchRequest,
  historySearchRequest,
  searchResultLine,
  stageBackupRequest,
} from '../../backups/fetch-messages.ts';
import { defineEndpoint, emptyMessage } from './endpoint.ts';
import { requiredParam, textParam } from './query.ts';

/**
 * The ID of a backup that the node has downloaded with `fetch`. A drill and `snapshot open` accept this ID instead of
 * an upload.
 */
export const fetchedIdParam = textParam('fetched');
const fetchedQuery = { fetchedId: requiredParam(fetchedIdParam) };

export const fetchApi = {
  /**
   * Returns the age encryption headers of stored files. A successful reply also proves that the node can read the
   * store.
   */
  ageHeaders: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch/headers',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: ageHeadersRequest,
    reply: ageHeadersReply,
  }),
  /** Downloads a backup to the node, which keeps the database for as long as the request stays open. */
  fetch: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: fetchRequest,
    reply: 'stream',
    lines: fetchEvent,
  }),
  /** Compares the backup with this node's member. */
  compare: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch/compare',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: fetchedQuery,
    body: compareBackupRequest,
    reply: dataLossDocumentSchema,
  }),
  /** The backup's keys, encoded like those of a running etcd. */
  keys: defineEndpoint({ method: 'GET', path: '/v1/fetch/keys', role: 'admin', query: fetchedQuery, reply: 'stream' }),
  /** Replaces the fetched database with a copy that has no history and no free pages. If that fails, the original stays. */
  compact: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch/compact',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: fetchedQuery,
    reply: compactCopyFacts,
  }),
  /** Gives the fetched database to an operation, so that the plugin doesn't have to upload it. */
  stage: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch/stage',
    role: 'admin',
    query: fetchedQuery,
    body: stageBackupRequest,
    reply: emptyMessage,
  }),
  search: defineEndpoint({
    method: 'POST',
    path: '/v1/fetch/search',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: historySearchRequest,
    reply: 'stream',
    lines: searchResultLine,
  }),
};
