import { Failure } from '../../core/failure.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import type { AgentReport, UnfinishedOperation } from '../../core/protocol/messages.ts';
import {
  allowDamagedQueryParam,
  agentApiPath,
  protocolVersion,
  readLogsQuery,
  remoteMemberQueryParam,
} from '../../core/protocol/paths.ts';
import { programBuild, programVersion } from '../../core/version.ts';
import { inspectMembers } from '../etcd/inspect-member.ts';
import { openSnapshot } from '../etcd/snapshot.ts';
import type { Routes } from '../serve/server.ts';
import { logReply, snapshotReply, keysReply } from '../serve/stream-replies.ts';
import {
  type LocalEtcdAccessor,
  selectEtcdFromQuery,
  localOrRemoteMemberEndpoint,
  listMembersFromAnyEndpoint,
  listAllKeys,
  withCachedEtcd,
} from '../setups/local-etcd.ts';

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

/** The routes for the requests in core/protocol/paths.ts. */
export function agentRoutes(etcd: LocalEtcdAccessor, node: string, own = nothing): Routes {
  const meant = (query: URLSearchParams) => selectEtcdFromQuery(etcd, query);
  const cached = (query: URLSearchParams) => withCachedEtcd({ etcd: meant(query) }).etcd;
  return {
    [agentApiPath.agent]: async ({ query }) => ({ json: await report(cached(query), node, own) }),

    [agentApiPath.members]: async ({ query }) => {
      const local = cached(query);
      const listed = query.has(remoteMemberQueryParam)
        ? await listMembersFromAnyEndpoint(local, node)
        : await inspectMembers(await local.endpoint(), node);
      return { json: { ...listed, openOperation: await own.openOperation() } };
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

/** Reports the etcd that was found, or why none was. A node without etcd is a valid result, not an error. */
async function report(etcd: LocalEtcdAccessor, node: string, own: AgentState): Promise<AgentReport> {
  const stopped = own.keptStopped();
  const who = {
    protocol: protocolVersion,
    version: programVersion,
    build: programBuild,
    node,
    installedAt: own.installedAt,
    keptStopped: stopped && failureToRecord(stopped, node),
    openOperation: await own.openOperation(),
  };
  try {
    const { etcd: found, warnings } = await etcd.find();
    return { ...who, etcd: found, warnings: [...own.warnings(), ...warnings], process: await etcd.process() };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    return { ...who, noEtcd: failureToRecord(stopped ?? thrown, node), warnings: [...own.warnings()] };
  }
}
