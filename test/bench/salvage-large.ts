/** Fills the folder in the first argument with a member for timing `salvage`: a 1 GB database that is behind its log. */
import { randomBytes } from 'node:crypto';
import { readdirSync, renameSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { Etcd3 } from 'etcd3';
import { realEtcd, startEtcd } from '../agent/etcd/tools/real-etcd.ts';
import { freePort } from '../local/free-ports.ts';

const dataDirectory = process.argv[2] ?? '';
const [database, older, wal] = ['member/snap/db', 'older.db', 'member/wal'].map((path) => join(dataDirectory, path));
if (dataDirectory === '' || database === undefined || older === undefined || wal === undefined) process.exit(2);
const { folder } = await realEtcd('3.5');
{
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  await using etcd = await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory, name: 'n1', peerUrl });
  const client = new Etcd3({ hosts: etcd.clientUrl });
  const write = async (first: number, count: number) => {
    for (let at = first; at < first + count; at += 100) {
      const success = Array.from({ length: 100 }, (_, index) => ({
        request_put: {
          key: Buffer.from(`/registry/secrets/default/s${(at + index) % 200_000}`),
          value: randomBytes(3900),
        },
      }));
      await client.kv.txn({ compare: [], success, failure: [] });
    }
  };
  await write(0, 245_000);
  etcd.ctl('--command-timeout=10m', 'snapshot', 'save', older);
  await write(245_000, 60_000);
  client.close();
}
truncateSync(older, statSync(older).size - 32);
renameSync(older, database);
// etcd keeps five log files.
const segments = readdirSync(wal).filter((name) => name.endsWith('.wal'));
for (const name of segments.sort().slice(0, -5)) rmSync(join(wal, name));
