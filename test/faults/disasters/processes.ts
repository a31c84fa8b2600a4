/** Disasters in which members are down although their data is intact. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmod, readFile, symlink, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { tellsYou, type Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

const starts = 'Runs `member start`.';

function onOneAndThree(disaster: Omit<Disaster, 'members'>): Disaster[] {
  return [
    { ...disaster, members: 1 },
    { ...disaster, members: 3 },
  ];
}

/** Makes n1's etcd run as the user `nobody` from its next start, then breaks the permissions of its data. */
function asNobody(spoil: (data: string) => unknown): Disaster['injure'] {
  return async (scene: Scene) => {
    await scene.powerCut('n1');
    const wrapper = scene.path('n1', 'etcd');
    const etcd = join(scene.etcdDirectory, 'etcd');
    const script = `#!/bin/sh\nexec setpriv --reuid=65534 --regid=65534 --clear-groups ${etcd} "$@"\n`;
    await writeFile(wrapper, script, { mode: 0o755 });
    for (const tool of ['etcdctl', 'etcdutl']) await symlink(join(scene.etcdDirectory, tool), scene.path('n1', tool));
    await scene.configure('n1', ([, ...flags]) => [wrapper, ...flags]);
    execFileSync('chown', ['-R', '65534:65534', scene.path('n1', 'data')]);
    await spoil(scene.path('n1', 'data'));
    await scene.crash('n1');
  };
}

const toRoot = (path: string) => execFileSync('chown', ['-R', '0:0', path]);
const denied = { error: 'permission denied', needsRoot: true, cure: 'Runs `member start`.' } as const;

export const stoppedMembers: readonly Disaster[] = [
  ...onOneAndThree({ symptom: 'etcd was killed', cure: starts, injure: async (scene) => scene.powerCut('n1') }),
  { symptom: 'Two members were killed', members: 3, cure: starts, injure: async (scene) => scene.powerCut('n1', 'n2') },
  { symptom: 'All members were killed', members: 3, cure: starts, injure: async (scene) => scene.powerCut() },
  ...onOneAndThree({
    symptom: 'etcd hangs',
    error: 'context deadline exceeded',
    cure: 'Runs `member start`.',
    injure: (scene) => Promise.resolve(void scene.cluster.member('n1').etcd.kill('SIGSTOP')),
  }),
  {
    symptom: 'A stopped member still has --force-new-cluster',
    agentsMatter: true,
    members: 3,
    cure: 'Runs `member start`.',
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.configure('n3', (command) => [...command, '--force-new-cluster=true']);
    },
  },
  ...onOneAndThree({
    ...denied,
    symptom: 'The database belongs to root',
    injure: asNobody((data) => toRoot(join(data, 'member/snap/db'))),
  }),
  {
    ...denied,
    symptom: 'The write-ahead log belongs to root',
    members: 1,
    usual: true,
    injure: asNobody((data) => toRoot(join(data, 'member/wal'))),
  },
  {
    ...denied,
    symptom: 'The database is read-only',
    members: 1,
    injure: asNobody(async (data) => chmod(join(data, 'member/snap/db'), 0o400)),
  },
  {
    ...denied,
    symptom: 'The whole data directory belongs to root',
    agentsMatter: true,
    members: 1,
    cure: tellsYou,
    person: /chown -R USER/,
    injure: asNobody(toRoot),
  },
  ...onOneAndThree({
    symptom: "Another program has etcd's port",
    error: 'bind: address already in use',
    cure: tellsYou,
    person: /another process listens on port \d+: process \d+/,
    injure: async (scene) => {
      await scene.powerCut('n1');
      const port = Number(new URL(scene.cluster.member('n1').clientUrl).port);
      const server = scene.cleanUp.use(createServer((socket) => socket.destroy()).listen(port, '127.0.0.1'));
      await once(server, 'listening');
      await scene.crash('n1');
    },
  }),
  {
    symptom: 'Another program has locked the database',
    error: 'db file is flocked by another process, or taking too long',
    members: 3,
    cure: tellsYou,
    person: /has locked .*member\/snap\/db/,
    injure: async (scene) => {
      await scene.powerCut('n1');
      const holder = spawn('flock', ['--no-fork', scene.database('n1'), 'sh', '-c', 'echo; exec sleep 240']);
      scene.cleanUp.defer(() => void holder.kill());
      await once(holder.stdout, 'data');
      await scene.start('n1');
    },
  },
  {
    symptom: "Snapshots that were saved into etcd's data directory have filled its disk",
    error: 'no space left on device',
    needsRoot: true,
    members: 1,
    cure: tellsYou,
    person: /\d+ files in \S+data take[^]*snapshot-\d+\.db[^]*do not delete the database/,
    injure: async (scene) => {
      await scene.powerCut();
      const script = `mv data former; mkdir data; mount -t tmpfs -o size=300m,mode=700 tmpfs data; cp -a former/. data
        rm -rf former data/member/wal/*.tmp; count=0
        while head -c 20M /dev/zero > data/snapshot-$count.db; do count=$((count + 1)); done`;
      execFileSync('sh', ['-ec', script], { cwd: scene.path('n1', '.'), stdio: 'ignore' });
      scene.cleanUp.defer(() => void execFileSync('umount', ['--lazy', scene.path('n1', 'data')]));
    },
    byHand: (scene) =>
      Promise.resolve(void execFileSync('sh', ['-c', 'rm snapshot-*.db'], { cwd: scene.path('n1', 'data') })),
  },
  {
    symptom: 'A setting is misspelled',
    agentsMatter: true,
    error: 'flag provided but not defined',
    members: 1,
    cure: tellsYou,
    person: /not defined: -quota-backend-byte\b.*correct that setting in \S+etcd\.json/s,
    injure: async (scene) => {
      await scene.powerCut();
      await scene.configure('n1', (command) => [...command, '--quota-backend-byte=1']);
      await scene.crash();
    },
  },
  {
    symptom: 'The files were repaired, but the log still reports corruption',
    members: 1,
    cure: starts,
    runs: /^Ran: kubectl etcd member start n1\n$/,
    injure: async (scene) => {
      await scene.powerCut();
      const sound = await readFile(scene.database('n1'));
      await scene.overwrite(scene.database('n1'), 0, Buffer.alloc(8192));
      await scene.crash();
      await writeFile(scene.database('n1'), sound);
    },
  },
  {
    symptom: 'One machine is off',
    members: 3,
    cure: tellsYou,
    person: /switch n3 (back )?on/,
    injure: async (scene) => scene.cluster.powerOff('n3'),
  },
  {
    symptom: 'Two machines are off',
    error: 'etcdserver: request timed out',
    members: 3,
    cure: 'Tells you to switch them on. If they are gone for good, `--dead` lets it recover without them.',
    person: /switch n2, n3 back on/,
    injure: async (scene) => {
      for (const node of ['n2', 'n3']) await scene.cluster.powerOff(node);
    },
  },
];
