/** Classifies errors of etcd 3.4 to 3.7, Go and bbolt. A wrong guess could cost a member its data. */
import { expect, test } from '@jest/globals';
import { returnsWithData, repairsFor, whyStopped } from '../../../../plugin/commands/doctor/why-stopped.ts';
import { certificate, certificates, details, exits, inDays } from './inspections.ts';

const lastWords: [string, string][] = [
  ['walpb: crc mismatch', 'data-damaged'],
  ['checkInitialHashKV failed: cp2 found data inconsistency with peers', 'data-damaged'],
  [
    'failed to recover v3 backend from snapshot: failed to find database snapshot file (snap: snapshot file doesn’t exist)'.replace(
      '’',
      "'",
    ),
    'data-damaged',
  ],
  ['tocommit(29) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?', 'data-damaged'],
  ['freepages: failed to get all reachable pages (page 5: multiple references)', 'data-damaged'],
  ['page 3 already freed', 'data-damaged'],
  ['assertion failed: Page expected to be: 5, but self identifies as 0', 'data-damaged'],
  ['invalid database', 'data-damaged'],
  ['write /var/lib/etcd/member/wal/0.tmp: no space left on device', 'disk-full'],
  ['failed to create WAL: open /var/lib/etcd/member/wal.tmp: read-only file system', 'disk-full'],
  ['the member has been permanently removed from the cluster', 'not-a-member'],
  ['member 8e9e05c52164694d has already been bootstrapped', 'not-a-member'],
  ['discovery failed: error validating peerURLs: member count is unequal', 'not-a-member'],
  ['listen tcp 10.0.0.11:2380: bind: address already in use', 'port'],
  ['failed to open WAL: fileutil: file already locked', 'port'],
  ['open /etc/kubernetes/pki/etcd/server.crt: no such file or directory', 'certificates'],
  ['tls: failed to find any PEM data in certificate input', 'certificates'],
  ['tls: private key does not match public key', 'certificates'],
  ['killed: out of memory', 'memory'],
  ["failed to nodeToMember: raftAttributes key doesn't exist", 'version'],
  ['discovery failed: membership: too many learner members in cluster', 'version'],
  ['invalid downgrade; server version is lower than determined cluster version', 'version'],
  ['discovery failed: version "3.7.0" is not supported', 'version'],
  ['discovery failed: detected disallowed custom content in v2store for stage --v2-deprecation=write-only', 'version'],
  // Specific to 3.4.
  ['read wal error (unexpected EOF) and cannot be repaired', 'data-damaged'],
  ['cannot open database at /var/lib/etcd/member/snap/db (file size too small 0)', 'data-damaged'],
  ['cluster cannot be downgraded (current version: 3.4.23 is lower than determined cluster version: 3.5).', 'version'],
  ['stopped by a signal', 'stopped'],
  ['an unknown message', 'stopped'],
];

test.each(lastWords)('diagnoses the log line "%s" as %s', (words, ailment) => {
  const stopped = whyStopped(details(0, exits(words)));
  expect(stopped).toMatchObject({ ailment });
  expect(stopped?.text).toContain(words);
});

test('advises another etcd version and keeps the data', () => {
  const node = details(0, exits('invalid downgrade; server version is lower than determined cluster version'));
  const stopped = whyStopped(node);
  expect(stopped && repairsFor('cp1', stopped, node)).toEqual([
    'on cp1: go back to the newer etcd version that ran before; its data is intact',
  ]);
  expect(returnsWithData('version')).toBe(true);
});

test('never treats an unknown error as data loss', () => {
  expect(returnsWithData('stopped')).toBe(true);
});

test.each([
  ['finds no problem if etcd answers', details(0), undefined],
  [
    "reports an unresponsive etcd if the process runs but doesn't answer",
    details(0, { ...exits('x'), process: { state: 'running' } }),
    'silent',
  ],
  [
    'blames missing data if the data directory is empty, whatever the log says',
    details(0, exits('x', { disk: { dataDir: '/d', totalBytes: 9e9, freeBytes: 5e9, hasMember: false } })),
    'data-missing',
  ],
  [
    'blames a full disk even if the log names another error',
    details(
      0,
      exits('context deadline exceeded', { disk: { dataDir: '/d', totalBytes: 9e9, freeBytes: 0, hasMember: true } }),
    ),
    'disk-full',
  ],
  [
    'blames the certificates if etcd runs with an expired certificate',
    details(0, {
      ...exits('x'),
      process: { state: 'running' },
      certificates: certificates(certificate('etcd-server', { notAfter: inDays(-1) })),
    }),
    'certificates',
  ],
  [
    'blames damaged data rather than an expired certificate if both are present',
    details(
      0,
      exits('walpb: crc mismatch', {
        certificates: certificates(certificate('etcd-server', { notAfter: inDays(-1) })),
      }),
    ),
    'data-damaged',
  ],
  [
    'blames an open operation that keeps etcd stopped',
    details(0, exits('stopped by a signal', { openOperation: { id: 'r-1', title: 't', by: 'b', undoing: false } })),
    'operation',
  ],
  [
    'blames missing data if the agent keeps etcd stopped for that reason',
    details(0, exits('not a directory', { keptStopped: { reason: 'data-gone', what: 'there is no data' } })),
    'data-missing',
  ],
  ['blames a fence that keeps etcd stopped', details(0, exits('stopped by a signal', { fencedBy: 'r-1' })), 'fenced'],
  [
    'blames a missing manifest',
    details(0, { ...exits('x'), etcd: undefined, noEtcd: { reason: 'etcd-not-found', what: 'none' } }),
    'no-manifest',
  ],
])('whyStopped %s', (_, seen, ailment) => {
  const plain = JSON.parse(JSON.stringify(seen)) as typeof seen;
  expect(whyStopped(plain)?.ailment).toBe(ailment);
});
