import { expect, test } from '@jest/globals';
import { KeyHistoryTimeline } from '../../../../plugin/objects/history/timeline.ts';
import { fieldManagerOf } from '../../../../plugin/objects/history/field-manager.ts';
import { describeVersions } from '../../../../plugin/objects/history/versions.ts';

const entry = (manager: string, second: number | undefined, spec: object) => ({
  manager,
  time: second && `2026-01-01T00:00:0${second}Z`,
  fieldsV1: { 'f:spec': spec },
});
const version = (spec: object, ...managedFields: object[]) => ({ metadata: { managedFields }, spec });
const replicas = { 'f:replicas': {} };
const [helm, controller] = [entry('helm', 1, { 'f:resources': {} }), entry('controller', 5, { 'f:other': {} })];
const scale = entry('kubectl', undefined, replicas);
const image = (name: string) => ({ 'f:containers': { [`k:{"name":"${name}"}`]: { '.': {}, 'f:image': {} } } });
const containers = (tag: string) => ({
  containers: [
    { name: 'a', image: 'a' },
    { name: 'b', image: tag },
  ],
});
const imageOwners = [entry('anna', 1, image('a')), entry('bot', 1, image('b'))];

test.each<[what: string, before: object | undefined, after: object, manager: string | undefined]>([
  ['the creator', undefined, version({}, helm), 'helm'],
  [
    'kubectl scale, which records no time',
    version({ replicas: 2 }, controller),
    version({ replicas: 3 }, controller, scale),
    'kubectl',
  ],
  [
    'a second kubectl scale, which changes no entry',
    version({ replicas: 3 }, controller, scale),
    version({ replicas: 4 }, controller, scale),
    'kubectl',
  ],
  [
    "the owner of a list's item",
    version(containers('1'), ...imageOwners),
    version(containers('2'), ...imageOwners),
    'bot',
  ],
  [
    'the manager that removed a field',
    version({ replicas: 2 }, controller, entry('anna', 1, replicas)),
    version({}, controller, entry('anna', 2, {})),
    'anna',
  ],
  ["nobody for a pod's binding", version({}, helm), version({ nodeName: 'n1' }, helm), undefined],
  [
    'nobody for a field in an empty map',
    version({ resources: {} }, helm),
    version({ resources: { a: 1 } }, helm),
    undefined,
  ],
  ['nobody if two managers wrote', version({ replicas: 2 }), version({ replicas: 3 }, controller, scale), undefined],
  ['nobody without managedFields', version({ replicas: 2 }), version({ replicas: 3 }), undefined],
])('names %s', (_, before, after, manager) => {
  expect(fieldManagerOf(after, before)).toBe(manager);
});

test('names nobody for the earliest known version, or if versions are missing in between', async () => {
  const timeline = new KeyHistoryTimeline();
  for (const revision of [5, 9]) {
    const changes = [{ key: 'key', revision, value: () => Buffer.alloc(0) }];
    timeline.add(
      { kind: 'backup', name: `${revision}`, span: { from: revision, to: revision, isWhole: true } },
      changes,
    );
  }
  const rows = await describeVersions(timeline, 'key', 0, ({ revision }) =>
    Promise.resolve(
      Buffer.from(JSON.stringify({ apiVersion: 'v1', kind: 'A', ...version({ replicas: revision }, scale) })),
    ),
  );
  expect(rows.map(({ manager }) => manager)).toEqual([null, null]);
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
