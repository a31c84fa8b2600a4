/** Drills and open snapshots, which run a scratch etcd and API server on a node. */
import type * as v from 'valibot';
import { drillEvent, drillRequest } from '../../backups/drill-messages.ts';
import { snapshotOpenEvent, snapshotOpenQuery, valueDecodeResult } from '../../backups/open-messages.ts';
import { decode } from '../../base/protocol/decode.ts';
import { defineEndpoint } from './endpoint.ts';
import { fetchedIdParam } from './fetch.ts';
import { encodePairs, flagParam, requiredParam, textParam } from './query.ts';

/** Base64 of the manifest's JSON. */
export const drillManifestHeader = 'x-drill-manifest';

/** If set, the drill also lists every resource through an API server. */
const withApiServer = flagParam('apiServer');

export const drillApi = {
  stored: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/drill',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: { withApiServer },
    body: drillRequest,
    reply: 'stream',
    lines: drillEvent,
  }),
  /**
   * Runs a drill on an uploaded snapshot. The body is the decrypted, decompressed snapshot in blocks, and its manifest
   * is in `drillManifestHeader`.
   */
  uploaded: defineEndpoint({
    method: 'PUT',
    path: '/v1/backup/drill',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: { withApiServer, fetchedId: fetchedIdParam },
    body: 'stream',
    reply: 'stream',
    lines: drillEvent,
  }),
};

const openOptions = requiredParam({
  write: (options: v.InferOutput<typeof snapshotOpenQuery>) => encodePairs(options),
  read: (search) => decode(snapshotOpenQuery, Object.fromEntries(search), { what: 'the request' }),
});

export const scratchClusterApi = {
  /** Serves a snapshot that is uploaded in blocks, for as long as the request lasts. */
  open: defineEndpoint({
    method: 'PUT',
    path: '/v1/open',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: { options: openOptions, fetchedId: fetchedIdParam },
    body: 'stream',
    reply: 'stream',
    lines: snapshotOpenEvent,
  }),
  /** Tunnels one TLS connection to the API server of an open snapshot, through the request and reply bodies. */
  connect: defineEndpoint({
    method: 'POST',
    path: '/v1/open/connect',
    role: 'admin',
    worksAcrossVersions: 'reading',
    query: { id: requiredParam(textParam('id')) },
    body: 'stream',
    reply: 'stream',
  }),
  /** Reads stored values through an API server. The body has a `valueToDecode` on each line. */
  decodeValues: defineEndpoint({
    method: 'POST',
    path: '/v1/open/values',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: 'stream',
    reply: 'stream',
    lines: valueDecodeResult,
  }),
};
