/**
 * Delivers and starts the built program in root file systems that Node.js doesn't support: one with the glibc of
 * CentOS 7, and one with no C library at all. Their only other program is a static BusyBox.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cp, mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { describe, expect } from '@jest/globals';
import * as v from 'valibot';
import { agentApi } from '../../core/api/routes/agent.ts';
import { installationObjects } from '../../plugin/deliver/pods/objects.ts';
import { RemoteSession } from '../../plugin/connect/agent/agent-session.ts';
import { programReceiverCommand, uploadProgram } from '../../plugin/deliver/program/deliver.ts';
import { ProgramCache } from '../../plugin/deliver/program/program-cache.ts';
import { cached } from '../lab/cache.ts';
import { attempt, run } from '../lab/command.ts';
import { installFromCondaForge, installPackages } from '../lab/packages.ts';
import { checkout } from '../lab/where.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

const container = v.object({ command: v.array(v.string()) });
const daemonSet = v.object({
  spec: v.object({ template: v.object({ spec: v.object({ containers: v.tuple([container]) }) }) }),
});

async function addOldGlibc(root: string): Promise<void> {
  const sysroot = await cached({
    name: 'sysroot-2.17',
    what: 'glibc 2.17',
    async make({ directory }) {
      await installFromCondaForge(join(directory, 'conda'), ['sysroot_linux-64=2.17']);
    },
  });
  const lib64 = join(sysroot, 'conda/x86_64-conda-linux-gnu/sysroot/lib64');
  await cp(lib64, join(root, 'lib64'), { recursive: true, verbatimSymlinks: true });
}

/** Starts a command chrooted into `root`, in new mount, PID and network namespaces that end with the command. */
function startIn(root: string, command: readonly string[], variables: Record<string, string> = {}) {
  const enter = `mount --rbind /dev "$0/dev"; mount -t proc proc "$0/proc"; exec chroot "$0" "$@"`;
  const argv = ['--mount', '--net', '--pid', '--fork', '--kill-child', 'sh', '-ec', enter, root, ...command];
  const env = { PATH: '/usr/sbin:/usr/bin:/bin', ...variables };
  const child = spawn('unshare', argv, { env, stdio: ['pipe', 'pipe', 'inherit'] });
  const ended = once(child, 'close');
  const stream = Duplex.from({ readable: child.stdout, writable: child.stdin }).on('error', () => undefined);
  const stop = async () => {
    child.kill('SIGKILL');
    await ended;
  };
  return { stream, [Symbol.asyncDispose]: stop };
}

describe.each([
  ['glibc 2.17', addOldGlibc],
  ['no glibc', () => Promise.resolve()],
])('on a host with %s', (_, addLibraries) => {
  testAll(
    'the program is delivered, and the agent answers through its pod and through its launcher',
    async () => {
      await installPackages(['busybox-static']);
      const root = temporaryFolder();
      for (const folder of ['bin', 'dev', 'proc', 'tmp']) await mkdir(join(root, folder));
      await cp('/bin/busybox', join(root, 'bin/busybox'));
      await run(['chroot', root, '/bin/busybox', '--install', '/bin']);
      await addLibraries(root);

      await using programCache = await ProgramCache.open(join(checkout, 'dist/program'));
      const { name } = programCache.program;
      await using arrival = startIn(root, programReceiverCommand(name));
      expect(await uploadProgram({ node: 'old', stream: arrival.stream, programFor: programCache.packedFor })).toBe(
        true,
      );
      const program = `/var/lib/kubectl-etcd/program/${name}`;
      expect((await attempt(['chroot', root, `${program}/node`, '--version'])).code).not.toBe(0);
      const notices = await readFile(join(root, program, 'THIRD-PARTY-NOTICES'), 'utf8');
      for (const text of [
        'apt-get source glibc=',
        'GNU LESSER GENERAL PUBLIC LICENSE',
        'GCC RUNTIME LIBRARY EXCEPTION',
      ]) {
        expect(notices).toContain(text);
      }

      const hostProgram = { image: 'pause', program: name, machines: [] };
      const set = v.parse(daemonSet, installationObjects({ clusterName: 'a', hostProgram }).at(-1));
      const [{ command }] = set.spec.template.spec.containers;
      await using pod = startIn(root, command, { PROGRAM: name, NODE_NAME: 'old' });
      let log = '';
      while (!log.includes('agent.sock')) log += String((await once(pod.stream, 'data'))[0]);

      const ofPod = ['/usr/local/bin/node', '/usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs'];
      for (const agent of [ofPod, [`${program}/kubectl-etcd-agent`]]) {
        await using bridge = startIn(root, [...agent, 'bridge']);
        using session = new RemoteSession(bridge.stream, 'old');
        const options = { timeoutMs: 60_000, signal: new AbortController().signal };
        expect(await session.ask(agentApi.report.request(), options)).toMatchObject({ node: 'old' });
      }
    },
    180_000,
  );
});
