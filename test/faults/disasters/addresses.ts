/** Disasters in which etcd's addresses change. on-lab.ts covers machines that really move. */
import type { Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

async function move(scene: Scene, nodes: readonly string[]): Promise<void> {
  await scene.powerCut();
  for (const [at, node] of nodes.entries()) {
    await scene.configure(node, (command) =>
      command.map((word) => (word.includes('-peer-urls=') ? word.replace('127.0.0.1', `127.0.0.1${at + 1}`) : word)),
    );
  }
  await scene.start();
}

export const addresses: readonly Disaster[] = [
  {
    symptom: 'The only member has a new address',
    members: 1,
    cure: 'Runs `readdress`.',
    injure: (scene) => move(scene, scene.nodes),
  },
  {
    symptom: 'One member has a new address',
    agentsMatter: true,
    members: 3,
    cure: 'Runs `readdress`.',
    injure: (scene) => move(scene, scene.nodes.slice(-1)),
  },
  {
    symptom: 'All members have new addresses',
    members: 3,
    cure: 'Runs `readdress`.',
    injure: (scene) => move(scene, scene.nodes),
  },
];
