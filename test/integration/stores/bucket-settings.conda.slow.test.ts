/**
 * What a bucket's own settings do to backups: gateways, versioning and archive tiers. Runs the built plugin and an agent.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { S3 } from '@aws-sdk/client-s3';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ListedSnapshot } from '../../../plugin/stores/catalog/list-rows.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { base64, callEtcd } from '../../support/local/call-etcd.ts';
import { done, expectCode } from '../../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { testAll } from '../../support/local/tier.ts';
import { startAzurite } from './azurite.ts';
import { startHttpProxy } from './fault-proxy.ts';
import { startMinio, type MinioServer } from './minio-server.ts';

const cleanup = new AsyncDisposableStack();
const Bucket = 'locked';
const farAway = ['--cron', `0 ${(new Date().getUTCHours() + 12) % 24} * * *`];
const work = temporaryFolder();
let cluster: LocalCluster;
let minio: MinioServer;
let s3: S3;
beforeAll(async () => {
  minio = cleanup.adopt(await startMinio(work), (server) => server.stop());
  const { endpoint, region, credentials } = minio;
  s3 = cleanup.adopt(new S3({ endpoint, region, credentials: { ...credentials }, forcePathStyle: true }), (client) =>
    client.destroy(),
  );
  await s3.createBucket({ Bucket, ObjectLockEnabledForBucket: true });
  const Rule = { DefaultRetention: { Mode: 'COMPLIANCE', Days: 1 } } as const;
  await s3.putObjectLockConfiguration({ Bucket, ObjectLockConfiguration: { ObjectLockEnabled: 'Enabled', Rule } });
  const keys = `AWS_ACCESS_KEY_ID=${credentials.accessKeyId}\nAWS_SECRET_ACCESS_KEY="${credentials.secretAccessKey}"\n`;
  await writeFile(join(work, 's3.env'), keys, { mode: 0o600 });
  const etcdDirectory = await directoryOfEtcd();
  cluster = cleanup.use(await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1, tls: true }));
  await callEtcd(cluster.member('n1'), 'kv/put', { key: base64('/registry/things/one'), value: base64('1') });
}, 300_000);
afterAll(() => cleanup.disposeAsync());

const plugin = (...argv: string[]) =>
  runPlugin(argv, { environment: { ...cluster.environment, HOME: work }, cwd: work });
const addBucket = (name: string, endpoint: string, ...flags: string[]) =>
  plugin(
    'store',
    'add',
    name,
    `s3://${Bucket}/${name}`,
    '--endpoint',
    endpoint,
    '--region',
    minio.region,
    '--credentials-file',
    's3.env',
    ...flags,
  );
const nameIn = ({ stdout }: { readonly stdout: string }) => stdout.trim().replace('snapshot/', '');

test('store add refuses an archive class and an unknown SFTP server, and accepts what it advises', async () => {
  expect(expectCode(await addBucket('cold', minio.endpoint, '--storage-class', 'GLACIER'), 2).stderr).toContain(
    'GLACIER_IR',
  );
  const addServer = ['store', 'add', 'vault', 'sftp://etcd@127.0.0.1:9/backups', '--no-encryption'];
  expect(expectCode(await plugin(...addServer), 5).stderr).toContain('--host-key');
  expect((await plugin('store', 'list')).stdout).not.toMatch(/cold|vault/);
  done(await addBucket('cold', minio.endpoint, '--storage-class', 'GLACIER_IR', '--no-encryption'));
  done(await plugin(...addServer, '--host-key', `SHA256:${'A'.repeat(43)}`));
}, 60_000);

test('store add refuses to drop the key of a schedule that saves the PKI, until the schedule leaves it out', async () => {
  done(await addBucket('pki', minio.endpoint, '--encrypt-to', await identityToRecipient(await generateIdentity())));
  done(await plugin('schedule', 'set', 'pki', '--store', 'pki', ...farAway, '--with-pki', '--suspend'));
  const dropKey = () => addBucket('pki', minio.endpoint, '--overwrite', '--no-encryption');
  expect(expectCode(await dropKey(), 5).stderr).toContain('schedule set pki --no-with-pki');
  done(await plugin('schedule', 'set', 'pki', '--no-with-pki'));
  done(await dropKey());
  done(await plugin('schedule', 'remove', 'pki'));
}, 60_000);

test('store test fails if only uploads in parts are refused', async () => {
  await using stack = new AsyncDisposableStack();
  const proxy = stack.adopt(await startHttpProxy(minio.endpoint), (started) => started.stop());
  proxy.fault = (line) => (/^POST .*\?uploads/.test(line) ? { answer: 403, code: 'AccessDenied' } : undefined);
  done(await addBucket('small', proxy.endpoint, '--no-encryption'));
  expect(expectCode(await plugin('store', 'test', 'small'), 1).stdout).toContain('no permission to write');
  expect((await s3.listObjectsV2({ Bucket, Prefix: 'small/' })).Contents).toBeUndefined();
}, 60_000);

test('a locked backup that was deleted by name is back once its delete markers are removed, as advised', async () => {
  done(await addBucket('hidden', minio.endpoint, '--no-encryption'));
  expect(done(await plugin('store', 'test', 'hidden')).stderr).toContain('lifecycle rule');
  const name = nameIn(done(await plugin('snapshot', 'save', '--store', 'hidden', '-o', 'name')));
  for (const file of [name, `${name}.json`]) await s3.deleteObject({ Bucket, Key: `hidden/${file}` });
  for (const wanted of ['latest', name]) {
    const { stderr } = expectCode(await plugin('restore', wanted, '--store', 'hidden', '--dry-run'), 5);
    expect(stderr).toMatch(/delete markers[^]*list-object-versions --bucket locked --prefix=hidden/);
  }
  const { DeleteMarkers = [] } = await s3.listObjectVersions({ Bucket, Prefix: `hidden/${name}` });
  for (const { Key, VersionId } of DeleteMarkers) await s3.deleteObject({ Bucket, Key, VersionId });
  done(await plugin('snapshot', 'verify', 'latest', '--store', 'hidden'));
}, 90_000);

testAll(
  "a backup in Azure's archive tier affects only itself, and doesn't count as restorable",
  async () => {
    await using stack = new AsyncDisposableStack();
    const azurite = stack.adopt(await startAzurite(), (server) => server.stop());
    const container = await azurite.makeContainer('etcd');
    const setTier = (name: string, tier: string) => container.getBlobClient(`prod/${name}`).setAccessTier(tier);
    const { account, endpoint, credentials } = azurite;
    await writeFile(join(work, 'azure.txt'), `AccountName=${account};AccountKey=${credentials.accountKey}\n`, {
      mode: 0o600,
    });
    done(
      await plugin(
        'store',
        'add',
        'azure',
        `azure://${account}/etcd/prod`,
        '--endpoint',
        endpoint,
        '--credentials-file',
        'azure.txt',
        '--no-encryption',
      ),
    );
    done(await plugin('schedule', 'set', 'main', '--store', 'azure', ...farAway, '--keep-last', '2'));
    const backUp = async () => nameIn(done(await plugin('schedule', 'run', 'main', '-o', 'name')));
    const list = async () => {
      const { stdout } = done(await plugin('snapshot', 'list', 'azure', '-o', 'json'));
      const { snapshots } = JSON.parse(stdout) as { snapshots: ListedSnapshot[] };
      return Object.fromEntries(snapshots.map(({ name, state, archiveTier }) => [name, archiveTier ?? state]));
    };

    const [oldest, older] = [await backUp(), await backUp()];
    for (const file of [oldest, `${oldest}.json`]) await setTier(file, 'Archive');
    // The agent remembers the manifests that it has read.
    await cluster.killAgent('n1');
    await cluster.restartAgent('n1');
    done(await plugin('schedule', 'status'));
    done(await plugin('snapshot', 'verify', 'latest', '--store', 'azure'));

    await setTier(older, 'Archive');
    expect(await list()).toEqual({ [oldest]: 'archived', [older]: 'Archive' });
    expect(expectCode(await plugin('schedule', 'status'), 3).stdout).toContain('archived');
    const verifyOlder = () => plugin('snapshot', 'verify', older, '--store', 'azure');
    expect(expectCode(await verifyOlder(), 1).stderr).toContain(`--name prod/${older} --tier Cool`);
    await setTier(older, 'Cool');
    done(await verifyOlder());

    await setTier(older, 'Archive');
    await backUp();
    await backUp();
    done(await plugin('schedule', 'status'));
    expect(Object.values(await list())).toEqual(['complete', 'complete', 'archived']);
  },
  300_000,
);
