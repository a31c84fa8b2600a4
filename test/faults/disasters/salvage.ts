/** Disasters in which the only node loses power and there is no backup. */
import { readdir, rm, writeFile } from 'node:fs/promises';
import { tellsYou, type Disaster } from './disaster.ts';
import { firstLogFile, keyOf, type Scene } from './scene.ts';

const afterPowerCut = (damage: (scene: Scene) => Promise<void>) => async (scene: Scene) => {
  await scene.flushed('n1');
  await scene.powerCut();
  await damage(scene);
};
const cure = 'Restores what `salvage` recovers.';

export const salvaged: readonly Disaster[] = [
  {
    symptom: 'A page of the only database is zeroed, and there is no backup',
    members: 1,
    cure,
    injure: afterPowerCut((scene) => scene.spoil(scene.database('n1'), keyOf(1), 'page')),
  },
  {
    symptom: 'Both meta pages of the only database are destroyed, and there is no backup',
    members: 1,
    cure,
    injure: afterPowerCut((scene) => scene.overwrite(scene.database('n1'), 0, Buffer.alloc(8192))),
  },
  {
    symptom: 'The only database is empty, and there is no backup',
    agentsMatter: true,
    members: 1,
    cure,
    injure: afterPowerCut((scene) => writeFile(scene.database('n1'), '')),
  },
  {
    symptom: 'A record in the log of the only member is damaged, and there is no backup',
    error: 'walpb: crc mismatch',
    members: 1,
    cure,
    injure: async (scene) => {
      const [key = ''] = await scene.write(3);
      await afterPowerCut(async () => scene.spoil(await scene.newest('n1', 'wal'), key, 'bytes'))(scene);
    },
  },
  {
    symptom: 'An older file in the log of the only member is damaged, and there is no backup',
    error: 'walpb: crc mismatch',
    members: 1,
    cure,
    injure: async (scene) => {
      await scene.outgrowFirstLogFile();
      await scene.powerCut();
      await scene.spoil(scene.path('n1', firstLogFile), keyOf(25), 'bytes');
    },
  },
  {
    symptom: 'An older file in the log of the only member was deleted, and there is no backup',
    error: 'wal: file not found',
    members: 1,
    cure,
    runs: /^Ran: kubectl etcd salvage --restore --exact\n$/,
    injure: async (scene) => {
      // Without another raft snapshot, etcd keeps needing the first file.
      await scene.powerCut();
      await scene.configure('n1', (command) => [...command, '--snapshot-count=10000']);
      await scene.start();
      await scene.cluster.untilEtcdHealthy('n1');
      await scene.outgrowFirstLogFile();
      await scene.powerCut();
      await rm(scene.path('n1', firstLogFile));
      await scene.crash();
    },
  },
  {
    symptom: 'The only member is stopped, and a log file that it no longer needs was deleted',
    members: 1,
    cure: 'Runs `member start`.',
    runs: /^Ran: kubectl etcd member start n1\n$/,
    injure: async (scene) => {
      await scene.outgrowFirstLogFile();
      await scene.powerCut();
      await rm(scene.path('n1', firstLogFile));
    },
  },
  {
    symptom: 'The raft snapshots of the only member were deleted',
    error: 'wal: file not found',
    members: 1,
    cure: tellsYou,
    person: /exits with an error about its data/,
    advised: ['salvage', '--restore'],
    injure: async (scene) => {
      await scene.outgrowFirstLogFile();
      await scene.powerCut();
      // etcd deletes old log files too, once it has five newer ones.
      await rm(scene.path('n1', firstLogFile));
      const folder = 'data/member/snap';
      for (const name of await readdir(scene.path('n1', folder))) {
        if (name.endsWith('.snap')) await rm(scene.path('n1', `${folder}/${name}`));
      }
      await scene.crash();
    },
  },
];
