import { createHash } from 'node:crypto';
import { memberDamagedFailure } from '../../core/database/member-damaged.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure } from '../../core/failure.ts';
import type { Compression } from '../../core/protocol/block-format.ts';
import { writeBlocks } from '../../core/protocol/block-writer.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import type {
  AgentReport,
  EtcdProcess,
  MembersReply,
  UnfinishedOperation,
  BlockStreamTrailer,
} from '../../core/protocol/messages.ts';
import {
  allowDamagedQueryParam,
  compressionQueryParam,
  etcdAddressQueryParam,
  keysSourceHeader,
  agentApiPath,
  protocolVersion,
  readLogsQuery,
  remoteMemberQueryParam,
  snapshotSourceHeader,
  type LogsQuery,
} from '../../core/protocol/paths.ts';
import { programBuild, programVersion } from '../../core/version.ts';
import { inspectMembers } from '../etcd/inspect-member.ts';
import { openLiveKeyStream, type LiveKeyStream } from '../etcd/live-keys.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import { openSnapshot, type SnapshotStream } from '../etcd/snapshot.ts';
import type { DatabaseDamageMarker } from '../host/damage-mark.ts';
import type { NodeEtcdInventory } from '../setups/detect.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import type { Reply, Routes } from './server.ts';

/**
 * etcd on this node, however it is run. Inspected again for every request, because manifests and certificates change
 * while the agent runs.
 */
export interface LocalEtcdAccessor {
  /** @throws {Failure} such as `etcd-not-found`, listing the places searched. */
  find(): Promise<DetectedEtcdConfig>;
  /** How to connect. @throws {Failure} naming the unusable certificate. */
  endpoint(): Promise<MemberEndpoint>;
  /** Finds a member of the external etcd that this node's API server uses. */
  readonly remote?: () => Promise<MemberEndpoint>;
  process(): Promise<EtcdProcess>;
  logs(query: LogsQuery, signal: AbortSignal): AsyncIterable<Buffer>;
  /** Whether its database failed the page check. Only kept for the cluster's own etcd. */
  readonly damage?: DatabaseDamageMarker | undefined;
  /** Lists all etcds and installers on this node. */
  readonly survey?: () => Promise<NodeEtcdInventory>;
  /** The same etcd, with its configuration read only once. */
  readonly cached?: () => LocalEtcdAccessor;
  /** Selects another etcd on this node by address, unit or manifest. Absent in local mode. */
  readonly named?: (wanted: string) => LocalEtcdAccessor;
}

/** The agent's own state, for its reports. */
export interface AgentState {
  readonly installedAt?: string | undefined;
  /** Each warning is a full sentence. */
  readonly warnings: () => readonly string[];
  /** Why the agent itself is keeping etcd stopped, if it is. */
  readonly keptStopped: () => Failure | undefined;

  readonly openOperation: () => Promise<UnfinishedOperation | undefined>;
}

const nothing: AgentState = {
  warnings: () => [],
  keptStopped: () => undefined,

  openOperation: () => Promise.resolve(undefined),
};

/** The etcd that a request refers to: the API server's, unless the query names another. */
export function selectEtcdFromQuery(etcd: LocalEtcdAccessor, query: URLSearchParams): LocalEtcdAccessor {
  const wanted = query.get(etcdAddressQueryParam);
  return wanted === null || etcd.named === undefined ? etcd : etcd.named(wanted);
}

/** The member to read from: this node's own, or a member of the external etcd that its API server uses. */
export async function localOrRemoteMemberEndpoint(
  etcd: LocalEtcdAccessor,
): Promise<MemberEndpoint & { readonly isRemote?: true }> {
  try {
    return await etcd.endpoint();
  } catch (thrown) {
    if (!(thrown instanceof Failure) || thrown.reason !== 'etcd-external' || etcd.remote === undefined) throw thrown;
    return { ...(await etcd.remote()), isRemote: true };
  }
}

/** The member list from `localOrRemoteMemberEndpoint`. */
export async function listMembersFromAnyEndpoint(etcd: LocalEtcdAccessor, node: string): Promise<MembersReply> {
  const member = await localOrRemoteMemberEndpoint(etcd);
  return { ...(await inspectMembers(member, node)), ...omitUndefined({ isRemote: member.isRemote }) };
}

