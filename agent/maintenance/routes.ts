import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { KeyValueParser } from '../../core/database/key-value.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure, refusalFailure } from '../../core/failure.ts';
import {
  compactRequest,
  disarmRequest,
  maintenancePath,
  type RevisionHistory,
  type MemberLoad,
  type WriteBenchmarkResult,
} from '../../core/protocol/maintenance.ts';
import { toMemberStatus } from '../etcd/inspect-member.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { parseHistogram, sumMetric } from '../etcd/metrics.ts';
import { memberNotRespondingFailure } from '../etcd/silent-member.ts';
import { tryReadEtcdMetrics } from '../inspect/inspect-node.ts';
import type { IncomingRequest } from '../serve/asked.ts';
import type { Reply, Routes } from '../serve/server.ts';
import { selectEtcdFromQuery, type LocalEtcdAccessor } from '../setups/local-etcd.ts';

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

const historyWithinMs = 2_000;
/**
 * API servers write this key at each compaction. The next compaction goes up to the revision of that write
 * (apiserver/pkg/storage/etcd3/compact.go).
 */
const compactionKey = Buffer.from('compact_rev_key');

/** The range of revisions that a member still has. Needs no quorum. */
export async function readRevisionHistory(client: MemberClient): Promise<RevisionHistory> {
  const { header, dbSize, dbSizeInUse } = await client.status(historyWithinMs);
  const { revision } = header;
  return {
    revision,
    oldestRevision: await findOldest(client, revision),
    ...omitUndefined({ nextRevision: await nextCompaction(client) }),
    dbSizeBytes: dbSize,
    dbInUseBytes: dbSizeInUse,
  };
}

/**
 * Finds the oldest available revision by binary search, because etcd reports the compacted revision only along with a
 * full hash.
 */
async function findOldest(client: MemberClient, newest: number): Promise<number> {
  let [oldest, there] = [1, newest];
  while (oldest < there) {
    const middle = Math.floor((oldest + there) / 2);
    if (await client.hasRevision(middle, historyWithinMs)) there = middle;
    else oldest = middle + 1;
  }
  return there;
}

async function nextCompaction(client: MemberClient): Promise<number | undefined> {
  const record = await client.keyValue(compactionKey, historyWithinMs);
  const parser = new KeyValueParser();
  return record !== undefined && parser.parse(record, 0, record.length) ? parser.modRevision : undefined;
}

const loadWithinMs = 1_500;

/** @param metrics this member's metrics as text, if available. */
async function readMemberLoad(client: MemberClient, metrics: string | undefined): Promise<MemberLoad> {
  const [status, read] = await Promise.all([client.status(loadWithinMs), client.confirmRead(loadWithinMs)]);
  return {
    at: new Date().toISOString(),
    memberId: status.header.memberId,
    status: toMemberStatus(status, read),
    ...(metrics === undefined ? {} : { metrics: parseLoadMetrics(metrics) }),
  };
}

export function parseLoadMetrics(text: string): NonNullable<MemberLoad['metrics']> {
  const sum = (name: string) => sumMetric(text, `etcd_${name}`);
  return {
    // 3.4 also exports these under their older names.
    puts: Math.max(sum('mvcc_put_total'), sum('debugging_mvcc_put_total')),
    deletes: Math.max(sum('mvcc_delete_total'), sum('debugging_mvcc_delete_total')),
    reads: Math.max(sum('mvcc_range_total'), sum('debugging_mvcc_range_total')),
    sentBytes: sum('network_client_grpc_sent_bytes_total'),
    receivedBytes: sum('network_client_grpc_received_bytes_total'),
    slowRequests: sum('server_slow_apply_total') + sum('server_slow_read_indexes_total'),
    watchers: sum('debugging_mvcc_watcher_total'),
    ...omitUndefined({
      walFsync: parseHistogram(text, 'etcd_disk_wal_fsync_duration_seconds'),
      backendCommit: parseHistogram(text, 'etcd_disk_backend_commit_duration_seconds'),
    }),
    peers: peersIn(text),
  };
}

const roundTrip = 'etcd_network_peer_round_trip_time_seconds';

/** A histogram for each other member: `..._bucket{To="8211f1d0f64f3269",le="0.0001"} 4`. */
function peersIn(text: string): NonNullable<MemberLoad['metrics']>['peers'] {
  const ids = [...text.matchAll(new RegExp(`^${roundTrip}_count\\{To="([0-9a-f]+)"\\}`, 'gm'))].map(
    ([, id = '']) => id,
  );
  return ids.flatMap((memberId) => {
    const own = text.replaceAll(`{To="${memberId}"}`, '').replaceAll(`To="${memberId}",`, '');
    const roundTrips = parseHistogram(own, roundTrip);
    return roundTrips === undefined ? [] : [{ memberId, roundTrips }];
  });
}

/** The test applies the same load as `etcdctl check perf --load=s`, but runs only a sixth as long. */
const writesPerSecond = 150;
const mostAtOnce = 50;
const lastsSeconds = 10;
const keyBytes = 256;
const valueBytes = 1024;

const writeWithinMs = 10_000;
/** The lease deletes the keys even if this agent dies. */
const leaseSeconds = 60;
/** Outside the API server's key space. */
const prefix = 'kubectl-etcd/check/';

/** Writes for ten seconds, then removes the keys. @throws {GrpcError} if etcd refuses a write; the signal's reason. */
export async function runWriteBenchmark(client: MemberClient, signal: AbortSignal): Promise<WriteBenchmarkResult> {
  const lease = await client.grantLease(leaseSeconds, writeWithinMs);
  const value = 'x'.repeat(valueBytes);
  const tookMs: number[] = [];
  const write = async () => {
    const key = prefix + randomBytes((keyBytes - prefix.length) / 2).toString('hex');
    const begunMs = performance.now();
    await client.put(key, value, writeWithinMs, lease);
    tookMs.push(performance.now() - begunMs);
  };
  try {
    const begunMs = performance.now();
    const underWay = new Set<Promise<void>>();
    for (let sent = 0; sent < writesPerSecond * lastsSeconds; sent += 1) {
      const dueMs = begunMs + (sent * 1000) / writesPerSecond;
      if (dueMs > performance.now()) await sleep(dueMs - performance.now(), undefined, { signal });
      signal.throwIfAborted();
      if (underWay.size >= mostAtOnce) await Promise.race(underWay);
      const one = write();
      underWay.add(one);
      void one.then(() => underWay.delete(one)).catch(() => undefined);
    }
    await Promise.all(underWay);
    return statisticsOf(tookMs, performance.now() - begunMs);
  } finally {
    await client.revokeLease(lease, writeWithinMs);
  }
}

function statisticsOf(tookMs: readonly number[], lastedMs: number): WriteBenchmarkResult {
  const mean = tookMs.reduce((sum, each) => sum + each, 0) / tookMs.length;
  const variance = tookMs.reduce((sum, each) => sum + (each - mean) ** 2, 0) / tookMs.length;
  return {
    writes: tookMs.length,
    perSecond: (1000 * tookMs.length) / lastedMs,
    slowestMs: tookMs.reduce((most, each) => Math.max(most, each), 0),
    deviationMs: Math.sqrt(variance),
  };
}
