/** Those of an agent's routes that work without a node, so that commands need not know that there is no agent. */
import { tmpdir } from 'node:os';
import * as v from 'valibot';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { inspectionApi, type FactLine } from '../../../core/api/routes/inspection.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { askMember, inspectMembers, toMemberStatus } from '../../../core/cluster/etcd/inspect-member.ts';
import { openLiveKeyStream } from '../../../core/cluster/etcd/live-keys.ts';
import type { MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import { readMemberMetrics, sumMetric } from '../../../core/cluster/etcd/metrics.ts';
import { memberNotRespondingFailure } from '../../../core/cluster/etcd/silent-member.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { isFactName, singleFactRequest, timeoutMsOf } from '../../../core/api/facts.ts';
import { openScratchFile } from '../../../core/base/files/unlinked-file.ts';
import { memberKeyRoutes } from '../../../core/api/member/key-routes.ts';
import { memberMaintenanceRoutes } from '../../../core/api/member/maintenance-routes.ts';
import type { ServedMember } from '../../../core/api/member/served-member.ts';
import { snapshotRoute } from '../../../core/api/member/snapshot-route.ts';
import { authRequiredDetails, isAuthErrorText } from '../../../core/base/protocol/auth-required.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import type { LocalMemberInfo } from '../../../core/base/protocol/inspection.ts';
import { protocolNumber } from '../../../core/base/protocol/protocol-number.ts';
import { route, type Route, type Routes } from '../../../core/api/server/route.ts';
import { jsonLinesReply, keysReply } from '../../../core/api/server/stream-replies.ts';
import { programBuild, programVersion } from '../../../core/base/versions/version.ts';
import { InPluginSession } from './in-plugin-session.ts';
import { needsNodeFailure } from './selection.ts';

const metricsTimeoutMs = 2_000;

export function memberRoutes(member: MemberEndpoint, node: string): Routes {
  const served = (endpoint: MemberEndpoint): ServedMember => {
    const find = () => Promise.resolve(endpoint);
    return { node, own: find, ownOrRemote: find };
  };
  // A save needs no temporary copy, because the plugin checks the pages in the file that it writes anyway.
  const withScratch = { ...member, openScratch: (sizeBytes: number) => openScratchFile(tmpdir(), sizeBytes) };
  const routes: Routes = [
    snapshotRoute(served(member), { compression: 'never' }),
    ...memberKeyRoutes(served(withScratch), () => Promise.reject(needsNodeFailure('decryption'))),
    ...memberMaintenanceRoutes(served(member)),
    route(agentApi.members, async () => {
      const reply = await inspectMembers(member, node);
      // etcd 3.6 lists the members to every user, but shows their status only to root.
      const { error = '' } = reply.members.find(({ id }) => id === reply.memberId) ?? {};
      if (isAuthErrorText(error)) throw new Failure(authRequiredDetails(error, node));
      return reply;
    }),
    route(agentApi.keys, async ({ signal }) => keysReply(await openLiveKeyStream(member, { node, signal }), node)),
    route(agentApi.report, () => ({ protocol: protocolNumber, version: programVersion, build: programBuild, node })),
    route(inspectionApi.details, async ({ signal }) => {
      const receivedAt = new Date().toISOString();
      const info = await describeMember(member, node, signal);
      const answeredAt = new Date().toISOString();
      return { node, member: info, receivedAt, answeredAt, warnings: [], certificates: [], snapshots: [] };
    }),
    // Stores and schedules are defined on the nodes.
    route(storeApi.list, () => ({ node, stores: [] })),
    route(scheduleApi.list, () => ({ node, schedules: [] })),
    route(inspectionApi.facts, ({ query, signal }) => jsonLinesReply(readFacts(query.names, { routes, node, signal }))),
    refusal('/v1/store', 'a named store, or one on the nodes,'),
    refusal('/v1/backup', 'a store on the nodes'),
  ];
  return routes;
}

/** Answers each fact from its own route. A fact without one is about the node. */
async function* readFacts(
  names: readonly string[],
  { routes, node, signal }: { readonly routes: Routes; readonly node: string; readonly signal: AbortSignal },
): AsyncGenerator<FactLine, void, undefined> {
  using session = new InPluginSession(routes, node);
  const readFact = async (fact: string): Promise<FactLine> => {
    try {
      const request = isFactName(fact) ? singleFactRequest(fact, {}) : undefined;
      if (request === undefined || !isFactName(fact)) throw needsNodeFailure('this command');
      return {
        fact,
        value: await session.ask({ ...request, reply: v.unknown() }, { timeoutMs: timeoutMsOf(fact), signal }),
      };
    } catch (error) {
      return { fact, why: failureToRecord(error, node) };
    }
  };
  yield* await Promise.all(names.map(readFact));
}

/** Refuses every other request that starts with `path`. */
function refusal(path: string, subject: string): Route {
  return { endpoint: { method: 'any', path, role: 'admin' }, handle: () => Promise.reject(needsNodeFailure(subject)) };
}

async function describeMember(member: MemberEndpoint, node: string, signal: AbortSignal): Promise<LocalMemberInfo> {
  using deadline = new Deadline(metricsTimeoutMs, signal);
  const [status, read, list, metrics] = await Promise.all([
    askMember(member, 'status'),
    askMember(member, 'confirmRead'),
    // A learner doesn't list the members.
    askMember(member, 'members').catch(() => undefined),
    readMemberMetrics(member, member.url, deadline.signal).catch(() => ''),
  ]).catch((error: unknown) => {
    throw memberNotRespondingFailure(error, node);
  });
  const quotaBytes = sumMetric(metrics, 'etcd_server_quota_backend_bytes');
  return {
    etcdClusterId: status.header.clusterId,
    memberId: status.header.memberId,
    status: toMemberStatus(status, read),
    members: list?.members ?? [],
    ...(quotaBytes > 0 && { quotaBytes }),
    ...(metrics === '' && { hasNoMetrics: true }),
  };
}
