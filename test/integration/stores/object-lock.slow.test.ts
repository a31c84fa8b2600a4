/**
 * Checks that the store's guarantees also hold in a bucket with a one-day object lock, on a server that enforces it.
 */
import './one-realm.ts';
import { afterAll, beforeAll, expect } from '@jest/globals';
import {
  CreateBucketCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectVersionsCommand,
  PutBucketPolicyCommand,
  PutObjectLockConfigurationCommand,
  S3Client,
} from '@aws-sdk/client-s3';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { inPieces, listed, storeSuite } from '../../support/suites/store.ts';
import { startCeph } from './ceph-server.ts';
import type { CephServer } from './ceph-server.ts';
import { describeEach, testAll } from '../../support/local/tier.ts';

const { signal } = new AbortController();
const Bucket = 'locked';
let ceph: CephServer;
let client: S3Client;
beforeAll(async () => {
  ceph = await startCeph();
  const { endpoint, credentials } = ceph;
  client = new S3Client({ endpoint, credentials: { ...credentials }, region: 'us-east-1', forcePathStyle: true });
  await client.send(new CreateBucketCommand({ Bucket, ObjectLockEnabledForBucket: true }));
  const Rule = { DefaultRetention: { Mode: 'COMPLIANCE', Days: 1 } } as const;
  const ObjectLockConfiguration = { ObjectLockEnabled: 'Enabled', Rule } as const;
  await client.send(new PutObjectLockConfigurationCommand({ Bucket, ObjectLockConfiguration }));
}, 300_000);
afterAll(async () => {
  client.destroy();
  await ceph.stop();
});

const open = (prefix: string, checksums: 'required' | 'supported', credentials = ceph.credentials) => {
  const { endpoint } = ceph;
  const options = { endpoint, checksums };
  return openStore({ url: `s3://${Bucket}/${prefix}`, credentials, options }, { signal, onNode: false });
};

// Installing and starting Ceph takes too long for CI.
describeEach(['required', 'supported'], [])('with %s checksums', (checksums) => {
  let prefixes = 0;
  storeSuite({
    make: async () => {
      const prefix = `${checksums}/${String((prefixes += 1))}`;
      return { store: await open(prefix, checksums), elsewhere: await open(prefix, checksums) };
    },
  });
});

testAll('delete only hides a snapshot, and its locked version cannot be deleted', async () => {
  const store = await open('deleted', 'required');
  await store.write('one', inPieces(Buffer.from('a snapshot')), {}, signal);
  await store.delete('one', signal);
  expect(await listed(store)).toEqual([]);
  const { Versions = [] } = await client.send(new ListObjectVersionsCommand({ Bucket, Prefix: 'deleted/' }));
  const [{ Key, VersionId } = {}] = Versions;
  await expect(client.send(new DeleteObjectCommand({ Bucket, Key, VersionId }))).rejects.toMatchObject({
    name: 'AccessDenied',
  });
  const kept = await client.send(new GetObjectCommand({ Bucket, Key, VersionId }));
  expect(await kept.Body?.transformToString()).toBe('a snapshot');
  await store.write('one', inPieces(Buffer.from('another')), {}, signal);
  expect(await listed(store)).toEqual([['one', 7]]);
  await store.close();
});

testAll('a user who may list only one prefix can save there', async () => {
  const credentials = await ceph.addUser('limited');
  const allow = (Action: readonly string[], Resource: string, Condition?: object) => ({
    Effect: 'Allow',
    Principal: { AWS: ['arn:aws:iam:::user/limited'] },
    Action,
    Condition,
    Resource: `arn:aws:s3:::${Bucket}${Resource}`,
  });
  const Statement = [
    allow(['s3:GetObject', 's3:PutObject', 's3:DeleteObject'], '/own/*'),
    allow(['s3:ListBucket'], '', { StringEquals: { 's3:prefix': 'own/' } }),
  ];
  const Policy = JSON.stringify({ Version: '2012-10-17', Statement });
  await client.send(new PutBucketPolicyCommand({ Bucket, Policy }));
  const store = await open('own', 'required', credentials);
  await store.write('one', inPieces(Buffer.from('a snapshot')), {}, signal);
  await expect(store.write('one', inPieces(Buffer.from('another')), {}, signal)).rejects.toMatchObject({
    reason: 'store-file-exists',
  });
  await expect(store.stat('two', signal)).rejects.toMatchObject({ reason: 'store-file-missing' });
  expect(await listed(store)).toEqual([['one', 10]]);
  await store.close();
  const elsewhere = await open('theirs', 'required', credentials);
  await expect(elsewhere.stat('two', signal)).rejects.toMatchObject({ reason: 'store-forbidden' });
  await elsewhere.close();
});
