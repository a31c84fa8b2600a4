import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import { validateStoreName } from '../../../core/backups/store/store-name.ts';
import { parseStoreLocation, parseSnapshotLocation } from '../../../plugin/stores/location.ts';

/** The parsed result as short text, or the failure's reason and exit code. */
function told(read: () => unknown): string {
  try {
    return JSON.stringify(read()).replaceAll('"', '');
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return `${error.reason}, ${error.exit}`;
  }
}

test.each([
  ['offsite', '{kind:name,name:offsite}'],
  ['a', '{kind:name,name:a}'],
  ['s3://bucket/prefix', '{kind:url,url:s3://bucket/prefix}'],
  ['sftp://me@host/dir', '{kind:url,url:sftp://me@host/dir}'],
  ['node:///mnt/nas', '{kind:url,url:node:///mnt/nas}'],
  ['./backups', '{kind:url,url:./backups}'],
  ['/backups', '{kind:url,url:/backups}'],
  ['.', '{kind:url,url:.}'],
  ['backups/etcd', '{kind:url,url:./backups/etcd}'],
  // A mistyped name must not become a directory.
  ['Offsite', 'bad-store-name, 2'],
  ['off_site', 'bad-store-name, 2'],
  ['-', 'bad-store-name, 2'],
  ['', 'bad-store-name, 2'],
])('parses the STORE argument %j', (given, expected) => {
  expect(told(() => parseStoreLocation(given))).toBe(expected);
});

const bucket = 'storeLocation:{kind:url,url:s3://b}';
const name = 'prod-20261121T101502Z.db.zst.age';
const inAnyStore = `{kind:stored,storeLocation:{kind:holding,backupName:${name}},name:${name}}`;

describe('SNAPSHOT', () => {
  test.each<[given: string, store: string | undefined, expected: string]>([
    ['prod.db', undefined, '{kind:file,file:prod.db}'],
    ['./latest', undefined, '{kind:file,file:./latest}'],
    [
      'b/prod-20261121T101502Z.inc.zst',
      undefined,
      '{kind:stored,storeLocation:{kind:url,url:./b},name:prod-20261121T101502Z.inc.zst}',
    ],
    [name, undefined, inAnyStore],
    [`snapshot/${name}`, undefined, inAnyStore],
    [`snapshot/${name}`, 's3://b', `{kind:stored,${bucket},name:${name}}`],
    [`./${name}`, undefined, `{kind:file,file:./${name}}`],
    ['snapshot/prod.db', undefined, '{kind:file,file:snapshot/prod.db}'],
    ['s3://b/prod.db', undefined, `{kind:stored,${bucket},name:prod.db}`],
    ['s3://b/latest', undefined, `{kind:stored,${bucket},name:latest}`],
    ['node:///d/prod.db', undefined, '{kind:stored,storeLocation:{kind:url,url:node:///d},name:prod.db}'],
    ['latest', 'offsite', '{kind:stored,storeLocation:{kind:name,name:offsite},name:latest}'],
    ['prod.db.zst.age', 's3://b', `{kind:stored,${bucket},name:prod.db.zst.age}`],
    ['latest', undefined, '{kind:stored,storeLocation:{kind:only},name:latest}'],
    ['s3://b/', undefined, 'bad-snapshot-name, 2'],
    ['s3://prod.db', undefined, 'bad-snapshot-name, 2'],
    ['s3://b/prod.db.json', undefined, 'bad-snapshot-name, 2'],
    ['s3://b/.part', undefined, 'bad-snapshot-name, 2'],
    ['s3://b/prod.db', 'offsite', 'bad-snapshot-name, 2'],
    ['stores/location.test.ts', './test/plugin', '{kind:file,file:test/plugin/stores/location.test.ts}'],
    ['../README.md', './test', 'bad-snapshot-name, 2'],
    ['prod.db', 'Off Site', 'bad-store-name, 2'],
  ])('parses the SNAPSHOT argument %j with --store %j', (given, store, expected) => {
    expect(told(() => parseSnapshotLocation(given, store))).toBe(expected);
  });
});

test('advises store add when it gets a URL instead of a name', () => {
  expect(() => validateStoreName('node:///var/backups')).toThrow(
    expect.objectContaining({ next: expect.stringContaining('store add NAME URL') }),
  );
});
