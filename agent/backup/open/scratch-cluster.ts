import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { Database } from '../../../core/bbolt/database.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import { openFile } from '../../../core/files/source.ts';
import type { ApiServerProgram } from '../../api-server/api-server-program.ts';
import type { EtcdProgram } from '../../etcd-tools/find-etcd.ts';
import { withStandaloneMember } from '../../etcd-tools/lone-member.ts';
import type { MemberClient } from '../../etcd/member-client.ts';
import { pathExists } from '../../host/fs/durable.ts';
import type { HostNode } from '../../host/fs/root.ts';
import { readAvailableMemoryBytes } from '../../inspect/needs/memory.ts';
import { createNetworkNamespace } from './private-network.ts';
import type { ScratchApiClient } from './scratch-api.ts';
import { withScratchApiServer } from './scratch-server.ts';

/** The memory that etcd and the API server need without any data. */
const emptyBytes = 384 * 1024 ** 2;
/** Memory that is always reserved for the real control plane. */
const reserveBytes = 256 * 1024 ** 2;
/** The name and URLs of the scratch member; the URLs are never dialled. */
export const scratchMember = { name: 'drill', peerUrls: ['http://127.0.0.1:2380'] } as const;

export interface ScratchCluster extends HostNode {
  readonly etcd: EtcdProgram;
  readonly apiServer: ApiServerProgram;
  /** A directory that only root can access. The caller deletes it. */
  readonly folder: string;
  /** Either restored data, which etcd will modify, or a nonexistent path for an empty etcd. */
  readonly dataDir: string;
  /** Called before the API server starts. */
  readonly fill?: (client: MemberClient) => Promise<void>;
  readonly signal: AbortSignal;
}

/**
 * Runs an etcd and a read-only API server at low priority, in a network of their own. Stops them if the node runs short of
 * memory. Both have exited when this returns.
 */
export async function withScratchCluster<Result>(
  cluster: ScratchCluster,
  use: (api: ScratchApiClient) => Promise<Result>,
): Promise<Result> {
  const { etcd, apiServer, folder, dataDir, root, node } = cluster;
  const database = join(dataDir, 'member/snap/db');
  if (await pathExists(database)) await hideLeaseAlarmAuthBuckets(database);
  using network = await createNetworkNamespace(cluster);
  const starved = new AbortController();
  using _watch = setInterval(() => {
    requireMemory(reserveBytes, cluster).catch((thrown: unknown) => starved.abort(thrown));
  }, 1_000);
  const signal = AbortSignal.any([cluster.signal, starved.signal]);
  return await withStandaloneMember(
    {
      ...scratchMember,
      data: 'built',
      program: { ...etcd, argvPrefix: [...network.enter, ...etcd.argvPrefix] },
      dataDir,
      walDir: undefined,
      clientUrls: ['http://127.0.0.1:2379'],
      folder,
      isPatient: true,
      next: advise`check the disk and memory of ${node}; check the snapshot: $ kubectl etcd snapshot verify SNAPSHOT`,
      signal,
    },
    async (client) => {
      await cluster.fill?.(client);
      return await withScratchApiServer({ program: apiServer, network, folder, root, node, signal }, use);
    },
  );
}

/** The API server caches all pods and Secrets, which take more space decoded than stored. @throws {Failure} `no-memory`. */
export async function assertMemoryForScratchCluster(databaseBytes: number, host: HostNode): Promise<void> {
  await requireMemory(reserveBytes + emptyBytes + 2 * databaseBytes, host);
}

async function requireMemory(neededBytes: number, { root, node }: HostNode): Promise<void> {
  const availableBytes = await readAvailableMemoryBytes(root);
  if (availableBytes === undefined || availableBytes >= neededBytes) return;
  throw refusalFailure({
    reason: 'no-memory',
    what: 'not enough memory for a temporary API server beside the real one',
    node,
    why: `${formatSize(neededBytes)} is needed, but only ${formatSize(availableBytes)} is available`,
    next: advise`use another node; or read objects without an API server: $ kubectl etcd snapshot get SNAPSHOT RESOURCE NAME`,
  });
}

/**
 * Hides three things in a scratch copy of the database, without touching its keys: leases (they would expire and delete
 * events), alarms, and the authentication setting (it would lock out the API server). Renames each of these buckets by
 * decrementing the last letter of its name, which keeps the names sorted. etcd then creates an empty bucket under the
 * old name.
 */
async function hideLeaseAlarmAuthBuckets(scratchDatabase: string): Promise<void> {
  const letters = new Map<number, number>();
  {
    await using source = await openFile(scratchDatabase);
    const { root } = await Database.open(source);
    for (const name of ['alarm', 'auth', 'lease']) {
      const found = await root.find(Buffer.from(name));
      if (found !== undefined)
        letters.set(found.page.place.offset + found.page.keyEnd(found.first) - 1, name.charCodeAt(name.length - 1));
    }
  }
  await using file = await open(scratchDatabase, 'r+');
  for (const [offset, letter] of letters) await file.write(Buffer.of(letter - 1), 0, 1, offset);
}
