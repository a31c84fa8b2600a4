/** The fixture for tests that lose the whole control plane. Its lab has a worker and a virtual IP. */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { discardLab } from '../lab/down.ts';
import { describeShape } from '../lab/lab-shape.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { worker } from '../lab/worker/worker.ts';
import { untilWorkloadsWork } from '../lab/worker/workloads.ts';
import { done } from '../support/local/expect-code.ts';
import type { Ran } from '../support/local/run-plugin.ts';
import { consent } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { openStage, type Stage } from './stage.ts';
import { expectWholeCluster, type Repaired } from './whole-cluster.ts';

export const admin = ['kubectl', '--kubeconfig=/etc/kubernetes/admin.conf'];

/** Gives a lab machine a new identity, such as new1 at 10.99.0.21. */
export const becomesAnother = (number: number): string =>
  [
    `hostname vm2${number} && echo vm2${number} > /etc/hostname && echo 127.0.1.1 vm2${number} >> /etc/hosts`,
    `for n in 1 2 3; do echo 10.99.0.2$n new$n; done >> /etc/hosts`,
    `ip address del 10.99.0.1${number}/24 dev eth0 && ip address add 10.99.0.2${number}/24 dev eth0`,
    `sed -i 's/^NODE_NAME=.*/NODE_NAME=new${number}/; s/^NODE_ADDRESS=.*/NODE_ADDRESS=10.99.0.2${number}/' /opt/lab/node.env`,
  ].join(' && ');

/** For a cluster that was rebuilt on new addresses. `doctor` runs on a node, because the host's kubeconfig has an old one. */
export function expectWholeAtNewAddresses({ lab, there }: Stage, more: Partial<Repaired> = {}): Promise<void> {
  const cannotReboot = 'a boot takes away the addresses that the story has added';
  return expectWholeCluster({ lab, run: (argv) => there('cp1', argv), cannotReboot, ...more });
}

export type Rebuilding = Awaited<ReturnType<typeof openRebuilding>>;

/**
 * Sets up that lab. Without a `count`, keeps the current number of control-plane nodes. `close` recreates the previous
 * lab.
 */
export async function openRebuilding(size: Partial<Pick<LabShape, 'count' | 'virtualIp'>> = {}) {
  const before = await currentState();
  const wanted = { ...before, worker: true, virtualIp: true, ...size };
  if (describeShape(before) !== describeShape(wanted)) await discardLab(wanted);
  const stage = await openStage();
  const ssh = await sshToNodes({ work: stage.work, lab: { ...stage.lab, nodes: [...stage.lab.nodes, worker] } });
  const names = stage.lab.nodes.map(({ name }) => name);
  const identity = await generateIdentity();
  await writeFile(join(stage.work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
  const plugin = (...argv: string[]): Promise<Ran> => stage.plugin(argv, { environment: { PATH: ssh.PATH } });
  const onAll = (line: string | ((number: number) => string)): Promise<string[]> =>
    Promise.all(names.map((name, at) => stage.shell(name, typeof line === 'string' ? line : line(at + 1))));
  return {
    stage,
    names,
    plugin,
    onAll,
    /** Runs kubectl on the first machine, whatever its address is now. */
    kubectl: (line: string): Promise<string> => stage.shell('cp1', `${admin.join(' ')} ${line}`),
    untilWorkloadsWork: () => untilWorkloadsWork((argv, options) => stage.lab.on('cp1', [...admin, ...argv], options)),
    /** Saves a snapshot with its bundle, and returns what `drill --rebuild` says about them. */
    backUp: async (): Promise<string> => {
      const recipient = await identityToRecipient(identity);
      done(await plugin('store', 'add', 'own', 'node:///var/backups/etcd', '--no-encryption'));
      done(await plugin('snapshot', 'save', '--store', 'own', '--with-pki', '--encrypt-to', recipient));
      done(await plugin('snapshot', 'copy', 'latest', '--store', 'own', './copies/'));
      return done(await plugin('drill', 'latest', '--store', './copies/', '--rebuild', '--identity', 'key.txt')).stdout;
    },
    /** Runs `rebuild`. Its exit code should be 3, because there is no schedule to take a first backup. */
    rebuild: (...more: string[]): Promise<Ran> => {
      const machines = names.map((name) => `deploy@ssh-${name}`).join();
      return plugin(
        'rebuild',
        '--snapshot',
        './copies/',
        '--ssh',
        machines,
        '--identity',
        'key.txt',
        ...consent,
        ...more,
      );
    },
    close: async (): Promise<void> => {
      await ssh[Symbol.asyncDispose]();
      await stage.close();
      await discardLab(before);
    },
  };
}
