import { once } from 'node:events';
import { rm, statfs } from 'node:fs/promises';
import { connect } from 'node:net';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { Readable, pipeline } from 'node:stream';
import { type SnapshotOpenEvent, type ValueDecodeResult, valueToDecode } from '../../../core/backups/open-messages.ts';
import { scratchClusterApi } from '../../../core/api/routes/scratch-cluster.ts';
import { Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { requireFreeSpace, getFreeDiskSpace, reservedBytes } from '../../../core/base/files/free-space.ts';
import { groupResourceOf } from '../../../core/data/kubernetes/api-group.ts';
import { defaultPrefix, parseObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { buildDataDirFromSnapshot } from '../../etcd-tools/build-data.ts';
import { findRestoreTool, type EtcdRestoreTool } from '../../etcd-tools/find-tool.ts';
import type { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { route, type Routes } from '../../../core/api/server/route.ts';
import { writeDatabase } from '../drill/write-database.ts';
import { eventStreamReply } from '../event-stream.ts';
import type { FetchedBackupCache } from '../fetch/fetched-backups.ts';
import { apiErrorMessageOf, type DiscoveredApiResource, type ScratchApiClient } from './scratch-api.ts';
import {
  withScratchCluster,
  assertMemoryForScratchCluster,
  type ScratchCluster,
  scratchMember,
} from './scratch-cluster.ts';
import type { ScratchWorkspace } from './scratch-workspace.ts';

/** Routes that run a scratch API server. It lives only as long as the request that started it. */
export function scratchClusterRoutes(
  workspace: ScratchWorkspace,
  fetchedBackups: FetchedBackupCache,
  node: string,
): Routes {
  const proxies = new Map<string, ScratchApiProxy>();
  const failedEvent = (error: unknown) => ({ event: 'failed', failure: failureToRecord(error, node) }) as const;
  return [
    route(scratchClusterApi.open, (request) => {
      const { sizeBytes, idleSeconds, etcdVersion } = request.query.options;
      const plaintext = fetchedBackups.databaseOf(request);
      const reply = eventStreamReply(request.signal, async (emit: (event: SnapshotOpenEvent) => void, signal) => {
        const session = workspace.use({ etcdVersion, signal }, async (cluster, toolOptions) => {
          await restoreUploadedSnapshot(
            { plain: plaintext, sizeBytes, tool: await findRestoreTool(toolOptions) },
            cluster,
            emit,
          );
          emit({ event: 'progress', part: 'start' });
          await withScratchCluster(cluster, async (api) => {
            const id = basename(cluster.folder);
            using proxy = new ScratchApiProxy(api, idleSeconds * 1000);
            proxies.set(id, proxy);
            emit({ event: 'ready', id, token: api.token, authority: api.authority });
            await proxy.untilIdle().finally(() => proxies.delete(id));
          });
        });
        emit(await session.then(() => ({ event: 'idle' }) as const, failedEvent));
      });
      return reply;
    }),

    route(scratchClusterApi.connect, ({ query, bytes, signal }) => {
      const proxy = proxies.get(query.id ?? '');
      if (proxy === undefined) throw new Failure({ reason: 'link-lost', what: 'the snapshot is no longer open', node });
      return { headers: {}, bytes: proxy.forward(bytes(), signal) };
    }),

    route(scratchClusterApi.decodeValues, (request) =>
      eventStreamReply(request.signal, async (emit: (event: ValueDecodeResult) => void, signal) => {
        await workspace
          .use({ signal }, (cluster) => readValuesThroughApiServer(request.bytes(), cluster, emit))
          .catch((error: unknown) => emit(failedEvent(error)));
      }),
    ),
  ];
}

/**
 * Writes values to an empty etcd and reads each back through the API server. Each value is stored under its original
 * etcd key, because some encryption providers bind a value to that key.
 */
async function readValuesThroughApiServer(
  lines: AsyncIterable<Buffer>,
  cluster: ScratchCluster,
  emit: (result: ValueDecodeResult) => void,
): Promise<void> {
  const prefix = `/${cluster.apiServer.flags.get('etcd-prefix') ?? defaultPrefix}`
    .replace(/^\/+/, '/')
    .replace(/\/$/, '');
  const keysToRead: string[] = [];
  await assertMemoryForScratchCluster(0, cluster);
  const writeValues = async (client: MemberClient) => {
    for await (const line of createInterface({ input: Readable.from(lines), signal: cluster.signal })) {
      const { key, base64, isDefinition } = decodeJson(valueToDecode, line, { what: 'the request' });
      await client.put(key, Buffer.from(base64, 'base64'), 30_000);
      if (isDefinition !== true) keysToRead.push(key);
    }
  };
  await withScratchCluster({ ...cluster, fill: writeValues }, async (api) => {
    const resources = await api.resources();
    for (const key of keysToRead) emit(await readKey(key, { api, resources, prefix }));
  });
}

async function readKey(
  key: string,
  {
    api,
    resources,
    prefix,
  }: { readonly api: ScratchApiClient; readonly resources: readonly DiscoveredApiResource[]; readonly prefix: string },
): Promise<ValueDecodeResult> {
  const parsedKey = parseObjectKey(key, prefix);
  if (parsedKey === undefined) {
    return { event: 'unread', why: `the node's API server keeps its objects under ${prefix}` };
  }
  const { group, resource: plural } = groupResourceOf(parsedKey.resource);
  const resource = resources.find(
    (resource) => resource.plural === plural && (group === undefined || resource.group === group),
  );
  if (resource === undefined) {
    return { event: 'unread', why: `the node's API server does not serve ${parsedKey.resource}` };
  }
  const namespacePath =
    parsedKey.namespace === undefined ? '' : `/namespaces/${encodeURIComponent(parsedKey.namespace)}`;
  const response = await api.get(`${resource.root}${namespacePath}/${plural}/${encodeURIComponent(parsedKey.name)}`);
  if (typeof response === 'string') return { event: 'read', json: response };
  return { event: 'unread', why: `the node's API server cannot read it: ${apiErrorMessageOf(response)}` };
}

/** Restores an uploaded snapshot into the scratch cluster's data directory. @throws {Failure} `no-memory`, `disk-full`. */
export async function restoreUploadedSnapshot(
  upload: { readonly plain: AsyncIterable<Buffer>; readonly sizeBytes: number; readonly tool: EtcdRestoreTool },
  cluster: Pick<ScratchCluster, 'folder' | 'dataDir' | 'node' | 'root' | 'signal'>,
  emit?: (event: SnapshotOpenEvent) => void,
): Promise<void> {
  const { plain, sizeBytes, tool } = upload;
  const { folder, dataDir, node, signal } = cluster;
  await assertMemoryForScratchCluster(sizeBytes, cluster);
  const requiredSpace = { bytes: 2 * sizeBytes, inodes: 30, leaveFreeBytes: reservedBytes(await statfs(folder)) };
  requireFreeSpace(await getFreeDiskSpace(folder), requiredSpace, (why) => {
    const what = `not enough space to open the snapshot in ${folder}`;
    return refusalFailure({ reason: 'disk-full', what, node, why, next: 'use another node: --node NODE' });
  });
  const file = join(folder, 'snapshot.db');
  await writeDatabase({ plain, expectedBytes: sizeBytes, host: cluster, file, signal, onProgress: () => undefined });
  emit?.({ event: 'progress', part: 'restore' });
  await buildDataDirFromSnapshot({
    ...scratchMember,
    tool,
    snapshot: file,
    targetDir: dataDir,
    token: 'kubectl-etcd-open',
    initialCluster: `${scratchMember.name}=${scratchMember.peerUrls[0]}`,
    // The plugin has already verified the snapshot, and a database copied from a member has no checksum.
    skipHashCheck: true,
    signal,
  });
  await rm(file);
}

/** Forwards the user's connections to a scratch API server, and detects when it is idle. */
class ScratchApiProxy implements Disposable {
  readonly #api: ScratchApiClient;
  readonly #idleController = new AbortController();
  readonly #timer: NodeJS.Timeout;
  #connectionCount = 0;

  constructor(api: ScratchApiClient, idleMs: number) {
    this.#api = api;
    this.#timer = setTimeout(
      () => this.#connectionCount === 0 && this.#idleController.abort(),
      Math.min(idleMs, 2 ** 31 - 1),
    );
  }

  /** Resolves when nobody has been connected for the idle time. Rejects if the server stops first. */
  async untilIdle(): Promise<void> {
    const endSignal = AbortSignal.any([this.#api.signal, this.#idleController.signal]);
    if (!endSignal.aborted) await once(endSignal, 'abort');
    this.#api.signal.throwIfAborted();
  }

  /**
   * Forwards one connection. TLS is end to end between the user's client and the API server, so the bytes are opaque
   * here.
   */
  async *forward(clientBytes: AsyncIterable<Buffer>, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    const socket = connect({ path: this.#api.socketPath, signal });
    this.#connectionCount += 1;
    try {
      pipeline(clientBytes, socket, () => undefined);
      yield* socket as AsyncIterable<Buffer>;
    } finally {
      this.#connectionCount -= 1;
      if (!this.#idleController.signal.aborted) this.#timer.refresh();
    }
  }

  [Symbol.dispose](): void {
    this.#idleController.abort();
    clearTimeout(this.#timer);
  }
}
