import { expect, test } from '@jest/globals';
import { parseEndpointFlag, parseFromFlag } from '../../../../plugin/commands/rebuild/parse-flags.ts';

test.each([
  ['new.example.com:8443', 'new.example.com:8443'],
  // The port is added because a kubelet would otherwise try 443.
  ['new.example.com', 'new.example.com:6443'],
  ['10.0.0.21', '10.0.0.21:6443'],
  ['[fd00::21]:6443', '[fd00::21]:6443'],
])('parses --endpoint %s as %s', (given, endpoint) => {
  expect(parseEndpointFlag(given)).toBe(endpoint);
});

test.each(['new:99999', 'https://new:6443', 'new:', '', 'a b'])('rejects --endpoint "%s" as a usage error', (given) => {
  expect(() => parseEndpointFlag(given)).toThrow(expect.objectContaining({ exit: 2 }));
});

test.each([
  ['a folder', import.meta.dirname],
  ['a database in an archive', `${import.meta.filename}::monday/snapshot.db`],
  ["a cron job's file in a bucket", 's3://bucket/etcd/nightly.db.gz'],
  ["k3s's file in a bucket", 's3://bucket/etcd-snapshot-cp1-1798518689'],
  ['a point in time', 's3://bucket/etcd/latest@2h'],
])('--snapshot passes on %s as it is', (_, snapshotRef) => {
  expect(parseFromFlag(snapshotRef)).toEqual({ snapshotRef });
});

test.each(['offsite', 's3://bucket/prod', 's3://example.backup'])('--snapshot %s means the latest there', (store) => {
  expect(parseFromFlag(store)).toEqual({ snapshotRef: 'latest', store });
});
