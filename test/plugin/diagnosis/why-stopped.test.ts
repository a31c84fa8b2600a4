/** Tests why doctor thinks that etcd is down. A wrong guess could cost a member its data. */
import { expect, test } from '@jest/globals';
import { diagnoseStoppedMember } from '../../../plugin/diagnosis/why-stopped.ts';
import { certificate, certificates, details, exits, found, inDays, inspected } from './inspections.ts';
import { lastWords } from './last-words.ts';

test.each(lastWords)('quotes the log line "%s", and gives a hint', (words, hint) => {
  const { what, commands } = found(inspected([undefined, undefined, exits(words)]), 'member-down');
  expect(what).toContain(words);
  expect(commands.join('\n')).toContain(hint);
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
    'an operation keeps it stopped',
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
])('whyStopped %s', (_, seen, cause) => {
  const plain = JSON.parse(JSON.stringify(seen)) as typeof seen;
  expect(diagnoseStoppedMember(plain)?.cause).toBe(cause);
});
