/** Answers a request for a set of facts. */
import { statfs } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { type FactLine, inspectionApi } from '../../core/api/routes/inspection.ts';
import {
  type FactName,
  type Facts,
  facts,
  type FactWithoutRoute,
  isFactName,
  timeoutMsOf,
} from '../../core/api/facts.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { collectEvidence } from '../control-plane/evidence/collect.ts';
import { inspectKubernetes } from '../control-plane/kubernetes-health.ts';
import type { ControlPlaneContext } from '../control-plane/observe.ts';
import { compareConfiguration } from '../control-plane/references/compare-files.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import type { FormerMemberWatcher } from '../inspect/former-members.ts';
import type { IncomingRequest } from '../../core/api/server/request.ts';
import { assertMayReadFact } from '../../core/api/server/permissions.ts';
import { jsonLinesReply } from '../../core/api/server/stream-replies.ts';
import { UnknownRequest } from '../http/server.ts';
import { withCachedEtcd } from '../setups/local-etcd.ts';

type FactSources = ControlPlaneContext & { readonly formerMembers?: Pick<FormerMemberWatcher, 'inspect'> };

/** Collects one fact. All collectors of a request share the cache of files in `host`. */
type Collector<Value> = (host: FactSources, request: IncomingRequest) => Promise<Value>;

/**
 * Collectors for facts that have no route of their own. Other facts are collected by calling their route's handler, so
 * both ways of asking give the same result.
 */
const collectors: { readonly [Name in FactWithoutRoute]: Collector<Facts[Name]> } = {
  evidence: collectEvidence,
  configuration: compareConfiguration,
  kubernetes: (host, { signal }) => inspectKubernetes(host, signal),
  formerMembers: async ({ formerMembers }) => (await formerMembers?.inspect()) ?? [],
  inodes: async ({ etcd, root }) => {
    const { files, ffree } = await statfs(await root.localPath((await etcd.find()).etcd.dataDir));
    return { total: files, free: ffree };
  },
};

/** @param routes all routes of this agent. */
export function factRoutes(host: FactSources, routes: () => Routes): Routes {
  const collect = async (name: FactName, request: IncomingRequest): Promise<unknown> => {
    assertMayReadFact(request.caller, name);
    const collector = (collectors as Partial<Record<FactName, Collector<unknown>>>)[name];
    if (collector !== undefined) return await collector(withCachedEtcd({ ...host, root: host.root.cached() }), request);
    const { endpoint } = facts[name];
    const reply = await routes()
      .find((candidate) => candidate.endpoint === endpoint)
      ?.handle(request);
    if (reply === undefined || !('json' in reply)) throw new UnknownRequest('for', name);
    return reply.json;
  };
  const collectFactLine = async (fact: string, request: IncomingRequest): Promise<FactLine> => {
    try {
      if (!isFactName(fact)) throw new UnknownRequest('for', fact);
      return {
        fact,
        value: await Promise.race([collect(fact, request), failAfter(timeoutMsOf(fact), request.signal)]),
      };
    } catch (error) {
      return { fact, why: failureToRecord(error, host.node) };
    }
  };
  return [
    route(inspectionApi.facts, (request) => {
      // Start all collectors in the same turn of the event loop, because only then do they share cached reads.
      const names = [...new Set(request.query.names)];
      return jsonLinesReply(
        inCompletionOrder(new Map(names.map((name) => [name, collectFactLine(name, request.raw)]))),
      );
    }),
  ];
}

async function failAfter(timeoutMs: number, signal: AbortSignal): Promise<never> {
  // Derive a separate signal for each timer, because Node warns if a signal has more than ten listeners.
  await sleep(timeoutMs, undefined, { signal: AbortSignal.any([signal]) });
  throw new Failure({ reason: 'agent-silent', what: `the agent does not answer within ${timeoutMs / 1000} s` });
}

async function* inCompletionOrder(
  pendingLines: Map<string, Promise<FactLine>>,
): AsyncGenerator<FactLine, void, undefined> {
  while (pendingLines.size > 0) {
    const line = await Promise.race(pendingLines.values());
    pendingLines.delete(line.fact);
    yield line;
  }
}
