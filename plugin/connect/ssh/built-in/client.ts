/** An SSH client for machines whose ssh program is missing, or can't share a connection. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { Duplex } from 'node:stream';
import { text } from 'node:stream/consumers';
import ssh2 from 'ssh2';
import type { Client, ClientChannel } from 'ssh2';
import { messageOf, type Failure } from '../../../../core/failure.ts';
import { once as lazily } from '../../../../core/once.ts';
import { ciphers } from '../../../../core/store/sftp/ciphers.ts';
import { hostKeyAlgorithms } from '../../../../core/store/sftp/host-keys.ts';
import { answersWithinMs, keepaliveMs, type CommandResult, type SshConnection } from '../connection.ts';
import { loginRefused, unreachable } from '../failures.ts';
import { sshChannelToDuplex } from './command-stream.ts';
import { checkHostKey, loadKnownHostKeys } from './known-host.ts';
import type { Prompter } from '../prompter.ts';
import { resolveSshSettings, type SshSettings } from '../settings.ts';
import { loginMethods } from './ways-in.ts';

class BuiltInConnection implements SshConnection {
  readonly settings: SshSettings;
  readonly #client: Client;
  /** A further connection, for commands beyond the server's MaxSessions. */
  readonly #overflow: () => Promise<BuiltInConnection>;
  #hasRunCommand = false;

  constructor(settings: SshSettings, client: Client, connectAgain: () => Promise<BuiltInConnection>) {
    this.#overflow = lazily(connectAgain);
    this.settings = settings;
    this.#client = client;
  }

  async open(command: string): Promise<Duplex> {
    return sshChannelToDuplex(await this.#start(command), this.settings.host);
  }

  async run(command: string, input = ''): Promise<CommandResult> {
    const channel = await this.#start(command);
    const closed = once(channel, 'close') as Promise<[code?: number | null]>;
    channel.end(input);
    const [stdout, stderr, [code]] = await Promise.all([text(channel), text(channel.stderr), closed]);
    return { code: code ?? undefined, stdout, stderr };
  }

  /** Opens a TCP tunnel through this machine to another. */
  async forward(host: string, port: number): Promise<Duplex> {
    return await new Promise((resolve, reject) => {
      this.#client.forwardOut('127.0.0.1', 0, host, port, (error, channel) => {
        if (error === undefined) resolve(channel);
        else
          reject(unreachable(`${host}:${port}`, `${this.settings.host} cannot connect to it: ${error.message}`, error));
      });
    });
  }

  [Symbol.dispose](): void {
    this.#client.end();
    // `end` waits for the peer, which may never answer.
    setTimeout(() => this.#client.destroy(), 1_000).unref();
  }

  #start(command: string): Promise<ClientChannel> {
    return new Promise((resolve, reject) => {
      this.#client.exec(command, (error, channel) => {
        this.#hasRunCommand ||= error === undefined;
        if (error === undefined) resolve(channel);
        else if (this.#hasRunCommand && error.message.includes('Channel open failure'))
          resolve(this.#overflow().then((other) => other.#start(command)));
        else reject(unreachable(this.settings.destination, `it cannot run commands: ${error.message}`, error));
      });
    });
  }
}

/** Opens SSH connections, sharing one connection per jump host. */
export class BuiltInClient implements Disposable {
  readonly #people: Prompter;
  readonly #signal: AbortSignal;
  readonly #between = new Map<string, Promise<BuiltInConnection>>();
  readonly #all: SshConnection[] = [];

  constructor(people: Prompter, signal: AbortSignal) {
    this.#people = people;
    this.#signal = signal;
  }

