import { Failure, refusalFailure } from '../../core/failure.ts';
import { compactRequest, disarmRequest, maintenancePath } from '../../core/protocol/maintenance.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { memberNotRespondingFailure } from '../etcd/silent-member.ts';
import { tryReadEtcdMetrics } from '../inspect/inspect-node.ts';
import type { IncomingRequest } from '../serve/asked.ts';
import type { Reply, Routes } from '../serve/server.ts';
import { selectEtcdFromQuery, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { readRevisionHistory } from './history.ts';
import { readMemberLoad } from './load.ts';
import { runWriteBenchmark } from './write-test.ts';

/** Enough for gigabytes of history. */
const compactedWithinMs = 30 * 60_000;
const answerWithinMs = 5_000;

/** Routes for compaction, alarms and performance checks, through this node's member. */
export function maintenanceRoutes({ etcd, node }: { readonly etcd: LocalEtcdAccessor; readonly node: string }): Routes {
  /** Builds a route that calls `ask` with a client for the requested etcd. */
  const route =
    (ask: (client: MemberClient, asked: IncomingRequest) => Promise<unknown>) =>
    async (asked: IncomingRequest): Promise<Reply> => {
      using client = new MemberClient(await selectEtcdFromQuery(etcd, asked.query).endpoint());
      try {
        return { json: await ask(client, asked) };
      } catch (thrown) {
        throw thrown instanceof Failure ? thrown : memberNotRespondingFailure(thrown, node);
      }
    };
  return {
    [maintenancePath.history]: route(readRevisionHistory),

    [`POST ${maintenancePath.compact}`]: route(async (client, asked) => {
      const { revision } = await asked.json(compactRequest);
      const { header } = await client.status(answerWithinMs);
      // Reject a future revision here: etcd would return the same status code as for an already compacted one, which we
      // treat as success.
      if (revision > header.revision) throw futureRevision(revision, header.revision, node);
      await client.compact(revision, compactedWithinMs);
      return await readRevisionHistory(client);
    }),

    [maintenancePath.load]: route(async (client, { query, signal }) => {
      const meant = selectEtcdFromQuery(etcd, query);
      const within = AbortSignal.any([signal, AbortSignal.timeout(answerWithinMs)]);
      return await readMemberLoad(client, await tryReadEtcdMetrics(meant, await meant.find(), within));
    }),

    [`POST ${maintenancePath.writeTest}`]: route((client, { signal }) => runWriteBenchmark(client, signal)),

    [`POST ${maintenancePath.disarm}`]: route(async (client, asked) => {
      for (const { memberId, alarm } of (await asked.json(disarmRequest)).alarms)
        await client.disarm(memberId, alarm, answerWithinMs);
      return { alarms: await client.alarms(answerWithinMs) };
    }),
  };
}

function futureRevision(revision: number, newest: number, node: string): Failure {
  return refusalFailure({
    reason: 'future-revision',
    what: `there is no revision ${revision} yet`,
    node,
    next: `the newest revision is ${newest}`,
  });
}
