/** A verified save with nothing but an endpoint and a client certificate, against etcdctl and etcdutl. */
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { inTurns, pluginOf, rounds, roundsText, type Bench } from './bench.ts';
import { comparisonTable, each, gigabytes, highest } from './figures.ts';
import { fillEtcd } from './fill.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

const maxPeakBytes = 200e6;

export async function measureEndpointSave(bench: Bench): Promise<Table> {
  const { directory } = bench;
  const etcdDirectory = await directoryOfEtcd();
  await using cluster = await startLocalCluster({
    directory: join(directory, 'c'),
    etcdDirectory,
    members: 1,
    etcdTls: true,
    withoutAgents: true,
    quotaBytes: 16 * 1024 ** 3,
  });
  const { clientUrl: url, directory: memberDirectory } = cluster.member('n1');
  const pki = (name: string) => join(memberDirectory, 'pki', name);
  const [ca, certificate, key] = [pki('ca.crt'), pki('healthcheck-client.crt'), pki('healthcheck-client.key')];
  const credentials = { ca: await readFile(ca), certificate: await readFile(certificate), key: await readFile(key) };
  await fillEtcd({ ...bench, etcd: { url, credentials }, filling: 'realistic' });

  const save = [
    `--endpoints=${url}`,
    `--cacert=${ca}`,
    `--cert=${certificate}`,
    `--key=${key}`,
    'snapshot',
    'save',
    'b.db',
  ];
  const script = `${etcdDirectory}/etcdctl ${save.join(' ')}\n${etcdDirectory}/etcdutl snapshot status b.db`;
  const plugin = pluginOf(bench, {});
  const thenDelete = async <Result>(run: Promise<Result>) => {
    const result = await run;
    await Promise.all(['b.db', 'b.db.json'].map((name) => rm(join(directory, name), { force: true })));
    return result;
  };
  const { ours, theirs } = await inTurns(bench, rounds.seconds, {
    ours: () => thenDelete(plugin(save)),
    theirs: () => thenDelete(runTimed(['sh', '-ec', script], { cwd: directory })),
  });
  const peaks = each(ours, 'peakBytes');
  return comparisonTable(
    `Save and verify ${gigabytes(bench.databaseBytes)} with --endpoints (one etcd, TLS, ${roundsText(bench, rounds.seconds)})`,
    [{ work: 'to a file', ours: each(ours, 'seconds'), theirs: each(theirs, 'seconds'), aim: 1 }],
    [
      'The other way is `etcdctl snapshot save`, and then `etcdutl snapshot status`.',
      `The plugin's memory: ${highest(peaks)} (aim: under ${highest([maxPeakBytes])}, ${Math.max(...peaks) < maxPeakBytes ? 'met' : 'missed'}).`,
    ],
  );
}
