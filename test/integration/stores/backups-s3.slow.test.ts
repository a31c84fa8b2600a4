/** Saves to and restores from a real S3 server, with real etcd, real agents and the real plugin. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { mkdirSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { makeBucket, startSwift, type SwiftServer } from './swift-server.ts';
import { snapshotFilesIn } from '../../support/suites/snapshot-files.ts';

const bucket = 's3://etcd-backups/prod';
const work = temporaryFolder();
let swift: SwiftServer;
let cluster: LocalCluster;
let recipient: string;

/** Runs the plugin with the standard AWS environment variables. */
const plugin = (...argv: string[]) =>
  runPlugin(argv, {
    environment: {
      ...cluster.environment,
      AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
      AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
      AWS_ENDPOINT_URL_S3: swift.endpoint,
      AWS_REGION: swift.region,
      TMPDIR: join(work, 'tmp'),
    },
    cwd: work,
  });
const etcdctl = (...argv: string[]) => cluster.etcdctl('n1', argv);

beforeAll(async () => {
  mkdirSync(join(work, 'tmp'));
  swift = await startSwift();
  await makeBucket(swift, 'etcd-backups');
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
  for (let key = 0; key < 20; key += 1) etcdctl('put', `/registry/things/${key}`, 'v'.repeat(key));
  const identity = await generateIdentity();
  recipient = await identityToRecipient(identity);
  writeFileSync(join(work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
}, 240_000);
afterAll(async () => {
  await cluster.stop();
  await swift.stop();
});

test('saves an encrypted snapshot to a bucket, lists, verifies and copies it, and restores it after a full wipe', async () => {
  const saved = await plugin('snapshot', 'save', bucket, '--encrypt-to', recipient, '-o', 'name');
  expect(saved).toMatchObject({ code: 0 });
  const name = saved.stdout.trim().replace('snapshot/', '');
  const { code, stdout } = await plugin('snapshot', 'list', bucket, '-o', 'json');
  expect(code).toBe(0);
  expect(stdout + saved.stderr).not.toContain(swift.credentials.secretAccessKey);
  expect(JSON.parse(stdout)).toMatchObject({
    store: bucket,
    snapshots: [{ name, state: 'complete', encryptTo: [recipient], signature: { verdict: 'good' } }],
  });
  const verify = ['snapshot', 'verify', 'latest', '--store', bucket, '--identity', 'key.txt'];
  expect(await plugin(...verify)).toMatchObject({ code: 0, stdout: expect.stringContaining('revision 21') as unknown });
  expect(await plugin('snapshot', 'copy', `${bucket}/${name}`, './here')).toMatchObject({ code: 0 });
  expect(snapshotFilesIn(join(work, 'here'))).toEqual([name, `${name}.json`]);

  etcdctl('put', '/registry/things/later', 'x');
  for (const member of cluster.members) {
    await cluster.killEtcd(member.name);
    renameSync(join(member.directory, 'data'), join(member.directory, 'burnt'));
  }
  const restore = ['restore', `${bucket}/${name}`, '--identity', 'key.txt', '--yes', '--cluster-name', 'local'];
  expect(await plugin(...restore)).toMatchObject({ code: 0 });
  await cluster.untilHealthy('n1', 'n2', 'n3');
  expect(etcdctl('get', '/registry/things/', '--prefix', '--keys-only').split('\n').filter(Boolean)).toHaveLength(20);
  expect(readdirSync(join(work, 'tmp'))).toEqual([]);
}, 180_000);

test("tests a URL only from this machine, because the nodes don't get its credentials", async () => {
  const { code, stdout } = await plugin('store', 'test', bucket);
  expect(code).toBe(0);
  expect(stdout).toMatch(/this machine .* works\nthe nodes .*credentials stay here/);
}, 60_000);

test('fails for a bucket that does not exist', async () => {
  expect(await plugin('snapshot', 'list', 's3://nothing-here/x')).toMatchObject({ code: 1, stdout: '' });
});
