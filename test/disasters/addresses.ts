import type { Disaster } from './disaster.ts';

export const addresses: readonly Disaster[] = [
  {
    symptom: "All members have new peer addresses, which only etcd's flags know",
    members: 3,
    cure: 'Runs `readdress`: the member with the newest data starts at its new address, and the others copy from it.',
    injure: async (scene) => {
      await scene.powerCut();
      for (const [at, node] of scene.nodes.entries())
        await scene.configure(node, (command) =>
          command.map((word) =>
            word.includes('-peer-urls=') ? word.replace('127.0.0.1', `127.0.0.1${at + 1}`) : word,
          ),
        );
      await scene.start();
    },
  },
];
