/** The lab as an administrator has it: a kubeconfig, SSH to the nodes, and a home folder. */
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { keptProgramName } from '../../agent/install/paths.ts';
import { once } from '../../core/async/once.ts';
import { sshToNodes, type SshToNodes } from '../e2e/ssh-to-nodes.ts';
import { useLab, type Lab } from '../lab/cluster.ts';
import { down } from '../lab/down.ts';
import { labShapeOf } from '../lab/lab-shape.ts';
import { readState } from '../lab/state.ts';
import { up } from '../lab/up.ts';
import { pluginOf, type Bench, type Plugin } from './bench.ts';
import { cleaningUp } from './cleaning-up.ts';
import { runTimed, type TimedRun } from './run-timed.ts';

export interface LabBench extends Bench {
  readonly lab: Lab;
  readonly ssh: SshToNodes;
  readonly plugin: Plugin;
  /** The plugin's environment. Its `ssh` knows the nodes. */
  readonly environment: NodeJS.ProcessEnv;
  /** Runs a shell command on this machine, with that environment. */
  readonly shell: (line: string) => Promise<TimedRun>;
}

export const confirmed = ['--yes', '--cluster-name', 'bench'];
export const overSsh = ['--ssh', 'root@ssh-cp1,root@ssh-cp2,root@ssh-cp3'];
export const timeoutMs = 300_000;

/** Every lab of a run is like the one that was up at its start, so that other versions can be measured. */
const labShape = once(async () => (await readState()) ?? labShapeOf([]));

/** Uses the running lab, or starts one. */
export async function openLabBench(given: Bench): Promise<LabBench & AsyncDisposable> {
  await up(await labShape());
  const lab = await useLab();
  if (lab.nodes.length !== 3 || lab.etcdVersion.startsWith('3.4.')) {
    throw new Error('the benchmark needs three nodes and etcd 3.5 or newer: hack/lab down; hack/lab up 3');
  }
  const bench = { ...given, kubectl: lab.kubectlPath };
  const ssh = await sshToNodes({ lab, work: bench.directory });
  const environment = { ...process.env, PATH: ssh.PATH, KUBECONFIG: lab.kubeconfig };
  const plugin = pluginOf(bench, environment);
  const shell = (line: string) => runTimed(['sh', '-ec', line], { env: environment, cwd: bench.directory });
  return { ...bench, lab, ssh, plugin, environment, shell, [Symbol.asyncDispose]: () => ssh[Symbol.asyncDispose]() };
}

/** Runs `work` with a new lab and an empty home folder, then takes the lab down. That is faster than repairing one. */
export async function onFreshLab<Result>(given: Bench, work: (bench: LabBench) => Promise<Result>): Promise<Result> {
  await labShape();
  await down();
  await using bench = await openLabBench({ ...given, directory: await mkdtemp(join(given.directory, 'h')) });
  return await cleaningUp(() => work(bench), down);
}

/** Installs the agents, and leaves an access file in the home folder. */
export async function installAgents({ plugin, say }: LabBench, flags: readonly string[] = []): Promise<void> {
  say('installing the agents');
  await plugin(['install', '--name', 'bench', ...confirmed, ...flags]);
}

/** Deletes the copies of the program that nodes keep for the next command. */
export async function deleteCachedPrograms(lab: Lab): Promise<void> {
  await Promise.all(
    lab.nodes.map(({ name }) =>
      typed(lab, name, `systemctl stop ${keptProgramName}; test ! -e /run/${keptProgramName}`),
    ),
  );
}

/** Runs a shell command on a node. @throws {Error} with the command's stderr. */
export async function typed(lab: Lab, node: string, line: string): Promise<void> {
  const seconds = String(timeoutMs / 1000);
  const { code, stderr } = await lab.on(node, ['timeout', seconds, 'sh', '-c', line]);
  if (code !== 0) throw new Error(`${node}: ${code === 124 ? `not within ${seconds} s` : stderr}: ${line}`);
}
