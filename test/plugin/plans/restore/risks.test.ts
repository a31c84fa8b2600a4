/** What a person has to know before agreeing, though nothing forbids the restore. */
import { expect, test } from '@jest/globals';
import { risksOf } from '../../../../plugin/plans/restore/risks.ts';
import { readyOf, snapshotWith, surveyOf } from './facts.ts';

const gib = 1024 ** 3;
const snapshot = snapshotWith({ sizeBytes: gib });

test('all is well: nothing is said', () => {
  expect(risksOf([readyOf(surveyOf('cp1')), readyOf(surveyOf('cp2'))], snapshot)).toEqual([]);
});

test('an agent that lives in its pod alone does not come back from a reboot in the middle of the restore', () => {
  const inPod = 'systemctl restart kubectl-etcd-agent.service failed on the host';
  expect(risksOf([readyOf(surveyOf('cp1')), readyOf(surveyOf('cp2', { inPod }))], snapshot)).toEqual([
    expect.stringMatching(/^cp2: its agent ends with its pod.*systemctl restart/),
  ]);
});

/** The restore writes 1.25 GiB of data, and 2 GiB into its own folder. */
test.each<[what: string, freeGib: number, more: object, warns: boolean]>([
  ['enough stays free', 21, {}, false],
  ['what the restore writes brings it below', 20, {}, true],
  ['what it writes is on other disks', 20, { hasData: false, hasState: false }, false],
  ['little is free without it', 16, { hasData: false, hasState: false }, true],
])('the kubelet would delete the images of what is stopped: %s', (_what, freeGib, more, warns) => {
  const imageDisk = { totalBytes: 100 * gib, freeBytes: freeGib * gib, hasData: true, hasState: true, ...more };
  const risks = risksOf([readyOf(surveyOf('cp1', { imageDisk }))], snapshot);
  expect(risks).toEqual(
    warns ? [expect.stringMatching(/^cp1: the kubelet may delete the images.*; free .*iB more first/)] : [],
  );
});
