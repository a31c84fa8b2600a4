/** Tests `history` on a chain of real increments. `hack/bench history` times it on a whole day of increments. */
import { expect } from '@jest/globals';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeIncrements } from '../bench/day-of-increments.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done } from '../local/expect-code.ts';
import { startLocalCluster } from '../local/local-cluster.ts';
import { runPlugin } from '../local/run-plugin.ts';
import { testAll } from '../local/tier.ts';

testAll(
  'finds versions and deletions that exist only in the increments and their full backup',
  async () => {
    await using undo = new AsyncDisposableStack();
    const work = undo.adopt(mkdtempSync('/tmp/khi-'), (path) => rmSync(path, { recursive: true, force: true }));
    const etcdDirectory = await directoryOfEtcd();
    const cluster = undo.use(
      await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1, tls: true }),
    );
    const [store, key] = [join(work, 'store'), await generateIdentity()];
    mkdirSync(store);
    writeFileSync(join(work, 'right'), key, { mode: 0o600 });
    writeFileSync(join(work, 'wrong'), await generateIdentity(), { mode: 0o600 });
    const encryptTo = [await identityToRecipient(key)];
    await writeIncrements(cluster, { directory: store, minutes: 20, encryptTo, signal: new AbortController().signal });
    const history = async (line: string) =>
      done(
        await runPlugin(`history ${line} --no-log -o json`.split(' '), { environment: cluster.environment, cwd: work }),
      );

    expect(JSON.parse((await history(`deploy/cart -n shop --store ${store} --identity right`)).stdout)).toMatchObject({
      versions: [
        { event: 'created', source: expect.stringMatching(/^backup /) },
        { changes: ['spec.replicas: 0 -> 5'], source: 'increments' },
        { changes: ['spec.replicas: 5 -> 10'], source: 'increments' },
        { event: 'deleted', source: 'increments' },
      ],
      skipped: [],
    });
    expect(
      JSON.parse((await history(`--deleted -n shop --store node://${store} --identity right`)).stdout),
    ).toMatchObject({ deleted: [{ object: 'deployments/cart', hasValue: true }] });
    const quiet: unknown = JSON.parse((await history(`deploy/quiet -n shop --store ${store} --identity right`)).stdout);
    expect(quiet).toMatchObject({
      versions: [{ event: 'created' }, { revision: 5, changes: ['spec.replicas: 0 -> 3'] }],
      // The later increments cannot contain a change to this object, so they are not read.
      sources: [{ source: 'etcd' }, { source: 'increments', toRevision: 5 }, {}],
    });
    const { stdout, stderr } = await history(`--deleted --store ${store} --identity wrong`);
    expect(stderr.match(/^warning: skipping/gm)).toHaveLength(4);
    expect(JSON.parse(stdout)).toHaveProperty('skipped.length', 20);
  },
  600_000,
);
