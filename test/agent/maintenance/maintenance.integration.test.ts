import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { parseLoadMetrics, runWriteBenchmark } from '../../../agent/maintenance/routes.ts';
import { readRevisionHistory } from '../../../core/api/member/maintenance-routes.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { realEtcd, startEtcd } from '../etcd-tools/real-etcd.ts';

test.each(['3.4', '3.5'] as const)(
  'on etcd %s, reads the revision range and metrics, and deletes the keys of an aborted write test',
  async (suite) => {
    const directory = temporaryFolder();
    const { folder } = await realEtcd(suite);
    await using etcd = await startEtcd({
      argv: [join(folder, 'etcd')],
      folder,
      name: 'n1',
      dataDirectory: join(directory, 'data'),
      peerUrl: `http://127.0.0.1:${await freePort()}`,
    });
    using client = new MemberClient({ url: etcd.clientUrl, credentials: {} });
    for (let write = 2; write <= 21; write += 1) etcd.ctl('put', write === 9 ? 'compact_rev_key' : 'a', String(write));
    expect(await readRevisionHistory(client)).toMatchObject({ revision: 21, oldestRevision: 1, nextRevision: 9 });
    await client.compact(9, 5_000);
    expect(await readRevisionHistory(client)).toMatchObject({ revision: 21, oldestRevision: 9 });

    const stop = new AbortController();
    const written = runWriteBenchmark(client, stop.signal);
    const keys = () => etcd.ctl('get', '', '--prefix', '--keys-only').match(/^kubectl-etcd.*$/gm) ?? [];
    while (keys().length === 0) await sleep(20);
    stop.abort();
    await expect(written).rejects.toThrow(/aborted/);
    expect(keys()).toEqual([]);

    const metrics = parseLoadMetrics(await (await fetch(`${etcd.clientUrl}/metrics`)).text());
    expect(metrics.puts).toBeGreaterThan(20);
    expect(metrics.reads).toBeGreaterThan(0);
    expect(metrics.receivedBytes).toBeGreaterThan(0);
    expect(metrics.walFsync?.total).toBeGreaterThan(0);
  },
);

test('groups round-trip times by peer', () => {
  const name = 'etcd_network_peer_round_trip_time_seconds';
  const lines = (to: string, quick: number, total: number) =>
    `${name}_bucket{To="${to}",le="0.0001"} ${quick}\n${name}_bucket{To="${to}",le="+Inf"} ${total}\n` +
    `${name}_sum{To="${to}"} 0.5\n${name}_count{To="${to}"} ${total}\n`;
  const roundTrips = (count: number, total: number) => ({
    total,
    sumSeconds: 0.5,
    buckets: [{ upToSeconds: 0.0001, count }],
  });
  expect(parseLoadMetrics(lines('a1', 8, 10) + lines('b2', 1, 2)).peers).toEqual([
    { memberId: 'a1', roundTrips: roundTrips(8, 10) },
    { memberId: 'b2', roundTrips: roundTrips(1, 2) },
  ]);
});
