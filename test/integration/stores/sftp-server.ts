/** A real SFTP server for tests: Debian's sshd with its own configuration and keys, which are deleted when it stops. */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFile, chmod, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { run } from '../../lab/command.ts';
import { installPackages } from '../../lab/packages.ts';
import { knowing } from './password-user.ts';
import type { PasswordUser } from './password-user.ts';
import { freePorts } from '../../support/local/free-ports.ts';

export interface SftpServer {
  readonly pid: number;
  readonly address: string;
  readonly port: number;
  readonly user: string;
  /** The user's private key. */
  readonly privateKey: string;
  /** The host key, as `ssh-ed25519 AAAA...`. */
  readonly hostKey: string;
  /** An empty directory that the user owns. */
  readonly files: string;
  /** Holds the keys and configuration. */
  readonly directory: string;
  /** Returns the URL of a folder on the server, `sftp://USER@ADDRESS:PORT/FILES/folder`. */
  url(folder: string): string;
  /** Authorizes another public key. */
  authorize(publicKey: string): Promise<void>;
  stop(): Promise<void>;
}

/**
 * @param options.address the listen address: loopback, or the lab's bridge so that nodes can reach it.
 * @param options.passwordUser a user who logs in with a password and exists only for this server.
 */
export async function startSftp(
  options: {
    readonly address?: string;
    readonly port?: number;
    readonly directory?: string;
    readonly passwordUser?: PasswordUser;
    /** A command that runs in place of every requested command. The requested one is in SSH_ORIGINAL_COMMAND. */
    readonly forceCommand?: string;
    /** Lines of sshd_config that override the usual ones. */
    readonly settings?: readonly string[];
  } = {},
): Promise<SftpServer> {
  const { address = '127.0.0.1' } = options;
  await installPackages(['openssh-server', 'openssh-client']);
  const directory = await mkdtemp(join(options.directory ?? tmpdir(), 'sshd-'));
  const [freePort = 0] = await freePorts(1, address);
  const port = options.port ?? freePort;
  const user = userInfo().username;
  const files = join(directory, 'files');
  const authorized = join(directory, 'authorized_keys');
  await mkdir(files);
  for (const name of ['host', 'user']) await makeKey(join(directory, name), 'ed25519');
  await makeKey(join(directory, 'host_rsa'), 'rsa');
  await writeFile(authorized, await readFile(join(directory, 'user.pub'), 'utf8'), { mode: 0o600 });
  await writeFile(
    join(directory, 'sshd_config'),
    [
      ...(options.settings ?? []),
      `ListenAddress ${address}`,
      `Port ${port}`,
      `HostKey ${join(directory, 'host')}`,
      `HostKey ${join(directory, 'host_rsa')}`,
      `AuthorizedKeysFile ${authorized}`,
      'PidFile none',
      'UsePAM no',
      `PasswordAuthentication ${options.passwordUser === undefined ? 'no' : 'yes'}`,
      'KbdInteractiveAuthentication no',
      // sshd would otherwise reject the directory, because it is under the world-writable /tmp.
      'StrictModes no',
      'PermitRootLogin yes',
      'MaxStartups 100',
      'Subsystem sftp internal-sftp',
      // Keeps bash from reading this machine's ~/.bashrc, which can cost more than the command.
      ...(options.passwordUser === undefined ? ['SetEnv SHLVL=1'] : []),
      ...(options.forceCommand === undefined ? [] : [`ForceCommand ${options.forceCommand}`]),
      '',
    ].join('\n'),
  );
  // sshd needs its privilege separation directory, which the service would normally create.
  await mkdir('/run/sshd', { recursive: true });
  await chmod('/run/sshd', 0o755);
  const sshd = ['/usr/sbin/sshd', '-D', '-e', '-f', join(directory, 'sshd_config')];
  const [program = '', ...rest] =
    options.passwordUser === undefined
      ? sshd
      : [...(await knowing(options.passwordUser, { directory, files })), ...sshd];
  const child = spawn(program, rest, { stdio: ['ignore', 'ignore', 'pipe'], detached: true });
  return {
    ...(await untilServing(child, { address, port, directory })),
    user,
    privateKey: await readFile(join(directory, 'user'), 'utf8'),
    files,
    url: (folder) => `sftp://${user}@${address}:${port}${join(files, folder)}`,
    authorize: (publicKey) => appendFile(authorized, `${publicKey.trim()}\n`),
  };
}

