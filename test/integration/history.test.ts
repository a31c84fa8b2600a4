/** Tests `history` on a chain of real increments. The benchmark uses a day's worth, one per minute. */
import { expect } from '@jest/globals';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { openIncrement, type Before } from '../../agent/etcd/increment.ts';
import { openSnapshot } from '../../agent/etcd/snapshot.ts';
import { openFile } from '../../core/files/source.ts';
import { SnapshotHash } from '../../core/snapshot/file/checksum.ts';
import { readSummary } from '../../core/snapshot/file/summary.ts';
import { incrementFormat, manifestText } from '../../core/snapshot/manifest.ts';
import { storedName } from '../../core/snapshot/store-names.ts';
import { manifestOf } from '../../core/snapshot/taken.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done } from '../local/expect-code.ts';
import { startLocalCluster } from '../local/local-cluster.ts';
import { runPlugin } from '../local/run-plugin.ts';
import { testAll } from '../local/tier.ts';
import { expectInTime } from '../local/time-limits.ts';

const minutes = process.env['KUBECTL_ETCD_TEST_TIMED'] === 'yes' ? 1439 : 20;
const { signal } = new AbortController();
const put = (key: string, object: object) => ({ requestPut: { key: btoa(key), value: btoa(JSON.stringify(object)) } });
const cart = '/registry/deployments/shop/cart';

testAll(
  'finds versions and deletions that exist only in increments and their full backup',
  async () => {
    await using undo = new AsyncDisposableStack();
    const work = undo.adopt(mkdtempSync('/tmp/khi-'), (path) => rmSync(path, { recursive: true, force: true }));
    const cluster = await startLocalCluster({
      directory: join(work, 'c'),
      etcdDirectory: await directoryOfEtcd(),
      members: 1,
      tls: true,
    });
    undo.defer(() => cluster.stop());
    const { clientUrl: url, directory } = cluster.member('n1');
    const call = async (path: string, body: object) => {
      const reply = await fetch(`${url}/v3/kv/${path}`, { method: 'POST', body: JSON.stringify(body) });
      return Number(((await reply.json()) as { header: { revision: string } }).header.revision);
    };
    const endpoint = {
      url,
      credentials: {},
      findDatabase: () => Promise.resolve(join(directory, 'data/member/snap/db')),
    };
    const store = join(work, 'store');
    mkdirSync(store);
    const startMs = Date.now() - minutes * 60_000;
    let before: Before | undefined;
    for (let minute = 0; minute < minutes; minute += 1) {
      const time = new Date(startMs + minute * 60_000);
      const lease = { spec: { renewTime: time.toISOString(), holderIdentity: 'x'.repeat(400) } };
      const leases = Array.from({ length: 70 }, (_, at) => put(`/registry/leases/kube-system/${at}`, lease));
      const deployment = put(cart, { kind: 'Deployment', metadata: { name: 'cart' }, spec: { replicas: minute } });
      const change = [0, 5, 10].includes(minute)
        ? [deployment]
        : minute === 15
          ? [{ requestDeleteRange: { key: btoa(cart) } }]
          : [];
      const revision = await call('txn', { success: [...change, ...leases] });
      before = await take(time, before);
      if (minute % 20 === 19 || minute === minutes - 1) await call('compaction', { revision, physical: true });
    }
    const history = async (url: string, ...argv: string[]): Promise<unknown> => {
      const line = ['history', ...argv, '--no-log', '--allow-unsigned', '--store', url, '--since', '25h', '-o', 'json'];
      return JSON.parse(done(await runPlugin(line, { environment: cluster.environment })).stdout);
    };

    const askedMs = performance.now();
    const shown = await history(store, 'deploy/cart', '-n', 'shop');
    expectInTime(performance.now() - askedMs, 5_000);
    expect(shown).toMatchObject({
      versions: [
        { event: 'created', source: expect.stringMatching(/^backup /) },
        { changes: ['spec.replicas: 0 -> 5'], source: 'increments' },
        { changes: ['spec.replicas: 5 -> 10'], source: 'increments' },
        { event: 'deleted', source: 'increments' },
      ],
      skipped: [],
    });
    expect(await history(`node://${store}`, '--deleted')).toMatchObject({
      deleted: [{ object: 'deployments/cart', hasValue: true }],
    });

    async function take(time: Date, after: Before | undefined): Promise<Before> {
      const opened = await (after
        ? openIncrement(endpoint, 'n1', after, signal)
        : openSnapshot(endpoint, 'n1', signal));
      const name = storedName({ cluster: 'local', time, kind: after ? 'inc' : 'db', suffix: '' });
      await writeFile(join(store, name), opened.bytes);
      const hash = new SnapshotHash();
      hash.update(readFileSync(join(store, name)));
      await using file = await openFile(join(store, name));
      const { source, increment } = opened;
      const summary = increment?.summary ?? (await readSummary(file));
      const plain = manifestOf({ source, hashes: hash.finish(), summary, cluster: { name: 'local' }, time });
      const manifest = {
        ...plain,
        ...(increment
          ? ({ format: incrementFormat, ...increment.facts } as const)
          : { lastRecord: opened.lastRecord?.() }),
      };
      await writeFile(join(store, `${name}.json`), manifestText(manifest));
      return { name, manifest };
    }
  },
  600_000,
);
