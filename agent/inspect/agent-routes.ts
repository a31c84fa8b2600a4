import { agentApi } from '../../core/api/routes/agent.ts';
import type { CommonQuery } from '../../core/api/routes/query.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import type { AgentReport, UnfinishedOperation } from '../../core/base/protocol/messages.ts';
import { protocolNumber } from '../../core/base/protocol/protocol-number.ts';
import { programBuild, programVersion } from '../../core/base/versions/version.ts';
import { inspectMembers } from '../../core/cluster/etcd/inspect-member.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import { logReply, keysReply } from '../../core/api/server/stream-replies.ts';
import {
  type LocalEtcdAccessor,
  selectEtcdFromQuery,
  listMembersFromAnyEndpoint,
  listAllKeys,
  servedMemberOf,
  withCachedEtcd,
} from '../setups/local-etcd.ts';
import { snapshotRoute } from '../../core/api/member/snapshot-route.ts';

/** The agent's own state, for its reports. */
export interface AgentState {
  readonly installedAt?: string | undefined;
  /** Each warning is a full sentence. */
  readonly warnings: () => readonly string[];
  /** Why the agent itself is keeping etcd stopped, if it is. */
  readonly keptStopped: () => Failure | undefined;
  readonly openOperation: () => Promise<UnfinishedOperation | undefined>;
}

const emptyAgentState: AgentState = {
  warnings: () => [],
  keptStopped: () => undefined,
  openOperation: () => Promise.resolve(undefined),
};

/** Routes for the agent's report, and for etcd's members, snapshot, keys and log. */
export function agentRoutes(etcd: LocalEtcdAccessor, node: string, agentState = emptyAgentState): Routes {
  const selectEtcd = (query: CommonQuery) => selectEtcdFromQuery(etcd, query);
  const selectCachedEtcd = (query: CommonQuery) => withCachedEtcd({ etcd: selectEtcd(query) }).etcd;
  let lastJobSnapshot: AgentReport['lastJobSnapshot'];
  return [
    route(agentApi.report, async ({ query }) => ({
      ...(await buildAgentReport(selectCachedEtcd(query), node, agentState)),
      lastJobSnapshot,
    })),

    route(agentApi.members, async ({ query }) => {
      const localEtcd = selectCachedEtcd(query);
      try {
        const memberList = query.allowRemote
          ? await listMembersFromAnyEndpoint(localEtcd, node)
          : await inspectMembers(await localEtcd.endpoint(), node);
        return { ...memberList, openOperation: await agentState.openOperation() };
      } catch (error) {
        throw error instanceof Failure ? await explainMissingEtcd(error, agentState) : error;
      }
    }),

    snapshotRoute(servedMemberOf(etcd, node), {
      onSent: ({ caller, query }) => {
        if (caller.by !== 'network' || caller.role !== 'backup' || query.etcd !== undefined) return;
        lastJobSnapshot = { at: new Date().toISOString(), by: caller.name };
      },
    }),

    route(agentApi.keys, async ({ query, signal }) =>
      keysReply(await listAllKeys(selectEtcd(query), node, signal), node),
    ),

    route(agentApi.logs, ({ query, signal }) => {
      const { previous, follow, tailLines } = query;
      return logReply(selectEtcd(query).logs({ previous, follow, tailLines }, signal), node);
    }),
  ];
}

/** An operation stops etcd by moving its manifest aside, so that the node seems to have none. */
async function explainMissingEtcd(failure: Failure, { openOperation }: AgentState): Promise<Failure> {
  const { reason, node } = failure;
  const operation = reason === 'etcd-not-found' ? await openOperation() : undefined;
  if (operation === undefined) return failure;
  const next = advise`$ kubectl etcd operation show ${operation.id}`;
  return new Failure({ reason, node, what: `etcd does not run while operation ${operation.id} is unfinished`, next });
}

/** Reports the etcd that was found, or why none was. A node without etcd is a valid result, not an error. */
async function buildAgentReport(etcd: LocalEtcdAccessor, node: string, agentState: AgentState): Promise<AgentReport> {
  const stopReason = agentState.keptStopped();
  const baseReport = {
    protocol: protocolNumber,
    version: programVersion,
    build: programBuild,
    node,
    installedAt: agentState.installedAt,
    keptStopped: stopReason && failureToRecord(stopReason, node),
    openOperation: await agentState.openOperation(),
  };
  try {
    const { etcd: setup, warnings } = await etcd.find();
    return {
      ...baseReport,
      etcd: setup,
      warnings: [...agentState.warnings(), ...warnings],
      process: await etcd.process(),
    };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return {
      ...baseReport,
      noEtcd: failureToRecord(stopReason ?? (await explainMissingEtcd(error, agentState)), node),
      warnings: [...agentState.warnings()],
    };
  }
}
