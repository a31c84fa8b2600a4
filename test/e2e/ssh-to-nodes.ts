/** The lab's nodes have no sshd, so this runs one per node on the host and executes its commands inside the node. */
import { randomUUID } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { searchPath } from '../lab/machine.ts';
import { sudoUser } from '../lab/operating-system.ts';
import { startSftp } from '../integration/stores/sftp-server.ts';
import type { Stage } from './stage.ts';

export interface SshToNodes extends AsyncDisposable {
  /** A PATH whose `ssh` knows a node such as cp1 as ssh-cp1, and by its address. */
  readonly PATH: string;
  /** Freezes a node's sshd for good, so that logins time out, as with a machine that is off. */
  readonly freeze: (node: string) => void;
  /** Stops a node's sshd. */
  readonly stop: (node: string) => Promise<void>;
}

/** Logins work as root, and as the user who has sudo. That user is the default. */
export async function sshToNodes({ lab, work }: Pick<Stage, 'lab' | 'work'>): Promise<SshToNodes> {
  const servers = new Map<string, Awaited<ReturnType<typeof startSftp>>>();
  const bin = join(work, 'bin');
  await mkdir(bin);
  // Much faster than the default cipher, and both ends share this machine's CPU.
  const lines = ['Ciphers aes128-gcm@openssh.com', `User ${sudoUser}`];
  for (const { name, address, directory } of lab.nodes) {
    const inNode = join(bin, name);
    // Enter the node as test/lab/machine.ts does, but without starting Node, so that a login is as fast as on a real
    // machine.
    const command = `#!/bin/sh
read -r supervisor _ < '${join(directory, 'process')}' || exit 255
init=$(cut -d ' ' -f 1 "/proc/$supervisor/task/$supervisor/children")
enter="nsenter --target $init --all env -i TERM=dumb"
[ "$USER" != root ] || exec $enter PATH='${searchPath}' HOME=/root sh -c "$SSH_ORIGINAL_COMMAND"
umask 077
exec $enter PATH=/usr/local/bin:/usr/bin:/bin HOME=/home/$USER USER=$USER \\
  setpriv --reuid "$USER" --regid "$USER" --init-groups env -C "/home/$USER" sh -c "$SSH_ORIGINAL_COMMAND"
`;
    await writeFile(inNode, command, { mode: 0o755 });
    const server = await startSftp({
      forceCommand: inNode,
      // On the host, the user must be root to enter the node.
      passwordUser: { name: sudoUser, password: randomUUID(), userId: 0 },
      settings: ['PasswordAuthentication no', 'SetEnv SHLVL=1'],
    });
    servers.set(name, server);
    await writeFile(join(bin, `${name}.key`), server.privateKey, { mode: 0o600 });
    await writeFile(join(bin, `${name}.known`), `[${server.address}]:${server.port} ${server.hostKey}\n`);
    lines.push(`Host ssh-${name} ${address}`, `HostName ${server.address}`, `Port ${server.port}`);
    lines.push(`IdentityFile ${bin}/${name}.key`, `UserKnownHostsFile ${bin}/${name}.known`);
  }
  await writeFile(join(bin, 'config'), `${lines.join('\n')}\n`);
  await writeFile(join(bin, 'ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F '${bin}/config' "$@"\n`, { mode: 0o755 });
  return {
    PATH: `${bin}:${process.env['PATH'] ?? ''}`,
    freeze: (node) => {
      const server = servers.get(node);
      if (server === undefined) throw new Error(`${node} has no sshd`);
      process.kill(server.pid, 'SIGSTOP');
    },
    stop: async (node) => servers.get(node)?.stop(),
    [Symbol.asyncDispose]: async () => {
      for (const server of servers.values()) await server.stop();
    },
  };
}
