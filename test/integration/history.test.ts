/** Tests `history` on a chain of real increments. */
import { expect } from '@jest/globals';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { signManifest } from '../../core/backups/seal/sign.ts';
import { parseManifest, writeManifest } from '../../core/data/snapshot/manifest.ts';
import { writeIncrements } from './write-increments.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

testAll(
  'finds versions and deletions that exist only in the increments and their full backup',
  async () => {
    await using cleanup = new AsyncDisposableStack();
    const work = temporaryFolder();
    const etcdDirectory = await directoryOfEtcd();
    const cluster = cleanup.use(
      await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1, tls: true }),
    );
    const [store, key] = [join(work, 'store'), await generateIdentity()];
    mkdirSync(store);
    writeFileSync(join(work, 'right'), key, { mode: 0o600 });
    writeFileSync(join(work, 'wrong'), await generateIdentity(), { mode: 0o600 });
    const encryptTo = [await identityToRecipient(key)];
    const stores = [{ directory: store, everyMinutes: 1 }];
    await writeIncrements(cluster, { stores, minutes: 19, encryptTo, signal: new AbortController().signal });
    const history = async (line: string, code = 0) =>
      expectCode(
        await runPlugin(`history ${line} -o json`.split(' '), { environment: cluster.environment, cwd: work }),
        code,
      );

    const names = readdirSync(store)
      .filter((name) => name.endsWith('.age'))
      .sort();
    const manifestAt = (minute: number) =>
      parseManifest(readFileSync(join(store, `${names[minute] ?? ''}.json`), 'utf8'), 'test');
    const search = async (line: string, code = 0): Promise<unknown> =>
      JSON.parse((await history(`${line} --store ${store} --identity right`, code)).stdout);

    // The increments cover these minutes, so the log is not read.
    expect(await search('--deleted -n batch --since 10m')).toMatchObject({
      deleted: expect.arrayContaining([expect.objectContaining({ object: 'pods/17', hasValue: true })]),
      sources: [{ source: 'etcd' }, { source: 'increments' }],
    });
    // Overwrite an increment. A search notices only if the index says that the increment matters.
    writeFileSync(join(store, names[7] ?? ''), readFileSync(join(store, names[7] ?? '')).fill(0));
    expect(await search('pod/7 -n batch', 3)).toMatchObject({
      versions: [
        { event: 'created', source: 'log on n1' },
        { event: 'deleted', source: 'increments' },
      ],
      skipped: [expect.stringContaining(names[7] ?? '')],
    });
    expect(await search('--deleted -n batch --since 10m')).toHaveProperty('skipped', []);
    // An increment from an older agent has no index.
    const unindexed = manifestAt(5);
    delete unindexed.stored?.keyIndex;
    const signer = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as CertificateAndKey;
    await writeManifest(join(store, names[5] ?? ''), signManifest(unindexed, signer));
    expect(await search('deploy/cart -n shop')).toMatchObject({
      versions: [
        { event: 'created', source: expect.stringMatching(/^backup /) },
        { changes: ['spec.replicas: 0 -> 5'], source: 'increments' },
        { changes: ['spec.replicas: 5 -> 10'], source: 'increments' },
        { event: 'deleted', source: 'increments' },
      ],
      skipped: [],
    });
    expect(
      JSON.parse((await history(`--deleted -n shop --no-log --store node://${store} --identity right`, 3)).stdout),
    ).toMatchObject({ deleted: [{ object: 'deployments/cart', hasValue: true }] });
    expect(await search('deploy/quiet -n shop --no-log')).toMatchObject({
      versions: [{ event: 'created' }, { changes: ['spec.replicas: 0 -> 3'] }],
      // The later increments cannot contain a change to this object, so they are not read.
      sources: [{ source: 'etcd' }, { source: 'increments', toRevision: manifestAt(3).revision }, {}],
    });
    const { stdout, stderr } = await history(`--deleted --no-log --store ${store} --identity wrong`, 3);
    expect(stderr.match(/^warning: skipping/gm)).toHaveLength(4);
    expect(JSON.parse(stdout)).toHaveProperty('skipped.length', 20);
  },
  600_000,
);
