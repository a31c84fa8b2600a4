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
import { messageOf, type Failure } from '../../../../core/base/errors/failure.ts';
import { once as lazily } from '../../../../core/base/async/once.ts';
import { ciphers } from '../../../../core/backups/store/sftp/ciphers.ts';
import {
  hostKeyAlgorithms,
  hostKeyFingerprint,
  keyTypeOf,
  parseKnownHosts,
  verifyHostKey,
  type KnownHostKey,
} from '../../../../core/backups/store/sftp/host-keys.ts';
import { findPrivateKeyProblem } from '../../../../core/backups/store/sftp/private-key.ts';
import { connectTimeoutMs, keepaliveMs, type CommandResult, type SshConnection } from '../connection.ts';
import { loginRefusedFailure, unreachableFailure, commandFailure, hostKeyFailure } from '../failures.ts';
import type { Prompter } from '../prompter.ts';
import { resolveSshSettings, type SshSettings } from '../settings.ts';

class BuiltInConnection implements SshConnection {
  readonly settings: SshSettings;
  readonly #client: Client;
  /** Lazily opens an extra connection, for commands that exceed the server's MaxSessions limit on this one. */
  readonly #getExtraConnection: () => Promise<BuiltInConnection>;
  #hasRunCommand = false;

  constructor(settings: SshSettings, client: Client, connectAgain: () => Promise<BuiltInConnection>) {
    this.#getExtraConnection = lazily(connectAgain);
    this.settings = settings;
    this.#client = client;
  }

  async open(command: string): Promise<Duplex> {
    return sshChannelToDuplex(await this.#startCommand(command), this.settings.host);
  }

  async run(command: string, input = ''): Promise<CommandResult> {
    const channel = await this.#startCommand(command);
    const closeEvent = once(channel, 'close') as Promise<[code?: number | null]>;
    channel.end(input);
    const [stdout, stderr, [code]] = await Promise.all([text(channel), text(channel.stderr), closeEvent]);
    return { code: code ?? undefined, stdout, stderr };
  }

  /** Opens a TCP tunnel through this machine to another. */
  async forward(host: string, port: number): Promise<Duplex> {
    return await new Promise((resolve, reject) => {
      this.#client.forwardOut('127.0.0.1', 0, host, port, (error, channel) => {
        if (error === undefined) resolve(channel);
        else {
          reject(
            unreachableFailure(
              `${host}:${port}`,
              `${this.settings.host} cannot connect to it: ${error.message}`,
              error,
            ),
          );
        }
      });
    });
  }

  [Symbol.dispose](): void {
    this.#client.end();
    // Force the connection closed after a second, because `end` waits for the peer, which may never answer.
    setTimeout(() => this.#client.destroy(), 1_000).unref();
  }

  #startCommand(command: string): Promise<ClientChannel> {
    return new Promise((resolve, reject) => {
      this.#client.exec(command, (error, channel) => {
        this.#hasRunCommand ||= error === undefined;
        if (error === undefined) resolve(channel);
        else if (this.#hasRunCommand && error.message.includes('Channel open failure')) {
          resolve(this.#getExtraConnection().then((extraConnection) => extraConnection.#startCommand(command)));
        } else reject(unreachableFailure(this.settings.destination, `it cannot run commands: ${error.message}`, error));
      });
    });
  }
}

/** Opens SSH connections, sharing one connection per jump host. */
export class BuiltInClient implements Disposable {
  readonly #prompter: Prompter;
  readonly #signal: AbortSignal;
  readonly #jumpConnections = new Map<string, Promise<BuiltInConnection>>();
  readonly #connections: SshConnection[] = [];

  constructor(prompter: Prompter, signal: AbortSignal) {
    this.#prompter = prompter;
    this.#signal = signal;
  }

