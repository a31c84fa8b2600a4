/** Disasters in which the database is at its quota, alone or combined with other faults. */
import type { Disaster } from './disaster.ts';
import { prefix, type Scene } from './scene.ts';

const full = { error: 'etcdserver: mvcc: database space exceeded', quotaBytes: 4 * 1024 ** 2 };
const fillWithHistory = (scene: Scene) => scene.fill(() => '/history');
const flood = (scene: Scene) => scene.fill((count) => `${prefix}flood-${count}`);

export const fullQuota: readonly Disaster[] = [
  ...([1, 3] as const).flatMap((members): Disaster[] => [
    { ...full, symptom: 'History has filled the quota', members, cure: 'Runs `defrag`.', injure: fillWithHistory },
    {
      ...full,
      symptom: 'A flood of objects has filled the quota',
      members,
      cure: 'Doubles the quota (`config set`). You can then remove the objects with [`del`](../guides/maintenance.md#delete-a-flood-of-objects).',
      runs: /config set quota-backend-bytes/,
      injure: flood,
    },
  ]),
  {
    symptom: 'The quota was set below the size of the database',
    error: full.error,
    members: 1,
    cure: 'Raises it (`config set`).',
    injure: async (scene) => {
      await scene.lowerQuota();
      await flood(scene);
    },
  },
  {
    ...full,
    symptom: 'The quota is full, and a member has lost its data',
    members: 3,
    cure: 'Rejoins the member, then raises the quota.',
    injure: async (scene) => {
      await flood(scene);
      await scene.cluster.loseData('n3');
    },
  },
  {
    ...full,
    symptom: 'The quota is full, and two members have lost their data',
    members: 3,
    cure: 'Recovers from the third, then frees the space.',
    lost: 'Writes that only the two members had.',
    injure: async (scene) => {
      await fillWithHistory(scene);
      for (const node of ['n2', 'n3']) await scene.cluster.loseData(node);
    },
  },
  {
    ...full,
    symptom: 'The quota is full, and a machine is gone for good',
    agentsMatter: true,
    members: 3,
    dead: ['n3'],
    cure: 'With `--dead`, removes its member, then frees the space.',
    injure: async (scene) => {
      await fillWithHistory(scene);
      await scene.cluster.powerOff('n3');
    },
  },
];
