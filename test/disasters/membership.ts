/** Wrong member lists, alarms, and interrupted operations. */
import { runPlugin } from '../local/run-plugin.ts';
import type { Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

async function addNobody(scene: Scene): Promise<void> {
  await scene.etcdctl('n1', ['member', 'add', 'n4', '--peer-urls=http://127.0.0.1:1', '--learner']);
}

/** Runs a command, and kills it once its output matches. */
async function killed({ cluster }: Scene, words: readonly string[], when: RegExp): Promise<void> {
  await runPlugin([...words, '--yes', '--cluster-name', 'local'], {
    environment: cluster.environment,
    meanwhile: (child, output) =>
      child.stderr?.on('data', () => {
        if (when.test(output.stderr)) child.kill('SIGKILL');
      }),
  });
}

async function fillWithHistory(scene: Scene): Promise<void> {
  const value = 'x'.repeat(500_000);
  try {
    for (;;) await scene.etcdctl('n1', ['put', '/history'], value);
  } catch (thrown) {
    if (!String(thrown).includes('database space exceeded')) throw thrown;
  }
}

export const membership: readonly Disaster[] = [
  {
    symptom: 'A failed join has left a learner behind',
    error: 'etcdserver: too many learner members in cluster',
    members: 1,
    cure: 'Removes it (`member remove`).',
    injure: addNobody,
  },
  {
    symptom: 'A wiped member has started an empty cluster of its own',
    error: 'request cluster ID mismatch',
    members: 3,
    cure: 'Rejoins it (`member rejoin`).',
    injure: async (scene) => {
      await scene.cluster.killAgent('n3');
      await scene.cluster.loseData('n3');
      await scene.configure('n3', (command) =>
        command.map((word) => word.replace(/^--initial-cluster=.*n3=/, '--initial-cluster=n3=')),
      );
      await scene.start('n3');
      await scene.cluster.restartAgent('n3');
      await scene.cluster.untilHealthy('n3');
    },
  },
  {
    symptom: 'A rejoin was interrupted',
    members: 3,
    cure: 'Finishes it (`operation resume`).',
    injure: async (scene) => {
      await scene.cluster.loseData('n3');
      await killed(scene, ['member', 'rejoin', 'n3'], /^\d{4}-.*set-aside/m);
    },
  },
  ...([1, 3] as const).map((members): Disaster => ({
    symptom: 'History has filled the quota',
    error: 'etcdserver: mvcc: database space exceeded',
    members,
    quotaBytes: 8 * 1024 ** 2,
    cure: 'Compacts, defragments and clears the alarm (`defrag`).',
    injure: fillWithHistory,
  })),
];
