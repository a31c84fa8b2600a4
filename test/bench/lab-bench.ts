/** The lab as an administrator has it: a kubeconfig, SSH to the nodes, and a home folder. */
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { sshToNodes, type SshToNodes } from '../e2e/ssh-to-nodes.ts';
import { useLab, type Lab } from '../lab/cluster.ts';
import { down } from '../lab/down.ts';
import { labShapeOf } from '../lab/lab-shape.ts';
import { up } from '../lab/up.ts';
import { pluginOf, type Bench, type Plugin } from './bench.ts';
import { cleaningUp } from './cleaning-up.ts';

export interface LabBench extends Bench {
  readonly lab: Lab;
  readonly ssh: SshToNodes;
  readonly plugin: Plugin;
  /** The plugin's environment. Its `ssh` knows the nodes. */
  readonly environment: NodeJS.ProcessEnv;
}

export const confirmed = ['--yes', '--cluster-name', 'bench'];
export const timeoutMs = 300_000;

/**
 * Runs `work` with a new default lab and an empty home folder, then takes the lab down. That is faster than repairing
 * or emptying one.
 */
export async function onFreshLab<Result>(given: Bench, work: (bench: LabBench) => Promise<Result>): Promise<Result> {
  await down();
  return await cleaningUp(async () => {
    await up(labShapeOf([]));
    const lab = await useLab();
    const bench = { ...given, kubectl: lab.kubectlPath, directory: await mkdtemp(join(given.directory, 'h')) };
    await using ssh = await sshToNodes({ lab, work: bench.directory });
    const environment = { ...process.env, PATH: ssh.PATH, KUBECONFIG: lab.kubeconfig };
    return await work({ ...bench, lab, ssh, environment, plugin: pluginOf(bench, environment) });
  }, down);
}

/** Installs the agents, and leaves an access file in the home folder. */
export async function installAgents({ plugin, say }: LabBench): Promise<void> {
  say('installing the agents');
  await plugin(['install', '--name', 'bench', ...confirmed]);
}

/** Runs a shell command on a node. @throws {Error} with the command's stderr. */
export async function typed(lab: Lab, node: string, line: string): Promise<void> {
  const seconds = String(timeoutMs / 1000);
  const { code, stderr } = await lab.on(node, ['timeout', seconds, 'sh', '-c', line]);
  if (code !== 0) throw new Error(`${node}: ${code === 124 ? `not within ${seconds} s` : stderr}: ${line}`);
}