  /**
   * Connects to a host.
   * @param jumpHosts by default, those in the ssh configuration.
   * @throws {Failure} `ssh-unreachable`, `ssh-host-key`, `ssh-refused`.
   */
  async connect(settings: SshSettings, jumpHosts?: readonly string[]): Promise<BuiltInConnection> {
    const knownKeys = await loadKnownHostKeys(settings);
    const socket = await this.#openSocket(settings, jumpHosts ?? settings.jumps);
    const client = new ssh2.Client();
    const { promise, resolve, reject } = Promise.withResolvers<undefined>();
    let hostKeyError: unknown;
    let agentProblem = '';
    const abort = () => reject(this.#signal.reason as Error);
    this.#signal.addEventListener('abort', abort, { once: true });
    const timer = setTimeout(
      () => reject(unreachableFailure(settings.destination, `no answer within ${connectTimeoutMs / 1000} s`)),
      connectTimeoutMs,
    );
    client
      .on('ready', () => resolve(undefined))
      // Keep this listener attached, because an unhandled error would end the process.
      .on('error', (error: Error & { level?: string }) => {
        // A missing or empty SSH agent isn't fatal; other login methods remain.
        if (error.level === 'agent') agentProblem = `; the SSH agent: ${error.message}`;
        else reject(hostKeyError ?? toLoginFailure(settings, error, agentProblem));
      })
      .on('close', () => reject(hostKeyError ?? unreachableFailure(settings.destination, 'it closed the connection')));
    const methods = loginMethods(settings, this.#prompter);
    client.connect({
      sock: socket,
      username: settings.user,
      authHandler: (offeredMethods, _isPartial, useMethod) => {
        void nextAcceptedMethod(methods, offeredMethods as readonly string[] | null).then(
          (method) => useMethod(method ?? (false as never)),
          (error: unknown) => reject(error),
        );
      },
      hostVerifier: (key: Buffer, callback: (isTrusted: boolean) => void) => {
        // The user may be prompted from here on, so cancel the timeout.
        clearTimeout(timer);
        checkHostKey(settings, knownKeys, key, this.#prompter).then(
          () => callback(true),
          (error: unknown) => {
            hostKeyError = error;
            callback(false);
          },
        );
      },
      readyTimeout: 0,
      keepaliveInterval: keepaliveMs,
      keepaliveCountMax: 3,
      algorithms: { serverHostKey: hostKeyAlgorithms(knownKeys), cipher: [...ciphers] },
    });
    try {
      await promise;
    } catch (error) {
      client.destroy();
      throw error;
    } finally {
      clearTimeout(timer);
      this.#signal.removeEventListener('abort', abort);
    }
    const connection = new BuiltInConnection(settings, client, () => this.connect(settings, jumpHosts));
    this.#connections.push(connection);
    return connection;
  }

  [Symbol.dispose](): void {
    // Close in reverse order, because later connections may tunnel through earlier ones.
    for (const connection of this.#connections.reverse()) connection[Symbol.dispose]();
  }

  async #openSocket({ host, port, proxyCommand }: SshSettings, jumpHosts: readonly string[]): Promise<Duplex> {
    const lastJump = jumpHosts.at(-1);
    if (lastJump !== undefined) {
      const key = jumpHosts.join(',');
      const jumpConnection =
        this.#jumpConnections.get(key) ??
        resolveSshSettings(lastJump, this.#signal).then((jumpSettings) =>
          this.connect(jumpSettings, jumpHosts.length > 1 ? jumpHosts.slice(0, -1) : undefined),
        );
      this.#jumpConnections.set(key, jumpConnection);
      return await (await jumpConnection).forward(host, port);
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
async function nextAcceptedMethod(methods: ReturnType<typeof loginMethods>, offeredMethods: readonly string[] | null) {
  for (;;) {
    const method = await methods.next();
    if (method.done === true) return undefined;
    const type = method.value.type === 'agent' ? 'publickey' : method.value.type;
    if (offeredMethods === null || type === 'none' || offeredMethods.includes(type)) return method.value;
  }
}

function toLoginFailure(settings: SshSettings, error: Error & { level?: string }, agentProblem: string): Failure {
  return error.level === 'client-authentication'
    ? loginRefusedFailure(settings, `${messageOf(error)}${agentProblem}`, error)
    : unreachableFailure(settings.destination, messageOf(error), error);
}

/** A remote command's standard input and output. If it exits non-zero, reading fails with its standard error. */
function sshChannelToDuplex(channel: ClientChannel, host: string): Duplex {
  const readable = Readable.from(readCommandOutput(channel, host), { objectMode: false });
  return Duplex.from({ readable, writable: createStdinStream(channel) }).once('close', () => channel.destroy());
}

/**
 * Wraps a command's standard input, and discards anything written after the command has exited. Writing to the channel
 * directly would fail with "premature close", which would hide the command's own error.
 */
function createStdinStream(channel: ClientChannel): Writable {
  let pendingCallback: (() => void) | undefined;
  const finishPendingWrite = () => {
    const done = pendingCallback;
    pendingCallback = undefined;
    done?.();
  };
  channel.once('close', finishPendingWrite);
  return new Writable({
    write: (chunk: Buffer, _encoding, done) => {
      pendingCallback = done;
      if (channel.writableEnded) finishPendingWrite();
      else channel.write(chunk, finishPendingWrite);
    },
    final: (done) => {
      channel.end();
      done();
    },
  });
}

async function* readCommandOutput(channel: ClientChannel, host: string): AsyncGenerator<Buffer> {
  const closeEvent = once(channel, 'close') as Promise<[code?: number | null, signal?: string]>;
  const stderr = text(channel.stderr);
  // Avoid unhandled rejections: if the channel fails, the `yield*` below throws and these promises are never awaited.
  for (const pending of [closeEvent, stderr]) pending.catch(() => undefined);
  yield* channel as AsyncIterable<Buffer>;
  const [code, signal] = await closeEvent;
  if (code === 0) return;
  throw commandFailure(host, (await stderr).trim() || `it exited with ${signal ?? `code ${code ?? 'unknown'}`}`);
}

async function loadKnownHostKeys({ knownHostsFiles, knownHostsName }: SshSettings): Promise<KnownHostKey[]> {
  const texts = await Promise.all(knownHostsFiles.map((file) => readFile(file, 'utf8').catch(() => '')));
  const [, host = knownHostsName, port = '22'] = /^\[(.+)\]:(\d+)$/.exec(knownHostsName) ?? [];
  return texts.flatMap((text) => parseKnownHosts(text, host, Number(port)));
}

/**
 * Checks the host key against known_hosts. Like ssh, prompts for an unknown key and adds it.
 * @throws {Failure} `ssh-host-key`, exit code 5, before anything is sent.
 */
async function checkHostKey(
  settings: SshSettings,
  knownKeys: readonly KnownHostKey[],
  key: Buffer,
  prompter: Prompter,
): Promise<void> {
  const { host, knownHostsName, knownHostsFiles, onUnknownHost } = settings;
  const keyDescription = `${keyTypeOf(key)} ${hostKeyFingerprint(key)}`;
  const [file = ''] = knownHostsFiles;
  const state = verifyHostKey(knownKeys, key);
  if (state === 'known') return;
  const question = `The host key of ${host} is not known yet: ${keyDescription}\nIs it correct? Type yes to continue: `;
  const isAccepted =
    state === 'unknown' &&
    (onUnknownHost === 'accept' || (onUnknownHost === 'ask' && (await prompter.confirm(question))));
  if (!isAccepted) throw hostKeyFailure(settings, state, `the server presents ${keyDescription}`);
  await recordHostKey(file, `${knownHostsName} ${keyTypeOf(key)} ${key.toString('base64')}\n`).catch((error: unknown) =>
    prompter.note(`Cannot write the host key of ${host} to ${file}: ${messageOf(error)}`),
  );
}

async function recordHostKey(file: string, line: string): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 });
  const text = await readFile(file, 'utf8').catch(() => '');
  await appendFile(file, text === '' || text.endsWith('\n') ? line : `\n${line}`, { mode: 0o600 });
}

/** Yields login methods in ssh's order: the SSH agent, the identity files, then password prompts. */
async function* loginMethods(settings: SshSettings, prompter: Prompter): AsyncGenerator<AnyAuthMethod> {
  const { user: username, host, agent, identityFiles, identitiesOnly } = settings;
  // The server responds to `none` with the methods it supports.
  yield { type: 'none', username };
  const texts = await Promise.all(identityFiles.map((file) => readFile(file, 'utf8').catch(() => undefined)));
  const keys = identityFiles.flatMap((file, index) => {
    const text = texts[index];
    return text === undefined ? [] : [{ file, text, problem: findPrivateKeyProblem(text) }];
  });
  const identityKeys = (await Promise.all(identityFiles.map(publicKeyOf))).flatMap((key) => key ?? []);
  if (agent !== undefined) {
    yield { type: 'agent', username, agent: createOrderedSshAgent(agent, identityKeys, identitiesOnly) };
  }
  for (const { text, problem } of keys) if (problem === undefined) yield { type: 'publickey', username, key: text };
  for (const { file, text, problem } of keys) {
    if (problem?.isLocked !== true) continue;
    for await (const passphrase of prompter.secrets(file, `Passphrase of ${file}: `)) {
      if (findPrivateKeyProblem(text, passphrase) !== undefined) continue;
      yield { type: 'publickey', username, key: text, passphrase };
      break;
    }
  }
  for await (const password of prompter.secrets(`password of ${username}`, `Password of ${username}@${host}: `)) {
    yield { type: 'password', username, password };
    // Many servers accept passwords only through keyboard-interactive.
    const answerPrompts = (...[, , , prompts, finish]: Parameters<KeyboardPrompt>) =>
      finish(prompts.map(() => password));
    yield { type: 'keyboard-interactive', username, prompt: answerPrompts };
  }
}
type KeyboardPrompt = Extract<AnyAuthMethod, { type: 'keyboard-interactive' }>['prompt'];

/**
 * Wraps the SSH agent so that it offers the identity files' keys first, because servers allow only a few attempts. With
 * IdentitiesOnly, it offers only those keys.
 */
function createOrderedSshAgent(path: string, identityKeys: readonly Buffer[], identitiesOnly: boolean): BaseAgent {
  const agent = ssh2.createAgent(path);
  const getIdentities = agent.getIdentities.bind(agent);
  const isIdentityKey = (key: ParsedKey) => identityKeys.some((other) => other.equals(key.getPublicSSH()));
  agent.getIdentities = (callback) => {
    getIdentities((error, identities = []) => {
      const keys = (identities as ParsedKey[]).map((key) => ({ key, first: isIdentityKey(key) }));
      const orderedKeys = [
        ...keys.filter(({ first }) => first),
        ...(identitiesOnly ? [] : keys.filter(({ first }) => !first)),
      ];
      callback(
        error,
        orderedKeys.map(({ key }) => key),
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
