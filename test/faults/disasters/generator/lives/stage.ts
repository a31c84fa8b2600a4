/** What a life needs from the place where it plays, and that place on local processes. */
import { rm } from 'node:fs/promises';
import { attempt, run } from '../../../../lab/command.ts';
import type { Callable } from '../../../../support/local/call-etcd.ts';
import { runPlugin, type Ran, type RunOptions } from '../../../../support/local/run-plugin.ts';
import { injuries } from '../injuries.ts';
import { openWorld, type Chore } from '../world.ts';

export interface Stage {
  readonly clusterName: string;
  readonly hasKubernetes: boolean;
  /** The three machines that run etcd. */
  readonly names: readonly string[];
  readonly isOn: (name: string) => boolean;
  /** The user's home folder. */
  readonly home: string;
  /** An address of this computer that the machines can reach. */
  readonly hostAddress: string;
  readonly chores: Set<Chore>;
  /** `options.environment` adds to the user's. */
  readonly plugin: (words: readonly string[], options: RunOptions) => Promise<Ran>;
  /** Names all machines that are on. */
  readonly sshFlags: () => string[];
  /** Runs a printed command on a machine, or on the user's own. @throws if it fails, or can't be run here. */
  readonly shell: (name: string | undefined, line: string) => Promise<string>;
  readonly happens: (what: 'power-cut' | 'boot' | 'wipe' | 'move', names: readonly string[]) => Promise<void>;
  readonly memberOf: (name: string) => Callable;
  /** Where this computer sees the machine's data directory, and its private keys. */
  readonly dataOf: (name: string) => string;
  readonly keysOf: (name: string) => string[];
  /** What doesn't work above etcd. */
  readonly findAilment: () => Promise<string | undefined>;
}

export async function openProcesses(stack: AsyncDisposableStack): Promise<Stage> {
  const world = await openWorld({ members: 3, traits: [], rounds: [] }, stack);
  const { scene, supervisor, off } = world;
  const { cluster } = scene;
  const dataOf = (name: string) => scene.path(name, 'data');
  const unmount = async (name: string) => {
    await attempt(['umount', '--lazy', dataOf(name)]);
  };
  for (const name of scene.nodes) stack.defer(() => unmount(name));
  const verbs = {
    'power-cut': async (name: string) => {
      for (const nodes of [off, supervisor.stopped]) nodes.add(name);
      await cluster.powerOff(name);
    },
    boot: async (name: string) => {
      for (const nodes of [off, supervisor.stopped]) nodes.delete(name);
      await cluster.restartAgent(name);
    },
    // Local mode has no SSH. So a new machine gets etcd's settings and an agent from elsewhere, and if all machines
    // are lost, the agents keep their state.
    wipe: async (name: string, isTotal: boolean) => {
      await unmount(name);
      for (const file of ['data', 'data-kubectl-etcd', 'etcd.log', ...(isTotal ? [] : ['state'])]) {
        await rm(scene.path(name, file), { recursive: true, force: true });
      }
      off.delete(name);
      await cluster.restartAgent(name);
    },
    move: (name: string) => injuries['change-address'](world, [name]),
  };
  return {
    clusterName: 'local',
    hasKubernetes: false,
    names: scene.nodes,
    isOn: (name) => !off.has(name),
    home: `${cluster.directory}/home`,
    hostAddress: '127.0.0.1',
    chores: world.chores,
    plugin: (words, options) =>
      runPlugin(words, {
        ...options,
        cwd: cluster.directory,
        environment: { ...cluster.environment, ...options.environment },
      }),
    sshFlags: () => [],
    shell: () => Promise.reject(new Error('local processes have no machines')),
    happens: async (what, names) => {
      await supervisor.paused(async () => {
        if (what === 'wipe') await Promise.all(names.map(verbs['power-cut']));
        const isTotal = world.switchedOn.length === 0;
        await Promise.all(names.map((name) => verbs[what](name, isTotal)));
      });
      if (what !== 'wipe') return;
      // This restarts one agent, and enrolls them all.
      await cluster.killAgent(names[0] ?? '');
      await cluster.installAgents(names[0]);
    },
    memberOf: (name) => cluster.member(name),
    dataOf,
    keysOf: () => [],
    findAilment: () => Promise.resolve(undefined),
  };
}

/** Restarts a machine with its data on a full disk, which the user clears once the plugin names it. */
export async function fillDisk({ happens, dataOf, home, chores }: Stage, name: string): Promise<void> {
  // Both the image and the file that fills it are sparse, so this writes little.
  const script = `truncate -s 4G "$1"; mkfs.ext4 -q -m 0 -E root_owner=$(stat -c %u:%g "$0") -d "$0" "$1"
    find "$0" -mindepth 1 -delete; mount -o loop "$1" "$0"; rm -f "$1" "$0"/member/wal/*.tmp; chmod 700 "$0"
    fallocate -l 4G "$0/filler" || cat /dev/zero >> "$0/filler" || true`;
  await happens('power-cut', [name]);
  await run(['sh', '-ec', script, dataOf(name), `${home}/disk.ext4`]);
  await happens('boot', [name]);
  const perform = () => rm(`${dataOf(name)}/filler`, { force: true });
  chores.add({ what: `make room on ${name}`, named: /\bfiller\b|no space left|disk.* is full/i, perform });
}
