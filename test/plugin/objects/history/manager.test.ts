import { expect, test } from '@jest/globals';
import { KeyHistoryTimeline } from '../../../../plugin/objects/history/timeline.ts';
import { describeVersions, fieldManagerOf } from '../../../../plugin/objects/history/versions.ts';

const entry = (manager: string, second: number, section: string) => {
  return { manager, time: `2026-01-01T00:00:0${second}Z`, fieldsV1: { [`f:${section}`]: {} } };
};
const [anna, controller] = [entry('anna', 1, 'spec'), entry('controller', 1, 'status')];
const rival = entry('bot', 1, 'spec');

test.each([
  [
    'the field manager with the latest entry',
    [entry('anna', 2, 'spec'), controller],
    [anna, controller],
    'spec.replicas',
    'anna',
  ],
  ['a field manager whose entry is new, even within the same second', [rival, anna], [anna], 'spec.paused', 'bot'],
  [
    'the field manager that owns the changed field',
    [controller, anna],
    [controller, anna],
    'status.replicas',
    'controller',
  ],
  ['both field managers if either could have made it', [anna, rival], [anna, rival], 'spec.replicas', 'anna or bot'],
  ['nobody if the object has no managedFields', [], [], 'spec.replicas', undefined],
])('attributes a change to %s', (_, now, before, path, expected) => {
  const [object, old] = [now, before].map((managedFields) => ({ metadata: { managedFields } }));
  expect(fieldManagerOf(object, old, [`${path}: 1 -> 2`])).toBe(expected);
});

test.each([
  ['ConfigMap', 'data.word: "hunter1" -> "hunter2"'],
  ['Secret', 'data.word: changed'],
])('describes a change to a %s as %s', async (kind, expected) => {
  const timeline = new KeyHistoryTimeline();
  const changes = [1, 2].map((revision) => ({ key: 'key', revision, value: () => Buffer.alloc(0) }));
  timeline.add({ kind: 'etcd', name: 'n1', span: { from: 1, to: 2, isWhole: true } }, changes);
  const rows = await describeVersions(timeline, 'key', 0, ({ revision }) =>
    Promise.resolve(Buffer.from(JSON.stringify({ apiVersion: 'v1', kind, data: { word: `hunter${revision}` } }))),
  );
  expect(rows.at(-1)?.changes).toEqual([expected]);
});
