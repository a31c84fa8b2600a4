import { homedir } from 'node:os';
import { Failure } from '../../../base/errors/failure.ts';
import { hostSearchPath } from '../../../base/files/host-path.ts';
import { quotedCommand } from '../../../base/text/shell.ts';
import { isValidStoredFileName, assertValidStoredFileName } from '../names.ts';
import type { OpenStoreOptions } from '../open-options.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { fileExistsRefusal, fileMissingFailure, storeInterruptedFailure } from '../store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { raceAbort, streamUntilAborted } from '../../../base/async/abort.ts';
import { findExecStoreProgram } from './find-program.ts';
import { runProgram, writeToProgramStdin, type RunningProgram } from './run-program.ts';

/** @throws {Failure} `store-program-missing`, `store-program-unsafe` */
export async function openExecStore(
  storeUrl: Extract<StoreUrl, { kind: 'exec' }>,
  { hostRoot, wrapForHost, onNode }: Pick<OpenStoreOptions, 'hostRoot' | 'wrapForHost' | 'onNode'>,
): Promise<ExecStore> {
  const path = await findExecStoreProgram(storeUrl, { hostRoot });
  const argv = wrapForHost === undefined ? [path] : await wrapForHost([path]);
  // Set HOME explicitly, because restic and rclone read their settings from there. It is unset when the agent runs as a
  // service, and differs from the host's when the agent runs in a pod.
  const HOME = (hostRoot ?? '/') === '/' ? homedir() : '/root';
  const environment = { ...process.env, HOME, ...(onNode ? { PATH: hostSearchPath } : {}) };
  return new ExecStore({ url: storeUrl.url, argv, environment });
}

interface ExecStoreOptions {
  readonly url: string;
  /** The program, preceded by any wrapper command. */
  readonly argv: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
}

/**
 * A store backed by a program with the commands `list`, `put NAME`, `get NAME` and `delete NAME`. This class prevents
 * overwrites and distinguishes missing files from errors, so the program can be a few lines of shell.
 */
export class ExecStore implements Store {
  readonly url: string;
  readonly locality = 'shared';
  readonly #options: ExecStoreOptions;
  readonly #runningPrograms = new Set<RunningProgram>();

  constructor(options: ExecStoreOptions) {
    this.url = options.url;
    this.#options = options;
  }

