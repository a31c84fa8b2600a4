import type { Duplex } from 'node:stream';
import { connectionLostFailure } from '../../connect/agent/link-failure.ts';
import type { MachineLogin } from '../machines/temporary-agent.ts';
import { hostMountPath, scratchFolders } from './pod-objects.ts';

/** Prints the output, exit code and errors, each followed by a zero byte. Exiting at once could cut them off. */
const reportResult = String.raw`{ errors=$("$@" 2>&1 >&3 </dev/null); } 3>&1; printf '\0%s\0%s\0' $? "$errors"; read -r _`;

/** A root shell on a node, like a login over SSH. @param exec starts a command in the node's temporary pod. */
export function createPodShell(node: string, exec: (argv: readonly string[]) => Promise<Duplex>): MachineLogin {
  const open = (argv: readonly string[]) => exec(['chroot', hostMountPath, ...argv]);
  const run = async (argv: readonly string[]) => {
    const stream = await open(['/bin/sh', '-c', reportResult, 'sh', ...argv]);
    let text = '';
    for await (const chunk of stream.setEncoding('utf8')) {
      text += String(chunk);
      const [stdout = '', code, stderr = '', end] = text.split('\0');
      if (end !== undefined) return { code: Number(code), stdout, stderr };
    }
    throw connectionLostFailure(node, '');
  };
  return { host: node, scratchFolders, root: { open, run } };
}

/** A pod ends unless it finds a temporary agent's folder. For an installed agent, this keeps an empty one until disposal. */
export async function keepPodRunning(
  { root }: MachineLogin,
  parent: string = scratchFolders[1],
): Promise<AsyncDisposable> {
  const stream = await root.open([
    '/bin/sh',
    '-c',
    'mkdir "$1"; read -r _; rmdir "$1"',
    'sh',
    `${parent}/kubectl-etcd-temporary`,
  ]);
  stream.on('error', () => undefined);
  return { [Symbol.asyncDispose]: () => Promise.resolve(void stream.destroy()) };
}