/** Starts rclone's SFTP server, which announces OpenSSH's extensions without having them all. It serves `files` as its root. */
export async function startRcloneSftp(): Promise<Omit<SftpServer, 'authorize'>> {
  await installPackages(['rclone', 'openssh-client']);
  const directory = await mkdtemp(join(tmpdir(), 'rclone-'));
  const [address, user, files] = ['127.0.0.1', 'etcd', join(directory, 'files')];
  const [port = 0] = await freePorts(1, address);
  await mkdir(files);
  await makeKey(join(directory, 'host'), 'ed25519');
  const privateKey = await makeKey(join(directory, 'user'), 'ed25519');
  const keys = ['--key', join(directory, 'host'), '--authorized-keys', join(directory, 'user.pub')];
  const child = spawn('rclone', ['serve', 'sftp', files, '--addr', `${address}:${port}`, ...keys], {
    env: { PATH: process.env['PATH'], HOME: directory },
    stdio: ['ignore', 'ignore', 'pipe'],
    detached: true,
  });
  return {
    ...(await untilServing(child, { address, port, directory })),
    user,
    privateKey,
    files,
    url: (folder) => `sftp://${user}@${address}:${port}/${folder}`,
  };
}

/** Waits for the server's greeting. If none comes, stops the server and deletes its directory. */
async function untilServing(
  child: ChildProcess,
  { address, port, directory }: Pick<SftpServer, 'address' | 'port' | 'directory'>,
) {
  let said = '';
  child.stderr?.on('data', (bytes: Buffer) => (said = (said + bytes.toString()).slice(-4_000)));
  const stop = async () => {
    // Kill the whole group, because each connection has its own process.
    await endGroup(child);
    // A session leaves that group. If its client has lost power, it would keep the pipe, and thus this process, alive.
    child.stderr?.destroy();
    await rm(directory, { recursive: true, force: true });
  };
  try {
    await listens(child, { address, port, said: () => said });
  } catch (error) {
    await stop();
    throw error;
  }
  const hostKey = (await readFile(join(directory, 'host.pub'), 'utf8')).split(' ').slice(0, 2).join(' ');
  return { pid: child.pid ?? 0, address, port, directory, hostKey, stop };
}

/** @returns the private key's text. */
export async function makeKey(path: string, type: 'ed25519' | 'rsa', passphrase = ''): Promise<string> {
  // An RSA key of the default size takes seconds to generate. Ed25519 ignores the size.
  await run(['ssh-keygen', '-q', '-t', type, '-b', '2048', '-N', passphrase, '-C', 'test', '-f', path]);
  return await readFile(path, 'utf8');
}

async function listens(
  child: ChildProcess,
  { address, port, said }: { readonly address: string; readonly port: number; readonly said: () => string },
): Promise<void> {
  for (const endMs = Date.now() + 30_000; ;) {
    const answered = await new Promise<boolean>((resolve) => {
      const socket = connect({ host: address, port });
      socket.once('data', () => resolve(true));
      socket.once('error', () => resolve(false));
      socket.once('close', () => resolve(false));
      socket.once('data', () => socket.destroy());
    });
    if (answered) return;
    if (child.exitCode !== null || Date.now() > endMs) throw new Error(`the SFTP server does not answer: ${said()}`);
    await sleep(50);
  }
}

async function endGroup(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  process.kill(-child.pid, 'SIGKILL');
  await ended;
}
