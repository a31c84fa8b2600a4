import { expect, jest, test } from '@jest/globals';
import { clusterOf } from '../../../plugin/cluster/cluster.ts';
import * as inspecting from '../../../plugin/cluster/inspect.ts';
import { asText } from '../../support/local/as-text.ts';
import { member, inspected, type Change } from '../diagnosis/inspections.ts';

const inspect = jest.fn<typeof inspecting.inspect>();
jest.unstable_mockModule('../../../plugin/cluster/inspect.ts', () => ({ ...inspecting, inspect }));
const { assessAlarms, proposeDisarm } = await import('../../../plugin/repairs/alarms.ts');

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

test.each<[string, Change, Partial<ReturnType<typeof assessAlarms>[number]>]>([
  [
    'a NOSPACE alarm cannot be cleared while the database is at its quota',
    raised(noSpace, quotaBytes),
    { node: 'cp1', isOver: false, next: 'kubectl etcd defrag' },
  ],
  [
    'a NOSPACE alarm can be cleared once the database is below its quota',
    raised(noSpace, gib),
    { node: 'cp1', isOver: true, next: null },
  ],
  [
    'a NOSPACE alarm can be cleared if its member has left the cluster',
    raised('memberID:9 alarm:NOSPACE', quotaBytes),
    { node: null, isOver: true },
  ],
  [
    "a CORRUPT alarm cannot be cleared before the members' data has been compared",
    raised(corrupt),
    { isOver: false, next: 'kubectl etcd doctor' },
  ],
  ['an alarm of an unknown type cannot be cleared', raised('memberID:40961 alarm:TIRED'), { isOver: false }],
])('%s', (_, change, expected) => {
  expect(asText(assessAlarms(inspected([change])))).toEqual([expect.objectContaining(expected)]);
});

test.each([
  ['can be cleared if all members have the same hash', [hash(7), hash(7), hash(7)], true],
  ['cannot be cleared if one member has a different hash', [hash(8), hash(7), hash(7)], false],
  ["cannot be cleared if one member's hash is unknown", [hash(7), hash(7), undefined], false],
  ['cannot be cleared if the equal hashes are from different revisions', [hash(7), hash(7), hash(7, 901)], false],
])('a CORRUPT alarm %s', (_, hashes, isOver) => {
  const inspection = inspected([raised(corrupt)]);
  const nodes = inspection.nodes.map((node, at) => ({ ...node, hash: hashes[at] }));
  expect(assessAlarms(clusterOf({ ...inspection, nodes }))).toEqual([expect.objectContaining({ isOver })]);
});

test('`alarm disarm` refuses while the cause of every alarm remains', async () => {
  const propose = (change: Change) => {
    inspect.mockResolvedValue(inspected([change]));
    const open = () => Promise.resolve({ cluster: { name: 'prod' }, nodes: [] });
    return proposeDisarm({}, {
      open,
      signal: new AbortController().signal,
      progress: { wait: () => undefined },
      consent: {},
    } as never);
  };
  expect(await propose(raised(noSpace, quotaBytes))).toMatchObject({
    failure: { reason: 'alarm-not-over', node: 'cp1' },
  });
  expect(await propose(raised(corrupt))).toMatchObject({ failure: { reason: 'alarm-not-over' } });
  expect(await propose(raised(noSpace, gib))).not.toHaveProperty('failure');
});
