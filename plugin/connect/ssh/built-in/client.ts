/** An SSH client for machines whose ssh program is missing, or can't share a connection. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFile, mkdir, readFile } from 'node:fs/promises';
import { createConnection } from 'node:net';
import { dirname } from 'node:path';
import { Duplex, Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import ssh2 from 'ssh2';
import type { Client, ClientChannel, AnyAuthMethod, BaseAgent, ParsedKey } from 'ssh2';
import { messageOf, type Failure } from '../../../../core/failure.ts';
import { once as lazily } from '../../../../core/once.ts';
import { ciphers } from '../../../../core/store/sftp/ciphers.ts';
import {
  hostKeyAlgorithms,
  hostKeyFingerprint,
  keyTypeOf,
  parseKnownHosts,
  verifyHostKey,
  type KnownHostKey,
} from '../../../../core/store/sftp/host-keys.ts';
import { findPrivateKeyProblem } from '../../../../core/store/sftp/private-key.ts';
import { answersWithinMs, keepaliveMs, type CommandResult, type SshConnection } from '../connection.ts';
import { loginRefused, unreachable, commandFailed, hostKeyFailure } from '../failures.ts';
import type { Prompter } from '../prompter.ts';
import { resolveSshSettings, type SshSettings } from '../settings.ts';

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

/** A remote command's standard input and output. If it exits non-zero, reading fails with its standard error. */
function sshChannelToDuplex(channel: ClientChannel, host: string): Duplex {
  const readable = Readable.from(outputOf(channel, host), { objectMode: false });
  return Duplex.from({ readable, writable: inputOf(channel) }).once('close', () => channel.destroy());
}

/**
 * Drops what is written after the command has exited. The channel itself would fail with "premature close", and so hide
 * the command's own error.
 */
function inputOf(channel: ClientChannel): Writable {
  let waiting: (() => void) | undefined;
  const release = () => {
    const done = waiting;
    waiting = undefined;
    done?.();
  };
  channel.once('close', release);
  return new Writable({
    write: (chunk: Buffer, _encoding, done) => {
      waiting = done;
      if (channel.writableEnded) release();
      else channel.write(chunk, release);
    },
    final: (done) => {
      channel.end();
      done();
    },
  });
}

async function* outputOf(channel: ClientChannel, host: string): AsyncGenerator<Buffer> {
  const closed = once(channel, 'close') as Promise<[code?: number | null, signal?: string]>;
  const complaints = text(channel.stderr);
  // Avoid unhandled rejections: if the channel fails, the `yield*` below throws and these promises are never awaited.
  for (const pending of [closed, complaints]) pending.catch(() => undefined);
  yield* channel as AsyncIterable<Buffer>;
  const [code, signal] = await closed;
  if (code === 0) return;
  throw commandFailed(host, (await complaints).trim() || `it exited with ${signal ?? `code ${code ?? 'unknown'}`}`);
}

async function loadKnownHostKeys({ knownHostsFiles, knownAs }: SshSettings): Promise<KnownHostKey[]> {
  const texts = await Promise.all(knownHostsFiles.map((file) => readFile(file, 'utf8').catch(() => '')));
  const [, host = knownAs, port = '22'] = /^\[(.+)\]:(\d+)$/.exec(knownAs) ?? [];
  return texts.flatMap((text) => parseKnownHosts(text, host, Number(port)));
}

/**
 * Checks the host key against known_hosts. Like ssh, prompts for an unknown key and adds it.
 * @throws {Failure} `ssh-host-key`, exit code 5, before anything is sent.
 */