  async *list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    await using program = this.#run(['list'], signal);
    program.input.end();
    for await (const file of parseFileListing(streamUntilAborted(program.output, signal))) {
      if (typeof file === 'string') {
        throw this.#commandFailure(
          ['list'],
          `it printed ${JSON.stringify(file.slice(0, 200))} instead of SIZE TIME NAME`,
        );
      }
      if (isValidStoredFileName(file.name)) yield file;
      signal.throwIfAborted();
    }
    const exitError = await raceAbort(program.exitError, signal);
    if (exitError !== undefined) throw this.#commandFailure(['list'], exitError);
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    const file = await this.#find(name, signal);
    if (file === undefined) throw fileMissingFailure(this.url, name);
    return file;
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    assertValidStoredFileName(name);
    let skipBytes = range?.offsetBytes ?? 0;
    let remainingBytes = range?.lengthBytes ?? Infinity;
    let isEmpty = true;
    await using program = this.#run(['get', name], signal);
    program.input.end();
    for await (const bytes of streamUntilAborted(program.output, signal)) {
      isEmpty = false;
      const slice = bytes.subarray(skipBytes, skipBytes + remainingBytes);
      skipBytes = Math.max(0, skipBytes - bytes.length);
      remainingBytes -= slice.length;
      if (slice.length > 0) yield slice;
      if (remainingBytes === 0) return;
    }
    const exitError = await raceAbort(program.exitError, signal);
    // If there was no output, check that the file exists, because some programs report success for a missing file.
    if (isEmpty) await this.stat(name, signal);
    if (exitError !== undefined) throw this.#commandFailure(['get', name], exitError);
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    { replace = false }: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    const assertNameIsFree = async () => {
      if (!replace && (await this.#find(name, signal)) !== undefined) throw fileExistsRefusal(this.url, name);
    };
    await assertNameIsFree();
    await using program = this.#run(['put', name], signal);
    program.output.resume();
    let sizeBytes = 0;
    for await (const chunk of streamUntilAborted(bytes, signal)) {
      // The program stopped reading, so it failed. Its error is reported below.
      if (!(await raceAbort(writeToProgramStdin(program.input, chunk), signal))) break;
      sizeBytes += chunk.length;
    }
    // Check again before closing stdin: if the name was taken meanwhile, the program is killed and saves nothing.
    await assertNameIsFree();
    program.input.end();
    const exitError = await raceAbort(program.exitError, signal);
    if (exitError !== undefined) throw this.#commandFailure(['put', name], exitError);
    const storedFile = await this.#find(name, signal);
    if (storedFile?.sizeBytes === sizeBytes) return { sizeBytes, exclusive: 'by-looking' };
    const listedText = storedFile === undefined ? 'no such file' : `${storedFile.sizeBytes} bytes`;
    throw storeInterruptedFailure(
      this.url,
      `writing ${name} to`,
      `it took ${sizeBytes} bytes, and lists ${listedText}`,
    );
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    await using program = this.#run(['delete', name], signal);
    program.input.end();
    program.output.resume();
    const exitError = await raceAbort(program.exitError, signal);
    if (exitError !== undefined && (await this.#find(name, signal)) !== undefined) {
      throw this.#commandFailure(['delete', name], exitError);
    }
  }

  /** Does nothing: only the program knows what a killed write leaves behind. */
  // oxlint-disable-next-line typescript/require-await
  async sweep(_olderThanMs: number, signal: AbortSignal): Promise<number> {
    signal.throwIfAborted();
    return 0;
  }

  async close(): Promise<void> {
    await Promise.all([...this.#runningPrograms].map((program) => program.stop()));
  }

  async #find(name: string, signal: AbortSignal): Promise<StoredFile | undefined> {
    for await (const file of this.list(signal)) if (file.name === name) return file;
    return undefined;
  }

  #run(args: readonly string[], signal: AbortSignal): RunningProgram & AsyncDisposable {
    signal.throwIfAborted();
    const { argv, environment } = this.#options;
    const program = runProgram([...argv, ...args], environment);
    this.#runningPrograms.add(program);
    const dispose = async () => {
      await program.stop();
      this.#runningPrograms.delete(program);
    };
    return { ...program, [Symbol.asyncDispose]: dispose };
  }

  #commandFailure([command = '', ...names]: readonly string[], why: string): Failure {
    return new Failure({
      reason: 'store-failed',
      what: `${this.url}: "${[command, ...names].join(' ')}" failed`,
      why,
      next: quotedCommand`to reproduce the error, run the program as root: ${[this.#options.argv.at(-1) ?? '', command, ...names]}`,
    });
  }
}

const maxLineBytes = 8 * 1024;

/**
 * Parses lines of `SIZE TIME NAME`: size in bytes, time as Unix seconds or RFC 3339. Malformed lines are yielded as
 * strings, because skipping one could hide a backup.
 */
async function* parseFileListing(output: AsyncIterable<Buffer>): AsyncGenerator<StoredFile | string> {
  let unparsedBytes = Buffer.alloc(0);
  for await (const bytes of output) {
    unparsedBytes = Buffer.concat([unparsedBytes, bytes]);
    let lineStart = 0;
    for (let end = unparsedBytes.indexOf(0x0a); end >= 0; end = unparsedBytes.indexOf(0x0a, lineStart)) {
      yield* parseLine(unparsedBytes.toString('utf8', lineStart, end));
      lineStart = end + 1;
    }
    unparsedBytes = unparsedBytes.subarray(lineStart);
    if (unparsedBytes.length > maxLineBytes) {
      yield unparsedBytes.toString('utf8');
      return;
    }
  }
  yield* parseLine(unparsedBytes.toString('utf8'));
}

function* parseLine(line: string): Generator<StoredFile | string> {
  if (line.trim() === '') return;
  const { size = '', time = '', name = '' } = /^\s*(?<size>\d+)\s+(?<time>\S+)\s(?<name>.+)$/.exec(line)?.groups ?? {};
  const modifiedAt = new Date(/^\d+(\.\d+)?$/.test(time) ? Number(time) * 1000 : time);
  yield name === '' || Number.isNaN(modifiedAt.getTime()) ? line : { name, sizeBytes: Number(size), modifiedAt };
}
