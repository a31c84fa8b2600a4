import { randomUUID } from 'node:crypto';
import { Duplex, Readable, Writable } from 'node:stream';
import { refusalFailure, type Failure } from '../../../core/failure.ts';
import type { CommandResult, SshConnection } from './connection.ts';
import { sshTo } from './failures.ts';
import type { Prompter } from './prompter.ts';
import type { SshSettings } from './settings.ts';

const commandNotFound = 127;

/** Runs commands as root over SSH, either directly or through sudo (with or without a password). */
export class RootShell {
  readonly #connection: CommandRunner;
  readonly #before: string;
  /** The password line that sudo reads before the command's own input. */
  readonly #firstLine: string;

  private constructor(connection: CommandRunner, before: string, firstLine: string) {
    this.#connection = connection;
    this.#before = before;
    this.#firstLine = firstLine;
  }

  /** @throws {Failure} `no-root`, exit code 5. */
  static async on(login: SshConnection, people: Prompter): Promise<RootShell> {
    const { user, host } = login.settings;
    let connection: CommandRunner = login;
    let asked = await connection.run('id -u');
    if (asked.code === 0 && !/^\d+\n$/.test(asked.stdout)) {
      connection = skippingGreeting(connection);
      asked = await connection.run('id -u');
    }
    if (asked.stdout.trim() === '0') return new RootShell(connection, '', '');
    if (asked.code !== 0) throw noCommands(login.settings, asked);
    let without = await connection.run('sudo -n true');
    if (without.code !== 0 && /^sudo\b.*\btty\b/im.test(without.stderr)) {
      connection = withTerminal(connection);
      without = await connection.run('sudo -n true');
      if (without.code === commandNotFound)
        throw refusalFailure({
          reason: 'no-root',
          what: `sudo on ${host} requires a terminal, and the program "script" is not there to provide one`,
          next: `install it (util-linux), or add this line with visudo: Defaults:${user} !requiretty`,
        });
    }
    if (without.code === 0) return new RootShell(connection, 'sudo -n ', '');
    // -k makes sudo always read the password, so that it never reaches the command's input.
    const before = "sudo -S -k -p '' ";
    let said = without.stderr;
    for await (const password of people.secrets(`password of ${user}`, `[sudo] password of ${user} on ${host}: `)) {
      const tried = await connection.run(`${before}true`, `${password}\n`);
      if (tried.code === 0) return new RootShell(connection, before, `${password}\n`);
      said = tried.stderr;
    }
    throw refusalFailure({
      reason: 'no-root',
      what: `${user} is not root on ${host}, and sudo does not work`,
      why: said.trim().split('\n').at(-1),
      next: `use --ssh root@${host}, or allow ${user} to use sudo`,
    });
  }

  async open(argv: readonly string[]): Promise<Duplex> {
    const stream = await this.#connection.open(this.#before + quoted(argv));
    if (this.#firstLine !== '') stream.write(this.#firstLine);
    return stream;
  }

  async run(argv: readonly string[]): Promise<CommandResult> {
    return await this.#connection.run(this.#before + quoted(argv), this.#firstLine);
  }
}

/**
 * Gives commands a controlling terminal, for sudo's `requiretty`. Their data bypasses it: with `ssh -t`, errors would
 * be mixed into the output, and the input could never end.
 */
function withTerminal(connection: CommandRunner): CommandRunner {
  const script = 'SHELL=/bin/sh script -qec "exec $1 <&7 >&8 2>&9" /dev/null 7<&0 8>&1 9>&2 </dev/null >/dev/null';
  const wrapped = (command: string) => quoted(['/bin/sh', '-c', script, 'sh', command]);
  return {
    open: (command) => connection.open(wrapped(command)),
    run: (command, input) => connection.run(wrapped(command), input),
  };
}

/** The failure for a restricted shell, or one that exits immediately. */
function noCommands({ user, host, destination }: SshSettings, { stdout, stderr }: CommandResult): Failure {
  return refusalFailure({
    reason: 'no-root',
    what: `${host} does not run commands for ${user}`,
    why: (stderr.trim() || stdout.trim()).split('\n').at(-1) || 'its shell ended at once',
    next: `see what this prints: ${sshTo(destination)} id -u`,
  });
}

/** Single-quotes each argument, which is safe in any login shell. */
function quoted(argv: readonly string[]): string {
  return argv.map((word) => `'${word.replaceAll("'", "'\\''")}'`).join(' ');
}

type CommandRunner = Pick<SshConnection, 'open' | 'run'>;

/** Drops what the shell's start-up files print before each command's own output. */
function skippingGreeting(connection: CommandRunner): CommandRunner {
  const marker = randomUUID();
  const line = `${marker}\n`;
  return {
    run: async (command, input) => {
      const result = await connection.run(`echo ${marker}; ${command}`, input);
      const at = result.stdout.indexOf(line);
      return at === -1 ? result : { ...result, stdout: result.stdout.slice(at + line.length) };
    },
    open: async (command) => {
      const stream = await connection.open(`echo ${marker}; ${command}`);
      // Reading reports the error.
      stream.on('error', () => undefined);
      const writable = new Writable({
        write: (chunk: Buffer, _encoding, done) => void stream.write(chunk, () => done()),
        final: (done) => void stream.end(() => done()),
      });
      const readable = Readable.from(bytesAfter(line, stream), { objectMode: false });
      return Duplex.from({ readable, writable }).once('close', () => stream.destroy());
    },
  };
}

async function* bytesAfter(line: string, stream: Duplex): AsyncGenerator<Buffer> {
  let skipped: Buffer | undefined = Buffer.alloc(0);
  for await (const chunk of stream.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    if (skipped === undefined) {
      yield chunk;
      continue;
    }
    skipped = Buffer.concat([skipped.subarray(-line.length), chunk]);
    const at = skipped.indexOf(line);
    if (at === -1) continue;
    yield skipped.subarray(at + line.length);
    skipped = undefined;
  }
}
