/**
 * Fills a store with a full backup and one increment per minute, taken from a real etcd and sealed the way an agent
 * would.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { openIncrement, type Before } from '../../agent/etcd/increment.ts';
import { openSnapshot } from '../../agent/etcd/snapshot.ts';
import type { Credentials } from '../../core/access/certificates.ts';
import { publishSnapshot } from '../../core/backup/publish.ts';
import { incrementFormat, type SnapshotManifest } from '../../core/snapshot/manifest.ts';
import { storedName } from '../../core/snapshot/store-names.ts';
import { manifestOf } from '../../core/snapshot/taken.ts';
import type { FileHashes } from '../../core/snapshot/file/checksum.ts';
import { openStore } from '../../core/store/open-store.ts';
import type { LocalCluster } from '../local/local-cluster.ts';
import { kubernetesHistory } from './kubernetes-history.ts';

const cart = '/registry/deployments/shop/cart';
const quiet = '/registry/deployments/shop/quiet';
const put = (key: string, value: Buffer) => ({ requestPut: { key: btoa(key), value: value.toString('base64') } });
const json = (object: object) => Buffer.from(JSON.stringify(object));

/**
 * Writes a cluster's history to etcd and backs it up. The Deployment shop/cart is created before the full backup,
 * scaled in minutes 5 and 10, and deleted in minute 15. shop/quiet is scaled in minute 3 and never deleted. Each minute
 * also has about 120 writes typical of a busy cluster, and one pod deletion. etcd is compacted at the end.
 * @param cluster must have one member, with `tls` enabled.
 */
export async function writeIncrements(
  cluster: LocalCluster,
  options: {
    readonly directory: string;
    readonly minutes: number;
    readonly encryptTo: readonly string[];
    readonly signal: AbortSignal;
  },
): Promise<void> {
  const { minutes, encryptTo, signal } = options;
  const { clientUrl: url, directory } = cluster.member('n1');
  const endpoint = {
    url,
    credentials: {},
    findDatabase: () => Promise.resolve(join(directory, 'data/member/snap/db')),
  };
  const signer = JSON.parse(await readFile(cluster.accessFile, 'utf8')) as Credentials;
  const store = await openStore({ url: `file://${options.directory}` }, { onNode: false, signal });
  const busy = kubernetesHistory({ seed: 'history', prefix: '/registry' });
  const startMs = Date.now() - minutes * 60_000;
  let before: Before | undefined;
  for (let minute = 0; minute < minutes; minute += 1) {
    const time = new Date(startMs + minute * 60_000);
    const writes = new Map(Array.from({ length: 120 }, () => Object.values(busy.next().value) as [string, Buffer]));
    writes.set('/registry/leases/kube-system/clock', json({ spec: { renewTime: time.toISOString() } }));
    writes.set(`/registry/pods/batch/${minute}`, json({ kind: 'Pod', metadata: { name: String(minute) } }));
    if ([0, 5, 10].includes(minute))
      writes.set(cart, json({ kind: 'Deployment', metadata: { name: 'cart' }, spec: { replicas: minute } }));
    if ([0, 3].includes(minute))
      writes.set(quiet, json({ kind: 'Deployment', metadata: { name: 'quiet' }, spec: { replicas: minute } }));
    const deleted = [`/registry/pods/batch/${minute - 1}`, ...(minute === 15 ? [cart] : [])];
    const success = [
      ...deleted.map((key) => ({ requestDeleteRange: { key: btoa(key) } })),
      ...[...writes].map(([key, value]) => put(key, value)),
    ];
    const revision = await call('txn', { success });
    before = await take(time, before);
    if (minute % 10 === 9 || minute === minutes - 1) await call('compaction', { revision, physical: true });
  }
  await store.close();

  async function call(path: string, body: object): Promise<number> {
    const reply = await fetch(`${url}/v3/kv/${path}`, { method: 'POST', body: JSON.stringify(body), signal });
    if (!reply.ok) throw new Error(await reply.text());
    return Number(((await reply.json()) as { header: { revision: string } }).header.revision);
  }

  async function take(time: Date, after: Before | undefined): Promise<Before> {
    const opened = await (after ? openIncrement(endpoint, 'n1', after, signal) : openSnapshot(endpoint, 'n1', signal));
    const describe = (hashes: FileHashes): SnapshotManifest => {
      const { source, increment } = opened;
      const verdict = increment ?? opened.verdict?.();
      if (verdict === undefined || !('summary' in verdict)) throw new Error('the pages were not checked');
      const plain = manifestOf({ source, hashes, summary: verdict.summary, cluster: { name: 'local' }, time });
      return increment
        ? { ...plain, format: incrementFormat, ...increment.facts }
        : { ...plain, lastRecord: opened.lastRecord?.() };
    };
    return await publishSnapshot({
      store,
      name: storedName({ cluster: 'local', time, kind: after ? 'inc' : 'db', suffix: '.zst.age' }),
      writing: {},
      plain: opened.bytes,
      seal: { compress: 'zstd', encryptTo },
      describe,
      onReadBack: () => undefined,
      signer,
      alteredReason: 'backup-altered',
      signal,
    });
  }
}
