import { expect, test } from '@jest/globals';
import { findRepeatedErrors, findSlowSyncs, readRecentLog } from '../../../agent/control-plane/evidence/recent-log.ts';
import { errorForPod } from '../../../agent/control-plane/log-errors.ts';
import { etcdPod } from '../control/etcd-pod.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const klog = (text: string, level = 'E') => `${level}1231 10:00:00.000000       1 a.go:1] ${text}`;
/** One line a second, the last of them `ago` seconds before the time 0. */
const repeat = (count: number, ago: number, text: (at: number) => string) =>
  Array.from({ length: count }, (_, at) => ({ atMs: (at + 1 - count - ago) * 1000, text: text(at) }));
const pod = { ...etcdPod, file: '/m/etcd.yaml' };

test('counts errors by their cause, and skips routine ones and those that have ended', () => {
  const log = [
    ...repeat(50, 200, () => klog('over long ago')),
    ...repeat(3, 10, (at) => klog(`"Failed to watch" err="list ${'abc'.charAt(at)} with password hunter2: no route"`)),
    ...repeat(9, 1, () => '{"level":"warn","msg":"rejected connection","error":"EOF"}'),
    ...repeat(1, 0, () => klog('a single warning', 'W')),
    ...[1, 2].flatMap(() => repeat(1, 0, () => klog('twice at the start', 'W'))),
    ...repeat(9, 0, () => klog('all is well', 'I')),
  ];
  expect(findRepeatedErrors(log, 0)).toEqual([
    { text: 'Failed to watch: list c with password (hidden): no route', count: 3, withinMs: 2_000 },
  ]);
});

test("reads the last minutes of a pod's log in CRI's and Docker's format", async () => {
  const [old, now] = [3_600_000, 0].map((ago) => new Date(Date.now() - ago).toISOString());
  await using scratch = await scratchRoot({
    '/var/log/pods/kube-system_etcd-cp1_1/etcd/0.log': `${old} stderr F old\n${now} stderr P a\n${now} stderr F b\n{"log":"c\\n","time":"${now}"}\n`,
  });
  const log = await readRecentLog({ runsAs: pod }, { node: 'cp1', root: scratch.root, run: () => Promise.resolve('') });
  expect(log.map(({ text }) => text).filter(Boolean)).toEqual(['ab', 'c']);
});

const slow = () => '{"level":"warn","msg":"slow fdatasync","took":"2.5s","expected-duration":"1s"}';
test.each([
  ['slow now', repeat(8, 0, slow), { count: 8, longestMs: 2_500 }],
  [
    'slow under etcd 3.4',
    repeat(1, 0, () => 'W | wal: sync duration of 1m2s, expected less than 1s'),
    { count: 1, longestMs: 62_000 },
  ],
  ['stalled briefly', repeat(2, 0, slow), undefined],
  ['fast again', repeat(8, 60, slow), undefined],
])('judges a disk that is %s', (_, log, expected) => {
  expect(findSlowSyncs(log, 0)).toEqual(expected);
});

const syncError = (kind: string) =>
  klog(
    String.raw`"Error syncing pod, skipping" err="failed to \"StartContainer\" for \"etcd\" with ${kind}: \"it broke\"" pod="kube-system/etcd-cp1"`,
  );
test.each([
  ['an error of an unknown kind', [syncError('NewError')], 'NewError: it broke'],
  ["the runtime's error", ['time="1" level=error msg="RunPodSandbox for etcd-cp1 failed" error="no runc"'], 'no runc'],
  ['nothing once the program has run', [syncError('NewError'), syncError('CrashLoopBackOff')], undefined],
  ['nothing from before a restart', [syncError('NewError'), 'Started kubelet.service.'], undefined],
  ['nothing about other files and pods', [klog('bad /m/etcd.yaml.bak of backup-etcd-cp1')], undefined],
  ['nothing about the API server', [klog('"Failed creating a mirror pod" err="refused" pod="etcd-cp1"')], undefined],
])('quotes for a pod: %s', (_, lines, expected) => {
  expect(errorForPod(pod, lines)).toBe(expected);
});
