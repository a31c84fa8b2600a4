import { expect, test } from '@jest/globals';
import { setAsideId } from '../../../../core/data/snapshot/answers.ts';
import { currentHistories, readHistories } from '../../../../core/data/snapshot/stored-histories.ts';
import { WritingCluster, type NumberedBackup } from '../../../support/suites/histories.ts';

type Story = (old: WritingCluster, fresh: WritingCluster) => NumberedBackup[];

const cluster = (name: string, uid = 'uid-1', etcdClusterId = 'ab') => ({ cluster: { name, uid, etcdClusterId } });

function restarts(writer: WritingCluster, count: number): void {
  for (let index = 0; index < count; index += 1) {
    writer.restart();
    writer.backUp('expired', 0);
  }
}

function fork(old: WritingCluster, hour: number, between = () => {}): NumberedBackup[] {
  const shared = old.backUp('shared', 0);
  const copy = old.clone();
  between();
  return [shared, old.backUp('a', 1), copy.backUp('b', hour)];
}

function answered(writer: WritingCluster, about: NumberedBackup): WritingCluster {
  writer.history = { ...writer.history, answers: [{ id: setAsideId(about), number: 1 }] };
  return writer;
}

const yearHours = 365 * 24;

const stories: [what: string, current: string, story: Story][] = [
  [
    'many restarts',
    'b',
    (old) => {
      const first = old.backUp('a', 0);
      restarts(old, 40);
      return [first, old.backUp('b', 1)];
    },
  ],
  ['a reinstall a year ago', 'b a', (old, fresh) => [old.backUp('a', 0), fresh.backUp('b', yearHours)]],
  [
    'a reinstall and an answer',
    'b',
    (old, fresh) => {
      const last = old.backUp('a', 0);
      return [last, answered(fresh, last).backUp('b', 1)];
    },
  ],
  [
    'an answer about a writer that goes on',
    'c b',
    (old, fresh) => {
      const last = old.backUp('a', 0);
      return [last, answered(fresh, last).backUp('b', 1), old.backUp('c', 2)];
    },
  ],
  [
    'a new cluster on the same agents',
    'b a',
    (old) => [old.backUp('a', 0), old.backUp('b', 2_000, cluster('prod', 'uid-2'))],
  ],
  [
    "an answer about another cluster's last installation",
    'c',
    (old, fresh) => {
      const last = new WritingCluster().backUp('b', 1);
      return [old.backUp('a', 0), last, answered(fresh, last).backUp('c', 2, cluster('prod', 'uid-2'))];
    },
  ],
  [
    'a rebuild from an older backup',
    'c',
    (old) => {
      const source = old.backUp('a', 0);
      return [source, old.backUp('b', 1), WritingCluster.rebuiltFrom(source, 2).backUp('c', 3)];
    },
  ],
  [
    'a rebuild under another name',
    'c b',
    (old) => {
      const source = old.backUp('a', 0);
      return [source, old.backUp('b', 1), WritingCluster.rebuiltFrom(source, 2).backUp('c', 3, cluster('staging'))];
    },
  ],
  ['a fork whose other side stopped a year ago', 'b a', (old) => fork(old, yearHours)],
  ['an image from many restarts ago', 'b a', (old) => fork(old, 2, () => restarts(old, 40))],
];

test.each(stories)('after %s, the current histories end with: %s', (_what, current, story) => {
  const backups = story(new WritingCluster(), new WritingCluster());
  const moved = backups.map((backup) => ({ ...backup, modifiedAt: '2028-01-01T00:00:00Z' })).toReversed();
  for (const store of [backups, moved]) {
    expect(
      currentHistories(readHistories(store))
        .map(({ head }) => head.name)
        .join(' '),
    ).toBe(current);
  }
});
