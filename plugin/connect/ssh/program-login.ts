/** Logs in with the user's ssh program. */
import { spawn, type ChildProcessWithoutNullStreams, type ChildProcess } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { Duplex, Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { raceAbort } from '../../../core/base/async/abort.ts';
import { connectTimeoutMs, type SshConnection, keepaliveMs, type CommandResult } from './connection.ts';
import { loginFailure, unreachableFailure, commandFailure, loginRefusedFailure } from './failures.ts';
import type { LocalUser } from './local-user.ts';
import type { Prompter } from './prompter.ts';
import type { SshSettings } from './settings.ts';
import script from './supervisor.sh';

const pollIntervalMs = 10;
const messageDelayMs = 2_000;
/** Time to touch a security key, or to approve the login on a phone or in a browser. */
const approvalTimeoutMs = 120_000;

interface LoginOptions {
  readonly prompter: Prompter;
  readonly signal: AbortSignal;
}

/**
 * Logs in once, and shares the connection between all commands (ControlMaster).
 * @returns undefined if this machine can't share connections.
 */
export async function logInShared(settings: SshSettings, options: LoginOptions): Promise<SshConnection | undefined> {
  const { prompter } = options;
  const promptHandler: SshPromptHandler = new SshPromptHandler(settings, prompter, () => readSshVersion(connection));
  const promptController = new AbortController();
  const supervisor = await startSupervisor(settings.localUser, (question) =>
    promptHandler.answer(question).catch((error: unknown) => {
      promptController.abort(error);
      connection[Symbol.dispose]();
      return '';
    }),
  );
  if (supervisor === undefined) return undefined;
  const { controlPath, askpassPath } = supervisor;
  const { SSH_ASKPASS: userAskpass, DISPLAY: display } = settings.localUser.env;
  const usesUserAskpass = prompter.mayAsk && !prompter.canAsk && userAskpass !== undefined;
  // Before 8.4, ssh uses SSH_ASKPASS only if it has a DISPLAY and no terminal.
  const env = usesUserAskpass
    ? {}
    : { SSH_ASKPASS: askpassPath, SSH_ASKPASS_REQUIRE: 'force', DISPLAY: display || 'none' };
  const unattendedFlags = usesUserAskpass ? [] : ['-oBatchMode=yes'];
  // Allow extra password prompts. We first try the passwords entered for other nodes, and those tries must not use up
  // the user's attempts.
  const flags = prompter.canAsk ? ['-oNumberOfPasswordPrompts=10'] : unattendedFlags;
  let connection = new ProgramConnection(settings, { flags, env, supervisor });
  const signal = AbortSignal.any([options.signal, promptController.signal]);
  try {
    // Reuse the user's own ControlMaster connection if one is open, so that they aren't asked for a second factor
    // again.
    if (
      settings.options.has('controlpath') &&
      (await raceAbort(connection.start(['-Ocheck']).exitCode, signal)) === 0
    ) {
      return connection;
    }
    connection = new ProgramConnection(settings, { flags: [...flags, '-S', controlPath], env, supervisor });
    // Leave the terminal attached if there is a ProxyCommand, which may need to prompt the user itself.
    const keepsTerminal = prompter.canAsk && settings.proxyCommand !== undefined && (await canForceAskpass(connection));
    const masterProcess = connection.start(['-N', '-oControlMaster=yes', '-oControlPersist=no', '-oLogLevel=INFO'], {
      keepsTerminal,
    });
    void masterProcess.exitCode.then(() => connection[Symbol.dispose]());
    await waitForLogin(masterProcess, { settings, controlPath, prompter, signal });
    return connection;
  } catch (error) {
    connection[Symbol.dispose]();
    const lacksTerminal = prompter.mayAsk && !prompter.canAsk && !usesUserAskpass;
    throw lacksTerminal && error instanceof Failure ? await withPassphraseHint(error, settings) : error;
  }
}

/** Logs in again for each command, so it supports only logins without a prompt. */
export async function logInUnshared(settings: SshSettings, signal: AbortSignal): Promise<SshConnection> {
  const flags = ['-oBatchMode=yes', `-oConnectTimeout=${connectTimeoutMs / 1000}`, '-Snone'];
  const connection = new ProgramConnection(settings, { flags });
  try {
    await raceAbort(connection.run('true'), signal);
    return connection;
  } catch (error) {
    connection[Symbol.dispose]();
    throw error;
  }
}

/** Waits for the control socket to appear, which ssh creates once it has logged in. */
async function waitForLogin(
  masterProcess: SshProcess,
  options: LoginOptions & { readonly settings: SshSettings; readonly controlPath: string },
): Promise<void> {
  const { settings, controlPath, prompter, signal } = options;
  const masterExit = masterProcess.exitCode.then(() => true);
  const configuredTimeoutMs = 1000 * Number(settings.options.get('connecttimeout') ?? 0);
  let [stderrText, shownChars, quietSinceMs] = ['', 0, performance.now()];
  while (!existsSync(controlPath)) {
    const hasEnded = await Promise.race([masterExit, sleep(pollIntervalMs, false)]);
    signal.throwIfAborted();
    if (hasEnded) throw loginFailure(settings, masterProcess.stderr());
    if (prompter.isAsking || stderrText !== masterProcess.stderr()) {
      [stderrText, quietSinceMs] = [masterProcess.stderr(), performance.now()];
    }
    const quietMs = performance.now() - quietSinceMs;
    // Show ssh's messages if the login stalls, because they may ask the user to act, as in "open this URL".
    if (prompter.mayAsk && quietMs > messageDelayMs && stderrText.length > shownChars) {
      prompter.note(stderrText.slice(shownChars).replaceAll('\r', ''));
      shownChars = stderrText.length;
    }
    // Use the shorter timeout only for a proxied login that has printed nothing. Without a proxy, ssh's own
    // ConnectTimeout detects a dead machine.
    const timeoutMs = Math.max(
      configuredTimeoutMs,
      settings.isProxied && stderrText === '' ? 2 * connectTimeoutMs : approvalTimeoutMs,
    );
    if (quietMs > timeoutMs) throw unreachableFailure(settings.destination, `no answer within ${timeoutMs / 1000} s`);
  }
}

async function canForceAskpass(connection: ProgramConnection): Promise<boolean> {
  return !/OpenSSH_(?:[0-7]\.|8\.[0-3])/.test(await readSshVersion(connection));
}

async function readSshVersion(connection: ProgramConnection): Promise<string> {
  const { exitCode, stderr } = connection.start(['-V']);
  await exitCode;
  return stderr();
}

const sshErrorExitCode = 255;
const stderrLimitChars = 64 * 1024;

interface SshProcess {
  readonly child: ChildProcessWithoutNullStreams;
  /** Never rejects. */
  readonly exitCode: Promise<number | undefined>;
  readonly stderr: () => string;
}

interface ProgramOptions {
  /** Flags to pass to every ssh process. */
  readonly flags: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  readonly supervisor?: Supervisor;
}

/**
 * Runs each command with the user's ssh program. If there is no shared connection, or the server allows no further
 * session on it, ssh logs in again by itself.
 */
class ProgramConnection implements SshConnection {
  readonly settings: SshSettings;
  readonly #options: ProgramOptions;
  readonly #children = new Set<ChildProcessWithoutNullStreams>();
  #isClosed = false;

  constructor(settings: SshSettings, options: ProgramOptions) {
    this.settings = settings;
    this.#options = options;
  }

  async open(command: string): Promise<Duplex> {
    const { child, exitCode, stderr } = this.start(['-oControlMaster=no', '-oLogLevel=ERROR'], { command });
    const { host } = this.settings;
    async function* output(): AsyncGenerator<Buffer> {
      yield* child.stdout as AsyncIterable<Buffer>;
      const code = (await exitCode) ?? sshErrorExitCode;
      const exitText =
        code === sshErrorExitCode ? 'it was killed, or the connection was lost' : `it exited with code ${code}`;
      if (code !== 0) throw commandFailure(host, stderr().trim() || exitText);
    }
    // Ignore write errors, so that a broken pipe doesn't hide the command's own error.
    const writable = new Writable({
      write: (chunk: Buffer, _encoding, done) => void child.stdin.write(chunk, () => done()),
      final: (done) => {
        child.stdin.end();
        done();
      },
    });
    // Attach a listener now, because Node discards the output of a process that exits before anything listens.
    child.stdout.on('readable', () => undefined);
    const stream = Duplex.from({ readable: Readable.from(output(), { objectMode: false }), writable });
    stream.once('close', () => {
      child.stdin.destroy();
      child.stdout.destroy();
      child.kill();
    });
    return await Promise.resolve(stream);
  }

  async run(command: string, input = ''): Promise<CommandResult> {
    const { child, exitCode, stderr } = this.start(['-oControlMaster=no', '-oLogLevel=ERROR'], { command });
    child.stdin.end(input);
    const [stdout, code] = await Promise.all([text(child.stdout), exitCode]);
    // Throw if ssh itself failed. Otherwise the caller could mistake a lost connection for the command's result, such
    // as "this file doesn't exist".
    if (code === undefined || code === sshErrorExitCode) throw loginFailure(this.settings, stderr());
    return { code, stdout, stderr: stderr() };
  }

  /** Starts ssh so that Ctrl-C doesn't reach it, because an interrupted command needs the connection to clean up. */
  start(
    flags: readonly string[],
    { command, keepsTerminal = false }: { readonly command?: string; readonly keepsTerminal?: boolean } = {},
  ): SshProcess {
    const { destination, target, localUser } = this.settings;
    if (this.#isClosed) throw unreachableFailure(destination, 'the connection was lost');
    const args = [...flags, ...this.#options.flags, ...commonFlags(this.settings), ...target];
    if (command !== undefined) args.push(command);
    const options = { ...localUser, env: { ...localUser.env, ...this.#options.env }, windowsHide: true };
    const child = keepsTerminal
      ? spawn('/bin/sh', ['-c', 'trap "" INT HUP; exec ssh "$@"', 'ssh', ...args], options)
      : spawn('ssh', args, { ...options, detached: process.platform !== 'win32' });
    this.#options.supervisor?.watch(child);
    this.#children.add(child);
    let stderrText = '';
    for (const stream of [child.stdin, child.stdout, child.stderr]) stream.on('error', () => undefined);
    child.stderr
      .setEncoding('utf8')
      .on('data', (chunk: string) => (stderrText = (stderrText + chunk).slice(-stderrLimitChars)));
    child.on('error', (error) => (stderrText += error.message));
    const exitCode = new Promise<number | undefined>((resolve) => {
      const onExit = (code: number | null) => {
        this.#children.delete(child);
        resolve(code === null || code < 0 ? undefined : code);
      };
      // Wait at most a second for `close` after ssh exits, because a ProxyCommand may keep standard error open.
      child.once('close', onExit).once('exit', (code) => setTimeout(onExit, 1_000, code).unref());
    });
    return { child, exitCode, stderr: () => stderrText.replace(/^mux_client_request_session: .*\r?\n/gm, '') };
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    const { supervisor } = this.#options;
    if (supervisor === undefined) for (const child of this.#children) child.kill();
    else supervisor[Symbol.dispose]();
  }
}

/** Turns off the options for interactive logins, as scp does, and sets timeouts. */
function commonFlags({ options, isProxied }: SshSettings): string[] {
  // Older versions of ssh reject these options, so pass each only if `ssh -G` lists it.
  const newerOptions = ['RemoteCommand=none', 'ForkAfterAuthentication=no', 'StdinNull=no'].filter((option) =>
    options.has(option.replace(/=.*/, '').toLowerCase()),
  );
  // Don't set ConnectTimeout with a jump host, because it would include the time spent typing that host's password.
  const needsConnectTimeout = !isProxied && !options.has('connecttimeout');
  return [
    'RequestTTY=no',
    'ForwardX11=no',
    'ClearAllForwardings=yes',
    'PermitLocalCommand=no',
    `ServerAliveInterval=${keepaliveMs / 1000}`,
    'ServerAliveCountMax=3',
    ...newerOptions,
    ...(needsConnectTimeout ? [`ConnectTimeout=${connectTimeoutMs / 1000}`] : []),
  ].map((option) => `-o${option}`);
}

/**
 * Adds a hint to a refused login if one of the keys has a passphrase. Without a terminal, ssh silently skips such keys.
 */
async function withPassphraseHint(failure: Failure, { identityFiles }: SshSettings): Promise<Failure> {
  if (failure.reason !== 'ssh-refused') return failure;
  const { findPrivateKeyProblem } = await import('../../../core/backups/store/sftp/private-key.ts');
  for (const file of identityFiles) {
    const text = await readFile(file, 'utf8').catch(() => '');
    if (!text.includes('BEGIN ENCRYPTED') && findPrivateKeyProblem(text)?.isLocked !== true) continue;
    return refusalFailure({
      reason: 'ssh-refused',
      what: failure.what,
      why: `${failure.why ?? ''}\n${file} has a passphrase, and there is no terminal to ask for it`.trim(),
      next: quotedCommand`if this login needs that key, use a terminal, or add the key to your SSH agent: ssh-add ${file}`,
      cause: failure,
    });
  }
  return failure;
}

/** A shell that cleans up after one login, even if this program is killed. */
interface Supervisor extends Disposable {
  readonly controlPath: string;
  /** The program for SSH_ASKPASS. */
  readonly askpassPath: string;
  /**
   * Registers a child process. The supervisor kills the child and its process group on disposal, or when this program
   * ends.
   */
  readonly watch: (child: ChildProcess) => void;
}

/**
 * Starts the shell that relays ssh's prompts to us, and cleans up after the login.
 * @param answer answers one of ssh's prompts. It must not reject.
 * @returns undefined on Windows, or if there is no usable folder for the control socket.
 */
async function startSupervisor(
  user: LocalUser,
  answer: (question: SshQuestion) => Promise<string>,
): Promise<Supervisor | undefined> {
  if (process.platform === 'win32') return undefined;
  const shell = spawn('/bin/sh', ['-c', script.replace(/^ *#.*\n/gm, ''), 'kubectl-etcd'], {
    ...user,
    detached: true,
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  const startup = Promise.withResolvers<string | undefined>();
  for (const event of ['error', 'exit']) shell.on(event, () => startup.resolve(undefined));
  for (const stream of [shell.stdin, shell.stdout]) stream.on('error', () => undefined);
  const send = (line: string) => {
    if (shell.stdin.writable) shell.stdin.write(`${line.replaceAll('\n', '')}\n`);
  };
  let buffer = '';
  shell.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    const records = (buffer + chunk).split('\0');
    buffer = records.pop() ?? '';
    for (const record of records) {
      const [, id, pid = '', kind = '', text = ''] = /^(\d+) (\d+) (\w+) (.*)$/s.exec(record) ?? [];
      if (id === undefined) startup.resolve(record);
      else void answer({ pid, kind, text }).then((line) => send(`${id} ${line}`));
    }
  });
  const folder = await startup.promise;
  if (folder === undefined) return undefined;
  const children = new Set<ChildProcess>();
  const sendChildPids = () => send(`running ${[...children].map(({ pid }) => pid).join(' ')}`);
  return {
    controlPath: `${folder}/socket`,
    askpassPath: `${folder}/askpass`,
    watch: (child) => {
      children.add(child);
      sendChildPids();
      // Unregister the child when it exits, because its PID may then be reused by an unrelated process.
      child.once('exit', () => children.delete(child) && sendChildPids());
    },
    [Symbol.dispose]: () => void shell.stdin.end(),
  };
}

interface SshQuestion {
  /** The ID of the ssh process. If the same process asks again, the answer was wrong. */
  readonly pid: string;
  /** SSH_ASKPASS_PROMPT: `confirm`, or `none` for a notice such as "touch your key". */
  readonly kind: string;
  readonly text: string;
}

/**
 * Matches a password prompt from ssh itself or from PAM. Newer versions of ssh prefix the server's prompts with
 * `(USER@HOST)`.
 */
const passwordPattern = /^(?:(\S+)@(\S+)'s password|(?:\((\S+)@(\S+)\) )?(?:LDAP )?Password(?: for \S+)?): ?$/i;

/** Matches OpenSSH 8.5 and later, which prefix the server's prompts with `(USER@HOST)`. */
const promptPrefixVersionPattern = /OpenSSH_(?:8\.[5-9]|9\.|\d\d)/;

/** Answers the questions of one login. Passwords and passphrases are shared with other logins; one-time codes aren't. */
class SshPromptHandler {
  readonly #settings: SshSettings;
  readonly #prompter: Prompter;
  readonly #getSshVersion: () => Promise<string>;
  readonly #secretGenerators = new Map<string, AsyncGenerator<string>>();
  readonly #latestAnswers = new Map<string, string>();

  /** @param getSshVersion returns the output of `ssh -V`. */
  constructor(settings: SshSettings, prompter: Prompter, getSshVersion: () => Promise<string>) {
    this.#getSshVersion = getSshVersion;
    this.#settings = settings;
    this.#prompter = prompter;
  }

  /**
   * Returns the answer to one of ssh's prompts.
   * @throws {Failure} `ssh-refused` if we have no password or code to give. Otherwise ssh would try empty passwords,
   * which can lock the account.
   */
  async answer(question: SshQuestion): Promise<string> {
    const { kind, text } = question;
    if (kind === 'none') {
      this.#prompter.note(text);
      return '';
    }
    if (kind === 'confirm' || text.includes('(yes/no')) {
      return (await this.#prompter.confirm(`${text.replace('/[fingerprint]', '').trimEnd()} `)) ? 'yes' : 'no';
    }
    // After an empty passphrase, ssh goes on to the next key.
    if (text.startsWith('Enter passphrase for ')) return (await this.#getPassphrase(question)) ?? '';
    const match = passwordPattern.exec(text);
    const user = match?.[1] ?? match?.[3] ?? this.#settings.user;
    const host = match?.[2] ?? match?.[4] ?? this.#settings.host;
    const secret = await (match === null
      ? this.#prompter.secretOnce(text.startsWith('(') ? text : `(${user}@${host}) ${text}`)
      : this.#nextSecret(question, `password of ${user}`, `Password of ${user}@${host}: `));
    if (secret !== undefined) return secret;
    throw loginRefusedFailure({ ...this.#settings, user, host }, `no valid answer to ${JSON.stringify(text.trim())}`);
  }

  /**
   * Gets a key's passphrase. Before OpenSSH 8.5, a prompt from the server can look exactly like ssh's own. With those
   * versions we always ask the user, so that a cached passphrase is never sent to the server.
   */
  async #getPassphrase(question: SshQuestion): Promise<string | undefined> {
    const { text } = question;
    const isFromSsh = promptPrefixVersionPattern.test(await this.#getSshVersion());
    return await (isFromSsh ? this.#nextSecret(question, text, text) : this.#prompter.secretOnce(text));
  }

  async #nextSecret({ pid }: SshQuestion, cacheKey: string, prompt: string): Promise<string | undefined> {
    const key = `${pid} ${prompt}`;
    const secretGenerator =
      this.#secretGenerators.get(key) ?? this.#prompter.secrets(cacheKey, prompt, this.#latestAnswers.get(prompt));
    this.#secretGenerators.set(key, secretGenerator);
    const next = await secretGenerator.next();
    if (next.done === true) return undefined;
    this.#latestAnswers.set(prompt, next.value);
    return next.value;
  }
}
