import { expect, test } from '@jest/globals';
import { judgeAlarms } from '../../../../plugin/commands/alarm/judge-alarms.ts';
import { member, inspected, type Change } from '../doctor/inspections.ts';

const names = ['cp1', 'cp2', 'cp3'];
const gib = 1024 ** 3;
const hash = (value: number, revision = 900) => ({ revision, hash: value, compactRevision: 800 });
const raised = (error: string, dbSizeBytes = gib): Change => ({
  member: member(0, names, { errors: [error], dbSizeBytes }),
});
/** etcd prints member ids in decimal: 40961 is a001, the member on cp1. */
const noSpace = 'memberID:40961 alarm:NOSPACE ';
const corrupt = 'memberID:40961 alarm:CORRUPT ';
const quotaBytes = 2 * gib;

test.each<[string, Change, Partial<ReturnType<typeof judgeAlarms>[number]>]>([
  ['at its quota', raised(noSpace, quotaBytes), { node: 'cp1', isOver: false, next: 'kubectl etcd defrag' }],
  ['below it again', raised(noSpace, gib), { node: 'cp1', isOver: true, next: null }],
  ['of a member that has left', raised('memberID:9 alarm:NOSPACE', quotaBytes), { node: null, isOver: true }],
  ['data that was not compared', raised(corrupt), { isOver: false, next: 'kubectl etcd doctor' }],
  ['an unknown alarm', raised('memberID:40961 alarm:TIRED'), { isOver: false }],
])('judges whether an alarm can be cleared: %s', (_, change, expected) => {
  expect(judgeAlarms(inspected([change]))).toEqual([expect.objectContaining(expected)]);
});

test.each([
  ['equal', [hash(7), hash(7), hash(7)], true],
  ['one differs', [hash(8), hash(7), hash(7)], false],
  ['one is unknown', [hash(7), hash(7), undefined], false],
  ['equal, at different revisions', [hash(7), hash(7), hash(7, 901)], false],
])("uses the members' hashes to judge whether a CORRUPT alarm can be cleared: %s", (_, hashes, isOver) => {
  const inspection = inspected([raised(corrupt)]);
  const nodes = inspection.nodes.map((node, at) => ({ ...node, hash: hashes[at] }));
  expect(judgeAlarms({ ...inspection, nodes })).toEqual([expect.objectContaining({ isOver })]);
});
