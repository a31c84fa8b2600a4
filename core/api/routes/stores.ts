/**
 * Endpoints for accessing stores through a node. Store names go in the request body, because URL paths end up in logs.
 */
import { broadcastReply } from '../../cluster/access/messages.ts';
import { backupEvent, removeByNameRequest } from '../../backups/messages.ts';
import {
  catalogLine,
  damageRecheckReply,
  deleteReply,
  deleteRequest,
  digestReply,
  pruneReply,
  pruneRequest,
  readRequest,
  storeDefinitionsReply,
  storedFileRequest,
  storeReply,
  storeRequest,
  storeSpec,
  storesReply,
  storeTestReply,
  writeReply,
} from '../../backups/store-messages.ts';
import { defineEndpoint } from './endpoint.ts';

export const storeApi = {
  /** The definitions without secrets. */
  list: defineEndpoint({ method: 'GET', path: '/v1/stores', role: 'read-only', reply: storesReply }),
  /**
   * Returns the store definitions with their secrets, to be saved in an access file. Sharing the secrets is acceptable,
   * because an admin is effectively root anyway.
   */
  definitions: defineEndpoint({
    method: 'GET',
    path: '/v1/stores/definitions',
    role: 'admin',
    reply: storeDefinitionsReply,
  }),
  /** Creates or updates a definition. */
  set: defineEndpoint({ method: 'PUT', path: '/v1/stores', role: 'admin', body: storeSpec, reply: storeReply }),
  remove: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/remove',
    role: 'admin',
    body: removeByNameRequest,
    reply: broadcastReply,
  }),
  /** Writes, lists, reads and deletes test files, as a backup does. */
  test: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/test',
    role: 'admin',
    worksAcrossVersions: 'saving',
    body: storeRequest,
    reply: storeTestReply,
  }),
  listSnapshots: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/list',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: storeRequest,
    reply: 'stream',
    lines: catalogLine,
  }),
  /** One file, or a part of it, in blocks. */
  read: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/read',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: readRequest,
    reply: 'stream',
  }),
  /** Stores a file like `Store.write`. The body is one JSON line (`writeRequest`), then the file in blocks. */
  write: defineEndpoint({
    method: 'PUT',
    path: '/v1/stores/write',
    role: 'admin',
    worksAcrossVersions: 'saving',
    body: 'stream',
    reply: writeReply,
  }),
  /** Hashes a stored file, so that the uploader needn't download it to verify it. */
  digest: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/digest',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: storedFileRequest,
    reply: digestReply,
  }),
  verify: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/verify',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: storedFileRequest,
    reply: 'stream',
    lines: backupEvent,
  }),
  /** Reads a backup again, and notes in the store if it is damaged. */
  recheck: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/recheck',
    role: 'admin',
    worksAcrossVersions: 'saving',
    body: storedFileRequest,
    reply: damageRecheckReply,
  }),
  deleteSnapshots: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/delete',
    role: 'admin',
    body: deleteRequest,
    reply: deleteReply,
  }),
  prune: defineEndpoint({
    method: 'POST',
    path: '/v1/stores/prune',
    role: 'admin',
    body: pruneRequest,
    reply: pruneReply,
  }),
};
