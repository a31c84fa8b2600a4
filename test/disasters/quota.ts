/** Disasters that a change of etcd's settings cures. */
import type { Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

/** Writes large objects until etcd refuses. */
async function flood(scene: Scene): Promise<void> {
  for (let number = 0; ; number += 1) {
    const key = `/registry/example.io/reports/default/r${number}`;
    try {
      await scene.etcdctl('n1', ['put', key], 'x'.repeat(400_000));
    } catch (thrown) {
      if (String(thrown).includes('database space exceeded')) return;
      throw thrown;
    }
  }
}

export const quota: readonly Disaster[] = ([1, 3] as const).map((members) => ({
  symptom: 'A flood of objects has filled the quota',
  error: 'etcdserver: mvcc: database space exceeded',
  members,
  quotaBytes: 8_000_000,
  cure: 'Defragments, then doubles the quota. Deleting the flood is left to you: `kubectl etcd del RESOURCE -A --reclaim`.',
  injure: flood,
}));
