/** Disasters that can only be repaired from a backup, or after the user declares a machine dead. */
import { access } from 'node:fs/promises';
import { until } from '../../lab/command.ts';
import { done } from '../../support/local/expect-code.ts';
import type { Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

const restores = 'Runs `restore latest`.';
const sinceBackup = 'Everything written since that backup.';

async function restoreOwnSnapshot(scene: Scene): Promise<void> {
  done(await scene.plugin('restore', scene.ownSnapshot, '--yes', '--cluster-name', 'local'));
}

export const lostMachines: readonly Disaster[] = [
  {
    symptom: 'Two machines are gone for good',
    agentsMatter: true,
    members: 3,
    dead: ['n2', 'n3'],
    cure: 'With `--dead`, runs `recover`.',
    lost: 'Writes that only the two had.',
    injure: async (scene) => {
      for (const node of ['n2', 'n3']) await scene.cluster.powerOff(node);
    },
  },
  {
    symptom: 'Two machines that were declared dead come back with newer data',
    members: 3,
    cure: 'Runs `member rejoin`.',
    lost: 'Writes that only the two had.',
    runs: /member rejoin n2 --allow-data-loss/,
    needsAgents: true,
    injure: async (scene) => {
      await scene.powerCut('n1');
      await scene.cluster.untilHealthy('n2', 'n3');
      scene.mayLose(await scene.write(3, 'n2'));
      for (const node of ['n2', 'n3']) await scene.cluster.powerOff(node);
      done(await scene.plugin('recover', '--dead', 'n2,n3', '--yes', '--cluster-name', 'local'));
      for (const node of ['n2', 'n3']) {
        await scene.cluster.restartAgent(node);
        const isFenced = () => access(scene.path(node, 'state/fence.json')).then(() => true as const, String);
        await until(`${node} to be fenced`, isFenced, { timeoutMs: 30_000 });
      }
    },
  },
  ...([1, 3] as const).map((members): Disaster => ({
    symptom: 'All data is gone, and there is a backup',
    members,
    cure: restores,
    lost: sinceBackup,
    afterwards: { person: /kubectl etcd restore SNAPSHOT/, byHand: restoreOwnSnapshot },
    injure: async (scene) => {
      await scene.backUp();
      scene.mayLose(await scene.write(2));
      for (const node of scene.nodes) await scene.cluster.loseData(node);
    },
  })),
  {
    symptom: 'The only remaining member has older data than the newest backup',
    members: 3,
    cure: restores,
    lost: sinceBackup,
    afterwards: { person: /stopped before kubectl etcd recover, which loses/, byHand: restoreOwnSnapshot },
    runs: /restore latest/,
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
      await scene.write(5);
      await scene.backUp();
      for (const node of ['n1', 'n2']) await scene.cluster.loseData(node);
    },
  },
  {
    symptom: 'All data is gone, and no store has a backup',
    agentsMatter: true,
    members: 1,
    cure: 'Asks you for a snapshot, and never starts an empty etcd.',
    lostByHand: 'Everything written since your snapshot. Without one, everything.',
    person: /kubectl etcd restore SNAPSHOT[^]*look for a copy[^]*only if there is no copy/,
    injure: (scene) => scene.cluster.loseData('n1'),
  },
];
