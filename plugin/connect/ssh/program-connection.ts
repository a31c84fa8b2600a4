import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process';
import { Duplex, Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { answersWithinMs, keepaliveMs, type CommandResult, type SshConnection } from './connection.ts';
import { commandFailed, loginFailure, unreachable } from './failures.ts';
import type { SshSettings } from './settings.ts';
import type { Supervisor } from './supervisor.ts';

const sshFailedCode = 255;
const stderrLimitChars = 64 * 1024;

export interface SshProcess {
  readonly child: ChildProcessWithoutNullStreams;
  /** Never rejects. */
  readonly exitCode: Promise<number | undefined>;
  readonly stderr: () => string;
}

interface ProgramOptions {
  /** For every ssh process. */
  readonly flags: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  readonly supervisor?: Supervisor;
}

/**
 * Runs each command with the user's ssh program. If there is no shared connection, or the server allows no further
 * session on it, ssh logs in again by itself.
 */
export class ProgramConnection implements SshConnection {
  readonly settings: SshSettings;
  readonly #options: ProgramOptions;
  readonly #running = new Set<ChildProcessWithoutNullStreams>();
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
      const code = (await exitCode) ?? sshFailedCode;
      const ending =
        code === sshFailedCode ? 'it was killed, or the connection was lost' : `it exited with code ${code}`;
      if (code !== 0) throw commandFailed(host, stderr().trim() || ending);
    }
    // Ignore write errors, so that a broken pipe doesn't hide the command's own error.
    const writable = new Writable({
      write: (chunk: Buffer, _encoding, done) => void child.stdin.write(chunk, () => done()),
      final: (done) => {
        child.stdin.end();
        done();
      },
    });
    // Node discards the output of a process that exits before anything listens.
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
    // A lost connection must not pass for the command's answer, such as "this file doesn't exist".
    if (code === undefined || code === sshFailedCode) throw loginFailure(this.settings, stderr());
    return { code, stdout, stderr: stderr() };
  }

  /** Starts ssh so that Ctrl-C doesn't reach it, because an interrupted command needs the connection to clean up. */
  start(
    flags: readonly string[],
    { command, keepsTerminal = false }: { readonly command?: string; readonly keepsTerminal?: boolean } = {},
  ): SshProcess {
    const { destination, target, localUser } = this.settings;
    if (this.#isClosed) throw unreachable(destination, 'the connection was lost');
    const words = [...flags, ...this.#options.flags, ...commonFlags(this.settings), ...target];
    if (command !== undefined) words.push(command);
    const options = { ...localUser, env: { ...localUser.env, ...this.#options.env }, windowsHide: true };
    const child = keepsTerminal
      ? spawn('/bin/sh', ['-c', 'trap "" INT HUP; exec ssh "$@"', 'ssh', ...words], options)
      : spawn('ssh', words, { ...options, detached: process.platform !== 'win32' });
    this.#options.supervisor?.watch(child);
    this.#running.add(child);
    let said = '';
    for (const stream of [child.stdin, child.stdout, child.stderr]) stream.on('error', () => undefined);
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => (said = (said + chunk).slice(-stderrLimitChars)));
    child.on('error', (error) => (said += error.message));
    const exitCode = new Promise<number | undefined>((resolve) => {
      const end = (code: number | null) => {
        this.#running.delete(child);
        resolve(code === null || code < 0 ? undefined : code);
      };
      // A ProxyCommand may keep the standard error open after ssh has ended.
      child.once('close', end).once('exit', (code) => setTimeout(end, 1_000, code).unref());
    });
    return { child, exitCode, stderr: () => said.replace(/^mux_client_request_session: .*\r?\n/gm, '') };
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    const { supervisor } = this.#options;
    if (supervisor === undefined) for (const child of this.#running) child.kill();
    else supervisor[Symbol.dispose]();
  }
}

/** Turns off what is meant for interactive logins, as scp does, and sets time limits. */
function commonFlags({ options, isProxied }: SshSettings): string[] {
  // Older versions reject these options.
  const newer = ['RemoteCommand=none', 'ForkAfterAuthentication=no', 'StdinNull=no'].filter((option) =>
    options.has(option.replace(/=.*/, '').toLowerCase()),
  );
  // With a jump host, the limit would include the time that it takes to type that host's password.
  const needsLimit = !isProxied && !options.has('connecttimeout');
  return [
    'RequestTTY=no',
    'ForwardX11=no',
    'ClearAllForwardings=yes',
    'PermitLocalCommand=no',
    `ServerAliveInterval=${keepaliveMs / 1000}`,
    'ServerAliveCountMax=3',
    ...newer,
    ...(needsLimit ? [`ConnectTimeout=${answersWithinMs / 1000}`] : []),
  ].map((option) => `-o${option}`);
}
