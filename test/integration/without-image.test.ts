/**
 * Runs the command of an agent pod that doesn't use our image. The pod's root file system is built as a container
 * runtime would build it: an empty directory with the host mounts from the DaemonSet. Only the agent program is fake;
 * the lab tests the real one.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { execFile, spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { installationObjects } from '../../plugin/deliver/pods/objects.ts';
import { remoteExitFailure } from '../../plugin/connect/agent/link-failure.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const onNodes = {
  image: 'registry.k8s.io/pause:3.10',
  program: '0.2.0-new',
  machines: [{ machine: 'amd64', system: 'Debian' }],
};
const container = v.object({
  command: v.array(v.string()),
  volumeMounts: v.array(v.object({ name: v.string(), mountPath: v.string(), readOnly: v.optional(v.boolean()) })),
});
const daemonSet = v.object({
  spec: v.object({ template: v.object({ spec: v.object({ containers: v.tuple([container]) }) }) }),
});

const work = temporaryFolder();
let pod: ChildProcess;
let said = '';
beforeAll(async () => {
  const set = installationObjects({ clusterName: 'a', hostProgram: onNodes }).at(-1);
  const [{ command, volumeMounts }] = v.parse(daemonSet, set).spec.template.spec.containers;
  const mounts = volumeMounts.flatMap(({ name, mountPath, readOnly }) => {
    const there = `'${work}/root${mountPath}'`;
    // Read-only mounts are the real host directories. Writable ones are redirected to the test's directory.
    if (readOnly === true) {
      return [`mkdir -p ${there}`, `mount --bind ${mountPath} ${there}`, `mount -o remount,ro,bind ${there}`];
    }
    mkdirSync(join(work, name));
    return [`mkdir -p ${there}`, `mount --bind '${work}/${name}' ${there}`];
  });
  const enter = [
    ...mounts,
    `mkdir -p '${work}/root/dev'`,
    `mount --bind /dev '${work}/root/dev'`,
    `exec chroot '${work}/root' "$@"`,
  ];
  program('0.1.0-old', 'old');
  pod = spawn('unshare', ['--mount', 'sh', '-ec', enter.join('\n'), 'sh', ...command], {
    env: { PATH: process.env['PATH'], PROGRAM: onNodes.program },
    stdio: ['ignore', 'pipe', 'inherit'],
    detached: true,
  });
  pod.stdout?.on('data', (bytes: Buffer) => (said += bytes.toString()));
  await untilSaid('waiting for the program 0.2.0-new');
}, 60_000);
afterAll(async () => {
  const ended = once(pod, 'exit');
  if (pod.pid !== undefined && pod.exitCode === null) {
    process.kill(-pod.pid, 'SIGKILL');
    await ended;
  }
});

/** Installs a fake program that prints its version and arguments. */
function program(name: string, version: string): void {
  const folder = join(work, 'state/program', `.${name}`);
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'node'), `#!/bin/sh\necho "${version}: $*"\n[ "$2" != keep ] || sleep 60\n`, {
    mode: 0o755,
  });
  renameSync(folder, join(work, 'state/program', name));
}

async function untilSaid(text: string): Promise<void> {
  const endMs = Date.now() + 30_000;
  while (!said.includes(text)) {
    await sleep(50);
    if (Date.now() > endMs || pod.exitCode !== null) throw new Error(`the pod said: ${said}`);
  }
}

/** Runs the command that the plugin execs in every kind of agent pod. */
function bridge(): Promise<{ readonly stdout: string; readonly stderr: string }> {
  const argv = ['/usr/local/bin/node', '/usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs', 'bridge'];
  return new Promise((resolve) => {
    execFile(
      'nsenter',
      ['-t', String(pod.pid), '-m', 'chroot', join(work, 'root'), ...argv],
      (_failed, stdout, stderr) => {
        resolve({ stdout, stderr });
      },
    );
  });
}

test('an exec into the pod suggests running install while the program is missing', async () => {
  const { stderr } = await bridge();
  expect(stderr).toBe('the program is not yet on this node: kubectl etcd install\n');
  expect(remoteExitFailure('', stderr, 'cp1')).toMatchObject({ next: 'kubectl etcd install', node: 'cp1' });
});

test("the pod runs the agent's keep and bridge commands as soon as the program has been delivered", async () => {
  program(onNodes.program, 'new');
  await untilSaid('new: /usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs keep');
  expect((await bridge()).stdout).toBe('new: /usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs bridge\n');
});