  /**
   * Connects to a host.
   * @param through jump hosts; by default, those in the ssh configuration.
   * @throws {Failure} `ssh-unreachable`, `ssh-host-key`, `ssh-refused`.
   */
  async connect(settings: SshSettings, through?: readonly string[]): Promise<BuiltInConnection> {
    const known = await loadKnownHostKeys(settings);
    const socket = await this.#socketTo(settings, through ?? settings.jumps);
    const client = new ssh2.Client();
    const { promise, resolve, reject } = Promise.withResolvers<undefined>();
    let untrusted: unknown;
    let withoutAgent = '';
    const abort = () => reject(this.#signal.reason as Error);
    this.#signal.addEventListener('abort', abort, { once: true });
    const late = setTimeout(
      () => reject(unreachable(settings.destination, `no answer within ${answersWithinMs / 1000} s`)),
      answersWithinMs,
    );
    client
      .on('ready', () => resolve(undefined))
      // Keep this listener attached, because an unhandled error would end the process.
      .on('error', (error: Error & { level?: string }) => {
        // A missing or empty SSH agent isn't fatal; other login methods remain.
        if (error.level === 'agent') withoutAgent = `; the SSH agent: ${error.message}`;
        else reject(untrusted ?? failureOf(settings, error, withoutAgent));
      })
      .on('close', () => reject(untrusted ?? unreachable(settings.destination, 'it closed the connection')));
    const ways = loginMethods(settings, this.#people);
    client.connect({
      sock: socket,
      username: settings.user,
      authHandler: (offered, _partly, take) => {
        void nextAcceptedMethod(ways, offered as readonly string[] | null).then(
          (way) => take(way ?? (false as never)),
          (thrown: unknown) => reject(thrown),
        );
      },
      hostVerifier: (key: Buffer, tell: (isRight: boolean) => void) => {
        // The user may be prompted from here on, so cancel the timeout.
        clearTimeout(late);
        checkHostKey(settings, known, key, this.#people).then(
          () => tell(true),
          (thrown: unknown) => {
            untrusted = thrown;
            tell(false);
          },
        );
      },
      readyTimeout: 0,
      keepaliveInterval: keepaliveMs,
      keepaliveCountMax: 3,
      algorithms: { serverHostKey: hostKeyAlgorithms(known), cipher: [...ciphers] },
    });
    try {
      await promise;
    } catch (thrown) {
      client.destroy();
      throw thrown;
    } finally {
      clearTimeout(late);
      this.#signal.removeEventListener('abort', abort);
    }
    const connection = new BuiltInConnection(settings, client, () => this.connect(settings, through));
    this.#all.push(connection);
    return connection;
  }

  [Symbol.dispose](): void {
    // Close in reverse order, because later connections may tunnel through earlier ones.
    for (const connection of this.#all.reverse()) connection[Symbol.dispose]();
  }

  async #socketTo({ host, port, proxyCommand }: SshSettings, through: readonly string[]): Promise<Duplex> {
    const last = through.at(-1);
    if (last !== undefined) {
      const key = through.join(',');
      const known =
        this.#between.get(key) ??
        resolveSshSettings(last, this.#signal).then((jump) =>
          this.connect(jump, through.length > 1 ? through.slice(0, -1) : undefined),
        );
      this.#between.set(key, known);
      return await (await known).forward(host, port);
    }
    if (proxyCommand === undefined) return createConnection({ host, port, noDelay: true });
    const proxy = spawn(proxyCommand, { shell: true, env: process.env, stdio: ['pipe', 'pipe', 'inherit'] });
    proxy.on('error', () => proxy.stdout.destroy());
    const stream = Duplex.from({ readable: proxy.stdout, writable: proxy.stdin });
    stream.once('close', () => proxy.kill());
    return stream;
  }
}

/** Returns the next login method that the server offers, or undefined if none is left. */
async function nextAcceptedMethod(ways: ReturnType<typeof loginMethods>, offered: readonly string[] | null) {
  for (;;) {
    const way = await ways.next();
    if (way.done === true) return undefined;
    const type = way.value.type === 'agent' ? 'publickey' : way.value.type;
    if (offered === null || type === 'none' || offered.includes(type)) return way.value;
  }
}

function failureOf(settings: SshSettings, error: Error & { level?: string }, withoutAgent: string): Failure {
  return error.level === 'client-authentication'
    ? loginRefused(settings, `${messageOf(error)}${withoutAgent}`, error)
    : unreachable(settings.destination, messageOf(error), error);
}
