/** The machine that this program runs on, when that is itself a control-plane node. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { hostname, networkInterfaces } from 'node:os';
import { Duplex, Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { SshLogin } from '../../connect/ssh/agent-over-ssh.ts';
import { commandFailure } from '../../connect/ssh/failures.ts';

/**
 * Files that only a control-plane node or a machine of its etcd has. A plain /var/lib/etcd doesn't count, because
 * Debian's package creates one on any workstation.
 */
export const controlPlaneMarkerFiles: readonly string[] = [
  '/etc/kubernetes/manifests/etcd.yaml',
  '/etc/kubernetes/manifests/kube-apiserver.yaml',
  '/etc/kubernetes/scheduler.conf',
  '/etc/kubernetes/pki/etcd',
  '/etc/kubernetes/pki/apiserver.crt',
  '/etc/kubernetes/ssl/apiserver.crt',
  '/etc/kubernetes/static-pod-resources/etcd-certs',
  '/etc/etcd/etcd.conf',
  '/etc/etcd.env',
  '/etc/systemd/system/etcd.service',
  '/var/lib/rancher/rke2/server/db/etcd',
  '/var/lib/rancher/k3s/server/db/etcd',
  '/var/lib/k0s/etcd',
];

const kubeletUnits = ['/etc', '/usr/lib', '/lib'].map((folder) => `${folder}/systemd/system/kubelet.service`);
const kubeadmPrograms = ['/usr/bin/kubeadm', '/usr/local/bin/kubeadm', '/opt/bin/kubeadm'];

/**
 * Whether this machine is a control-plane node. A machine that was reset or reinstalled also counts, unless it has a
 * kubelet.conf, which means that it is now a worker.
 */
export function isControlPlaneNode(exists: (path: string) => boolean = existsSync): boolean {
  if (process.platform !== 'linux') return false;
  if (controlPlaneMarkerFiles.some(exists)) return true;
  // These folders outlast `kubeadm reset` and the loss of /etc/kubernetes.
  const wasReset = ['/var/lib/etcd', '/var/lib/kubelet'].every(exists);
  const awaitsKubeadm = kubeletUnits.some(exists) && kubeadmPrograms.some(exists) && !exists('/var/lib/kubelet/pods');
  return (wasReset || awaitsKubeadm) && !exists('/etc/kubernetes/kubelet.conf');
}

export function isRoot(): boolean {
  return process.getuid?.() === 0;
}

/**
 * Whether `[USER@]HOST` names this machine, and we can work on it without SSH. A destination with a port never counts
 * as local, because the port may be a tunnel to another machine.
 */
export function isLocalDestination(destination: string): boolean {
  const host = destination.replace(/^.*@/, '').replace(/^\[(.*)\]$/, '$1');
  const addresses = Object.values(networkInterfaces()).flatMap((infos) => infos ?? []);
  const isThisMachine = host === hostname() || addresses.some(({ address, internal }) => !internal && address === host);
  return isThisMachine && isRoot() && isControlPlaneNode();
}

/** Runs commands on this machine, like a login over SSH. */
export function createLocalShell(): SshLogin {
  const host = hostname();
  const start = ([program = '', ...args]: readonly string[]) => {
    // Run the command in its own process group, so that Ctrl-C doesn't kill it before it has cleaned up. Pass only
    // PATH, so that the agent doesn't pick up settings from the user's shell.
    const child = spawn(program, args, { cwd: '/', detached: true, env: { PATH: process.env['PATH'] } });
    child.stdin.on('error', () => undefined);
    const completion = Promise.all([once(child, 'close') as Promise<[code: number | null]>, text(child.stderr)]);
    completion.catch(() => undefined);
    return { child, completion };
  };
  return {
    host,
    isLocal: true,
    root: {
      run: async (argv) => {
        const { child, completion } = start(argv);
        child.stdin.end();
        const [stdout, [[code], stderr]] = await Promise.all([text(child.stdout), completion]);
        return { code: code ?? undefined, stdout, stderr };
      },
      open: (argv) => {
        const { child, completion } = start(argv);
        async function* output(): AsyncGenerator<Buffer> {
          yield* child.stdout as AsyncIterable<Buffer>;
          const [[code], stderr] = await completion;
          if (code !== 0) throw commandFailure(host, stderr.trim() || `it exited with code ${code ?? 'unknown'}`);
        }
        // Ignore write errors, so that a broken pipe doesn't hide the command's own error.
        const writable = new Writable({
          write: (chunk: Buffer, _encoding, done) => void child.stdin.write(chunk, () => done()),
          final: (done) => void child.stdin.end(() => done()),
        });
        const readable = Readable.from(output(), { objectMode: false });
        return Promise.resolve(Duplex.from({ readable, writable }).once('close', () => child.stdin.destroy()));
      },
    },
  };
}
