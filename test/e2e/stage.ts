/**
 * The fixture for all end-to-end tests: a healthy lab with this build's agents installed under the name `demo`, the
 * built plugin as cluster administrator, and a temporary directory.
 */
import { existsSync } from 'node:fs';
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { StatusDocument } from '../../plugin/status/document.ts';
import { useLab, type Lab } from '../lab/cluster.ts';
import { run, type CommandResult } from '../lab/command.ts';
import { currentState } from '../lab/state.ts';
import { up } from '../lab/up.ts';
import { runPlugin, type Ran, type RunOptions } from '../support/local/run-plugin.ts';

/** Timeout for one test, including the time that the cluster needs to recover. */
export const caseTimeoutMs = 180_000;
export const clusterName = 'demo';

export interface Stage {
  readonly lab: Lab;
  /** Temporary directory for these tests. */
  readonly work: string;
  /** Runs the plugin as the administrator. `options.environment` adds to the administrator's environment. */
  readonly plugin: (argv: readonly string[], options?: RunOptions) => Promise<Ran>;
  readonly status: (argv?: readonly string[]) => Promise<Ran & { readonly document: StatusDocument }>;
  /** Runs kubectl as the administrator. @throws if the command fails. */
  readonly kubectl: (...argv: string[]) => Promise<string>;
  /** Runs the plugin that the agent installed on a node, as root. */
  readonly there: (node: string, argv: readonly string[]) => Promise<CommandResult>;
  /** The access file that install wrote. */
  readonly accessFile: string;
  /** Runs a shell command on a node. @throws if the command fails. */
  readonly shell: (node: string, line: string) => Promise<string>;
  readonly install: () => Promise<Ran>;
  /** Waits until the API servers, etcd and the agents are healthy. */
  readonly untilWell: () => Promise<void>;
  /** Deletes the directory. The agents stay installed for the next test. */
  readonly close: () => Promise<void>;
}

export async function openStage(options: { readonly installed: boolean } = { installed: true }): Promise<Stage> {
  const lab = await wholeLab();
  const work = await mkdtemp('/tmp/kubectl-etcd-e2e-');
  // install writes an access file under HOME, and every command looks for one there.
  const environment = { ...process.env, KUBECONFIG: lab.kubeconfig, HOME: join(work, 'home'), NO_COLOR: '1' };
  const reportsAtClose: (() => void)[] = [];
  const plugin: Stage['plugin'] = (argv, more = {}) =>
    runPlugin(argv, {
      cwd: work,
      ...more,
      environment: { ...environment, ...more.environment },
      meanwhile: (child, output) => {
        // When a test times out, Jest doesn't say which command hung, or where.
        reportsAtClose.push(() => {
          if (child.exitCode !== null || child.signalCode !== null) return;
          process.stderr.write(`still running: kubectl etcd ${argv.join(' ')}\n${output.stdout}${output.stderr}\n`);
        });
        more.meanwhile?.(child, output);
      },
    });
  const stage: Stage = {
    lab,
    work,
    plugin,
    status: async (argv = []) => {
      const ran = await plugin(['status', '-o', 'json', ...argv]);
      if (ran.stdout === '') throw new Error(`status said nothing but: ${ran.stderr}`);
      return { ...ran, document: JSON.parse(ran.stdout) as StatusDocument };
    },
    kubectl: async (...argv) => said(await lab.kubectl(argv), `kubectl ${argv.join(' ')}`),
    there: (node, argv) => lab.on(node, ['/usr/local/bin/kubectl-etcd', ...argv], { timeoutMs: 60_000 }),
    accessFile: join(environment.HOME, '.kube/kubectl-etcd', `${clusterName}.json`),
    shell: async (node, line) => said(await lab.on(node, ['sh', '-c', line]), `${node}: ${line}`),
    install: () => plugin(['install', '--name', clusterName, '--yes', '--cluster-name', clusterName]),
    untilWell: async () => {
      await lab.untilHealthy({ timeoutMs: 150_000 });
      const ran = await stage.install();
      if (ran.code !== 0) throw new Error(`install ended with exit code ${ran.code}: ${ran.stdout}${ran.stderr}`);
    },
    close: async () => {
      for (const report of reportsAtClose) report();
      await rm(work, { recursive: true, force: true });
    },
  };
  if (options.installed) await installQuickly(lab, stage.untilWell);
  return stage;
}

/**
 * Sending Node.js through the API server is the slowest part of an install, so this copies it to new nodes
 * first. Tests that run `install` themselves send everything.
 */
export async function installQuickly(lab: Lab, install: () => Promise<unknown>): Promise<void> {
  const folders = lab.nodes
    .map(({ root }) => join(root, 'var/lib/kubectl-etcd/program'))
    .filter((programs) => !existsSync(programs))
    .map((programs) => join(programs, '0.0.0'));
  await Promise.all(folders.map((folder) => cp(process.execPath, join(folder, 'node'))));
  await install();
  await Promise.all(folders.map((folder) => rm(folder, { recursive: true, force: true })));
}

/**
 * Returns a healthy lab. Starts it if an earlier test file discarded it, and repairs it if that file left it unhealthy,
 * so that one failure doesn't fail all later files.
 */
export async function wholeLab(): Promise<Lab> {
  await up(await currentState());
  return await useLab();
}

function said({ stdout, stderr, code }: CommandResult, what: string): string {
  if (code !== 0) throw new Error(`${what} ended with exit code ${code}: ${stderr}${stdout}`);
  return stdout;
}

/** Returns the name of the agent's pod on a node. */
export async function agentPod({ kubectl }: Stage, node: string): Promise<string> {
  const selector = `--field-selector=spec.nodeName=${node}`;
  const pods = await kubectl('-n', 'kubectl-etcd', 'get', 'pods', selector, '-o', 'name');
  return pods.trim().replace('pod/', '');
}

/**
 * Returns the leader's node and a follower's node. The follower is never cp1, because the administrator's API server
 * uses cp1's etcd.
 */
export async function roles({ status }: Stage): Promise<{ leader: string; follower: string }> {
  const { members } = (await status()).document;
  const leader = members.find((member) => member.leader)?.node ?? '';
  return { leader, follower: leader === 'cp2' ? 'cp3' : 'cp2' };
}

/** Runs openssl on the host and returns its stdout. */
export const openssl = (...argv: string[]): Promise<string> => run(['openssl', ...argv]);