async function checkHostKey(
  settings: SshSettings,
  known: readonly KnownHostKey[],
  key: Buffer,
  people: Prompter,
): Promise<void> {
  const { host, knownAs, knownHostsFiles, onUnknownHost } = settings;
  const shown = `${keyTypeOf(key)} ${hostKeyFingerprint(key)}`;
  const [file = ''] = knownHostsFiles;
  const state = verifyHostKey(known, key);
  if (state === 'known') return;
  const question = `The host key of ${host} is not known yet: ${shown}\nIs it correct? Type yes to continue: `;
  const isAccepted =
    state === 'unknown' &&
    (onUnknownHost === 'accept' || (onUnknownHost === 'ask' && (await people.agreeTo(question))));
  if (!isAccepted) throw hostKeyFailure(settings, state, `the server presents ${shown}`);
  await recordHostKey(file, `${knownAs} ${keyTypeOf(key)} ${key.toString('base64')}\n`).catch((thrown: unknown) =>
    people.note(`warning: cannot write the host key of ${host} to ${file}: ${messageOf(thrown)}`),
  );
}

async function recordHostKey(file: string, line: string): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 });
  const text = await readFile(file, 'utf8').catch(() => '');
  await appendFile(file, text === '' || text.endsWith('\n') ? line : `\n${line}`, { mode: 0o600 });
}

/** Yields login methods in ssh's order: the SSH agent, the identity files, then password prompts. */
async function* loginMethods(settings: SshSettings, people: Prompter): AsyncGenerator<AnyAuthMethod> {
  const { user: username, host, agent, identityFiles, identitiesOnly } = settings;
  // The server responds to `none` with the methods it supports.
  yield { type: 'none', username };
  const texts = await Promise.all(identityFiles.map((file) => readFile(file, 'utf8').catch(() => undefined)));
  const keys = identityFiles.flatMap((file, index) => {
    const text = texts[index];
    return text === undefined ? [] : [{ file, text, problem: findPrivateKeyProblem(text) }];
  });
  const named = (await Promise.all(identityFiles.map(publicKeyOf))).flatMap((key) => key ?? []);
  if (agent !== undefined) yield { type: 'agent', username, agent: agentWith(agent, named, identitiesOnly) };
  for (const { text, problem } of keys) if (problem === undefined) yield { type: 'publickey', username, key: text };
  for (const { file, text, problem } of keys) {
    if (problem?.isLocked !== true) continue;
    for await (const passphrase of people.secrets(file, `Passphrase of ${file}: `)) {
      if (findPrivateKeyProblem(text, passphrase) !== undefined) continue;
      yield { type: 'publickey', username, key: text, passphrase };
      break;
    }
  }
  for await (const password of people.secrets(`password of ${username}`, `Password of ${username}@${host}: `)) {
    yield { type: 'password', username, password };
    // Many servers accept passwords only through keyboard-interactive.
    const prompt = (...[, , , prompts, finish]: Parameters<KeyboardPrompt>) => finish(prompts.map(() => password));
    yield { type: 'keyboard-interactive', username, prompt };
  }
}
type KeyboardPrompt = Extract<AnyAuthMethod, { type: 'keyboard-interactive' }>['prompt'];

/**
 * Offers the keys of the identity files first, because servers allow only a few attempts. With IdentitiesOnly, offers
 * no others.
 */
function agentWith(path: string, named: readonly Buffer[], namedOnly: boolean): BaseAgent {
  const agent = ssh2.createAgent(path);
  const ask = agent.getIdentities.bind(agent);
  const isNamed = (key: ParsedKey) => named.some((other) => other.equals(key.getPublicSSH()));
  agent.getIdentities = (tell) => {
    ask((error, found = []) => {
      const keys = (found as ParsedKey[]).map((key) => ({ key, first: isNamed(key) }));
      const chosen = [...keys.filter(({ first }) => first), ...(namedOnly ? [] : keys.filter(({ first }) => !first))];
      tell(
        error,
        chosen.map(({ key }) => key),
      );
    });
  };
  return agent;
}

/** Reads an identity's public key from FILE.pub, or from FILE itself if only the SSH agent holds the private key. */
async function publicKeyOf(file: string): Promise<Buffer | undefined> {
  for (const path of [`${file}.pub`, file]) {
    const text = await readFile(path, 'utf8').catch(() => undefined);
    const base64 = /^(?:ssh|ecdsa|sk)-\S+ ([A-Za-z0-9+/=]+)/.exec(text ?? '')?.[1];
    if (base64 !== undefined) return Buffer.from(base64, 'base64');
  }
  return undefined;
}
