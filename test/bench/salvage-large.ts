/**
 * Times the built `salvage` on a large database that lags behind its 320 MB write-ahead log. Usage: hack/node
 * test/bench/salvage-large.ts FOLDER [GIGABYTES]. The folder is filled once, and reused by later runs.
 */
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, renameSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { Etcd3 } from 'etcd3';
import { realEtcd, startEtcd } from '../agent/etcd/tools/real-etcd.ts';
import { freePort } from '../local/free-ports.ts';
import { pluginProgram } from '../local/local-cluster.ts';
import { runTimed } from './run-timed.ts';

const [dataDirectory = '', gigabytes = '1'] = process.argv.slice(2);
if (dataDirectory === '' || !(Number(gigabytes) > 0)) throw new Error('usage: salvage-large.ts FOLDER [GIGABYTES]');
const inFolder = (path: string) => join(dataDirectory, path);
const keyCount = Math.round(2450 * Number(gigabytes)) * 100;
/** Enough writes that about four of the five log files are newer than the database. */
const laterWrites = Math.min(600, keyCount / 100) * 100;

const put = (number: number) => ({
  request_put: { key: Buffer.from(`/registry/secrets/default/s${number}`), value: randomBytes(3900) },
});
const hundredFrom = (first: number) => Array.from({ length: 100 }, (_, at) => first + at);

async function fill(): Promise<void> {
  const { folder } = await realEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const flags = [`--quota-backend-bytes=${2 ** 35}`];
  await using etcd = await startEtcd({
    argv: [join(folder, 'etcd')],
    folder,
    dataDirectory,
    name: 'n1',
    peerUrl,
    flags,
  });
  const client = new Etcd3({ hosts: etcd.clientUrl });
  for (let first = 0; first < keyCount; first += 100)
    await client.kv.txn({ compare: [], success: hundredFrom(first).map(put), failure: [] });
  etcd.ctl('--command-timeout=30m', 'snapshot', 'save', inFolder('older.db'));
  // Each log entry is one compare-and-put transaction, like an update from the API server.
  const update = (number: number) => {
    const { key } = put(number).request_put;
    const compare = [{ key, target: 'Mod', result: 'Equal', mod_revision: 2 + Math.floor(number / 100) } as const];
    return client.kv.txn({ compare, success: [put(number)], failure: [{ request_range: { key } }] });
  };
  for (let first = 0; first < laterWrites; first += 100) await Promise.all(hundredFrom(first).map(update));
  client.close();
}

if (!existsSync(inFolder('member'))) {
  await fill();
  truncateSync(inFolder('older.db'), statSync(inFolder('older.db')).size - 32);
  renameSync(inFolder('older.db'), inFolder('member/snap/db'));
  // etcd keeps five log files.
  const segments = readdirSync(inFolder('member/wal')).filter((name) => name.endsWith('.wal'));
  for (const name of segments.sort().slice(0, -5)) rmSync(inFolder(`member/wal/${name}`));
}
const ran = await runTimed([pluginProgram, 'salvage', dataDirectory, '--to', `${dataDirectory}.db`, '--overwrite']);
const memory = Math.round(ran.peakBytes / 1024 ** 2);
process.stdout.write(
  `${ran.stdout}${ran.seconds.toFixed(1)} s, ${ran.processorSeconds} s of CPU time, ${memory} MiB\n`,
);