/** The routes for the requests in core/protocol/paths.ts. */
export function agentRoutes(etcd: LocalEtcdAccessor, node: string, own = nothing): Routes {
  const meant = (query: URLSearchParams) => selectEtcdFromQuery(etcd, query);
  return {
    [agentApiPath.agent]: async ({ query }) => ({ json: await report(meant(query), node, own) }),

    [agentApiPath.members]: async ({ query }) => {
      const { etcd: local } = withCachedEtcd({ etcd: meant(query) });
      const listed = query.has(remoteMemberQueryParam)
        ? await listMembersFromAnyEndpoint(local, node)
        : await inspectMembers(await local.endpoint(), node);
      return { json: { ...listed, ...(await openOf(own)) } };
    },

    [agentApiPath.snapshot]: async ({ query, signal }) => {
      const allowDamaged = query.get(allowDamagedQueryParam) === 'true';
      const snapshot = await openSnapshot(await localOrRemoteMemberEndpoint(meant(query)), node, signal, {
        allowDamaged,
      });
      return snapshotReply(snapshot, query, node);
    },

    [agentApiPath.keys]: async ({ query, signal }) => keysReply(await listAllKeys(meant(query), node, signal), node),

    [agentApiPath.logs]: ({ query, signal }) =>
      Promise.resolve(logReply(meant(query).logs(readLogsQuery(query), signal), node)),
  };
}

export function logReply(lines: AsyncIterable<Buffer>, node: string): Reply {
  const log = new Measured(lines);
  const failure = (thrown: unknown) => failureToRecord(thrown, node);
  return { headers: {}, bytes: writeBlocks(log, { compression: 'none', end: () => log.end(), failure }) };
}

/** Compresses the snapshot as the client requests; see `compressionQueryParam`. */
export function snapshotReply({ source, bytes, end }: SnapshotStream, query: URLSearchParams, node: string): Reply {
  const compression = compressionOf(query.get(compressionQueryParam));
  return {
    headers: { [snapshotSourceHeader]: JSON.stringify(source) },
    bytes: writeBlocks(bytes, { compression, end, failure: (thrown) => failureToRecord(thrown, node) }),
  };
}

export async function listAllKeys(etcd: LocalEtcdAccessor, node: string, signal: AbortSignal): Promise<LiveKeyStream> {
  // Check for known damage first: etcd reads every page to list all keys, and crashes on a bad one.
  const damage = await etcd.damage?.current();
  if (damage !== undefined) throw memberDamagedFailure(node, damage.why);
  return await openLiveKeyStream(await localOrRemoteMemberEndpoint(etcd), { node, signal });
}

export function keysReply({ source, records }: LiveKeyStream, node: string): Reply {
  return { headers: { [keysSourceHeader]: JSON.stringify(source) }, bytes: encodeKeyStream(records, 'zstd', node) };
}

/** Encodes key records for `readKeyStream`. */
export function encodeKeyStream(
  records: AsyncIterable<Buffer>,
  compression: Compression,
  node: string,
): AsyncIterable<Buffer> {
  const measured = new Measured(records);
  return writeBlocks(measured, {
    compression,
    end: () => measured.end(),
    failure: (thrown) => failureToRecord(thrown, node),
  });
}

/** Unknown values mean no compression. */
function compressionOf(asked: string | null): Compression {
  return asked === 'zstd' || asked === 'when-slow' ? asked : 'none';
}

async function openOf({ openOperation }: AgentState): Promise<Pick<AgentReport, 'openOperation'>> {
  const open = await openOperation();
  return omitUndefined({ openOperation: open });
}

/** Reports the etcd that was found, or why none was. A node without etcd is a valid result, not an error. */
async function report(etcd: LocalEtcdAccessor, node: string, own: AgentState): Promise<AgentReport> {
  const stopped = own.keptStopped();
  const keptStopped = stopped === undefined ? {} : { keptStopped: failureToRecord(stopped, node) };
  const installed = omitUndefined({ installedAt: own.installedAt });
  const who = {
    protocol: protocolVersion,
    version: programVersion,
    build: programBuild,
    node,
    ...installed,
    ...keptStopped,
    ...(await openOf(own)),
  };
  try {
    const { etcd: found, warnings } = await etcd.find();
    return { ...who, etcd: found, warnings: [...own.warnings(), ...warnings], process: await etcd.process() };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    return { ...who, noEtcd: failureToRecord(stopped ?? thrown, node), warnings: [...own.warnings()] };
  }
}

/** Passes bytes through, and computes the length and hash for the end of the stream. */
class Measured implements AsyncIterable<Buffer> {
  readonly #bytes: AsyncIterable<Buffer>;
  readonly #hash = createHash('sha256');
  #lengthBytes = 0;

  constructor(bytes: AsyncIterable<Buffer>) {
    this.#bytes = bytes;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Buffer, void, undefined> {
    for await (const chunk of this.#bytes) {
      this.#lengthBytes += chunk.length;
      this.#hash.update(chunk);
      yield chunk;
    }
  }

  end(): BlockStreamTrailer {
    return { lengthBytes: this.#lengthBytes, sha256: this.#hash.copy().digest('hex') };
  }
}

/** For a request that changes nothing: reads etcd's configuration once, instead of for each of its parts. */
export function withCachedEtcd<Parts extends { readonly etcd: Pick<LocalEtcdAccessor, 'cached'> }>(
  parts: Parts,
): Parts {
  return { ...parts, etcd: parts.etcd.cached?.() ?? parts.etcd };
}
