/**
 * All user output goes through here: results to standard output, everything else to standard error. The live region
 * (spinner or bar) is here too, because it must be erased before any line is written.
 */
import { once } from 'node:events';
import type { Readable, Writable } from 'node:stream';
import { type Message, partsOf, splitLines } from '../../core/base/errors/advice.ts';
import { advise, exitCode, Failure, messageOf, systemErrorCode } from '../../core/base/errors/failure.ts';
import { adaptGlyphsToLocale } from './glyphs.ts';
import { fitAdvice, type RunningCommand } from './running-command.ts';
import { FullScreenDisplay } from './screen.ts';
import {
  cutToWidth,
  stripControlCharacters,
  ansiColors,
  noColors,
  widthOf,
  wrapAtSpaces,
  type Colorizer,
} from './text.ts';

/** A standard stream. The two optional properties are set if it is a terminal. */
export type OutputStream = Writable & { readonly isTTY?: boolean; readonly columns?: number };
export type InputStream = Readable & { readonly isTTY?: boolean };

export interface TerminalOptions {
  /** Accessed only when input is needed. */
  readonly stdin: InputStream;
  /**
   * Opens the terminal for prompts when standard input carries data. Returns undefined if the process has no terminal.
   */
  readonly openKeyboard?: () => InputStream | undefined;
  readonly stdout: OutputStream;
  readonly stderr: OutputStream;
  /** Used for NO_COLOR, FORCE_COLOR and TERM. */
  readonly env: Readonly<Record<string, string | undefined>>;
}

/** The fallback when a terminal doesn't know its width: a serial console reports 0 columns. */
const defaultColumns = 80;

function columnsOf({ columns = 0 }: OutputStream): number {
  return columns > 0 ? columns : defaultColumns;
}

/** The parts of the terminal that take input: prompts, and piped data. */
export type Prompts = Pick<Terminal, 'canAsk' | 'input' | 'takeInput' | 'holdLive' | 'ask' | 'note'>;

/** The part of the terminal for code that prints no results. */
export interface Dialog {
  readonly note: (message: Message) => void;
  /** See `Terminal.doubt`. */
  readonly doubt: (message: Message) => void;
  /** Absent if there is no user to ask. */
  readonly prompts?: Prompts | undefined;
}

export class Terminal {
  /** Colors for standard output. */
  readonly paint: Colorizer;
  /** Colors for standard error. */
  readonly notePaint: Colorizer;
  /** Whether standard output is a terminal. */
  readonly isTerminal: boolean;
  /** Whether a live region can be drawn on standard error. */
  readonly isLive: boolean;
  /**
   * Set once the command line is parsed. Commands in advice are adapted to it (see `fitAdvice`), except in JSON and
   * YAML.
   */
  runningCommand: RunningCommand | undefined;
  readonly #printedNotes = new Set<string>();
  readonly #doubts = new Set<string>();
  #resultFields: object = {};
  readonly #pendingResults: (() => string)[] = [];
  readonly #getStdin: () => InputStream;
  readonly #openKeyboard: TerminalOptions['openKeyboard'];
  #keyboard: InputStream | undefined;
  readonly #stdout: OutputStream;
  readonly #stderr: OutputStream;
  readonly #stdoutClosed = new AbortController();
  #writeFailure: Failure | undefined;
  #hasStderrFailed = false;
  #liveLines: readonly string[] = [];
  #isLivePaused = false;
  #hasShownCommand = false;
  #hasPrinted = false;
  #drawnLines: readonly string[] = [];

  constructor(options: TerminalOptions) {
    const { stdout, stderr, env } = options;
    this.#getStdin = () => options.stdin;
    this.#openKeyboard = options.openKeyboard;
    this.#stdout = stdout;
    this.#stderr = stderr;
    this.isTerminal = stdout.isTTY === true;
    this.isLive = stderr.isTTY === true && env['TERM'] !== 'dumb';
    this.paint = isColorAllowed(stdout, env) ? ansiColors : noColors;
    this.notePaint = isColorAllowed(stderr, env) ? ansiColors : noColors;
    stdout.on('error', (error) => this.#onStdoutError(error));
    // If standard error fails, there is nowhere to report that, so the command just continues.
    stderr.on('error', () => (this.#hasStderrFailed = true));
  }

  get prompts(): Prompts {
    return this;
  }

  get input(): InputStream {
    return this.#keyboard ?? this.#getStdin();
  }

  /** Returns standard input for reading data. After this, prompts read from the keyboard, as with ssh and sudo. */
  takeInput(): InputStream {
    if (this.#stderr.isTTY === true) this.#keyboard ??= this.#openKeyboard?.();
    return this.#getStdin();
  }

  /** Whether prompting is possible: the input and standard error are both terminals. */
  get canAsk(): boolean {
    return this.input.isTTY === true && this.#stderr.isTTY === true;
  }

  /** Whether a prompt is open. */
  get isAsking(): boolean {
    return this.#isLivePaused;
  }

  /** Whether a result or a message has named one of our commands. */
  get hasShownCommand(): boolean {
    return this.#hasShownCommand;
  }

  /** Whether `print` has written a result. */
  get hasPrinted(): boolean {
    return this.#hasPrinted;
  }

  /** Whether `takeScreen` is usable: the input and standard output are both terminals. */
  get canTakeScreen(): boolean {
    return this.isTerminal && this.input.isTTY === true;
  }

  /** Takes over the whole terminal until disposed of. @param onKey called for each key, including Ctrl-C. */
  takeScreen(onKey: (key: string) => void): FullScreenDisplay {
    return new FullScreenDisplay(this.#stdout, this.input, onKey);
  }

  /** The width to cut results to. Undefined for a pipe or file, where results must be complete. */
  get widthColumns(): number | undefined {
    return this.isTerminal ? columnsOf(this.#stdout) : undefined;
  }

  /** Aborts when the reader of standard output has gone (`| head`), so that `--watch` and `logs` can end quietly. */
  get resultsClosed(): AbortSignal {
    return this.#stdoutClosed.signal;
  }

  /** Writes a result. Control sequences are stripped from text, and from bytes only if they go to a terminal. */
  print(result: string | Uint8Array): void {
    if (this.#stdoutClosed.signal.aborted) return;
    const isText = typeof result === 'string';
    this.#hasPrinted ||= result.length > 0;
    this.#hasShownCommand ||= isText && result.includes('kubectl etcd');
    const output =
      isText || this.isTerminal
        ? stripControlCharacters(isText ? result : Buffer.from(result).toString('utf8'))
        : result;
    this.#withLiveRegionHidden(this.isTerminal, () => this.#stdout.write(output));
  }

  /** Writes a result in `flush`. */
  printAtEnd(getResult: () => string): void {
    this.#hasPrinted = true;
    this.#pendingResults.push(getResult);
  }

  /** Adds fields to the command's JSON or YAML result, even if `printResult` has already been called. */
  addToResult(fields: object): void {
    this.#resultFields = { ...this.#resultFields, ...fields };
  }

  /** The fields that were added to the result, and the doubts. */
  get resultFields(): object {
    return { ...this.#resultFields, ...(this.#doubts.size > 0 && { doubts: this.doubts }) };
  }

  /** Writes a result that gives advice. On a terminal, each command gets a line of its own, except in JSON and YAML. */
  printAdvice(message: Message, format = 'table'): void {
    if (format === 'json' || format === 'yaml') return this.print(String(message));
    this.print(this.layOutAdvice(message));
  }

  /** Like `printAdvice`, but breaks long lines at spaces. */
  printPlan(message: Message): void {
    this.print(wrapToWidth(this.layOutAdvice(message), fitAdvice(message, this.runningCommand), this.#stdout));
  }

  /** The text that `printAdvice` prints. */
  layOutAdvice(message: Message): string {
    const advice = fitAdvice(message, this.runningCommand);
    return this.isTerminal ? putCommandsOnOwnLines(advice) : String(advice);
  }

  /** Streams results with back-pressure, since logs may be long. Stops early if the reader has gone. */
  async printAll(chunks: AsyncIterable<Uint8Array | string>): Promise<void> {
    const decoder = new TextDecoder();
    for await (const chunk of chunks) {
      if (this.#stdoutClosed.signal.aborted) break;
      const isText = typeof chunk === 'string';
      const output =
        isText || this.isTerminal
          ? stripControlCharacters(isText ? chunk : decoder.decode(chunk, { stream: true }))
          : chunk;
      if (!this.#stdout.write(output)) await this.#waitForDrain();
    }
  }

  /**
   * Writes a message to standard error, adding a final newline if it is missing. On a terminal, each command in it gets
   * a line of its own. In a log, the message stays on one line, where grep finds all of it.
   * @param options.isPlan if true, long lines are broken at spaces.
   */
  note(content: Message, { isPlan = false } = {}): void {
    const advice = fitAdvice(content, this.runningCommand);
    const message = String(advice);
    if (this.#hasStderrFailed) return;
    this.#hasShownCommand ||= message.includes('kubectl etcd');
    const lines = this.#stderr.isTTY === true ? putCommandsOnOwnLines(advice) : message;
    const text = isPlan ? wrapToWidth(lines, advice, this.#stderr) : lines;
    this.#withLiveRegionHidden(true, () =>
      this.#stderr.write(stripControlCharacters(adaptGlyphsToLocale(text.endsWith('\n') ? text : `${text}\n`))),
    );
  }

  /**
   * Like `note`, but prints each distinct message only once. `--watch` and `doctor --fix` connect many times, and would
   * repeat it.
   */
  noteOnce(text: Message): void {
    if (!this.#printedNotes.has(String(text))) this.note(text);
    this.#printedNotes.add(String(text));
  }

  /**
   * Reports something that could make the command's answer wrong or incomplete, such as a skipped file or a member
   * without a quorum. Each doubt is printed once, as a warning, and the command can't exit with 0 afterwards. For a
   * remark that can't affect the answer, use `note`.
   */
  doubt(message: Message): void {
    this.#doubts.add(String(message));
    this.noteOnce(advise`warning: ${message}`);
  }

  /** For a command that is about to check everything again, and whose result then depends only on that check. */
  forgetDoubts(): void {
    this.#doubts.clear();
  }

  /** The doubts reported so far. */
  get doubts(): readonly string[] {
    return [...this.#doubts];
  }

  /** The exit code of a command whose work has ended with `exit`. */
  exitCodeAfterDoubts(exit: number): number {
    return exit === exitCode.done && this.#doubts.size > 0 ? exitCode.degraded : exit;
  }

  /** Writes a prompt to standard error, without a newline. */
  ask(question: string): void {
    if (!this.#hasStderrFailed) {
      this.#withLiveRegionHidden(true, () => this.#stderr.write(stripControlCharacters(adaptGlyphsToLocale(question))));
    }
  }

  /** Hides the live region during a prompt, where it would be drawn over the user's typing. */
  holdLive(): Disposable {
    const liveLines = this.#liveLines;
    this.showLive([]);
    this.#liveLines = liveLines;
    this.#isLivePaused = true;
    return {
      [Symbol.dispose]: () => {
        this.#isLivePaused = false;
        this.showLive(this.#liveLines);
      },
    };
  }

  /**
   * Replaces the live region at the end of standard error; an empty list removes it. Does nothing unless standard error
   * is a terminal. Lines are cut to the width. The cursor stays visible below them, so a killed process leaves the
   * terminal usable.
   */
  showLive(lines: readonly string[]): void {
    if (!this.isLive || this.#hasStderrFailed) return;
    this.#liveLines = lines;
    if (this.#isLivePaused) return;
    const drawnLines = lines.map((line) => cutToWidth(stripControlCharacters(line), this.#stderrColumns - 1));
    const text = this.#eraseSequence() + drawnLines.map((line) => `${line}\n`).join('');
    this.#drawnLines = drawnLines;
    if (text !== '') this.#stderr.write(text);
  }

  /** Whether the live region shows all of this text. */
  isShowing(text: string): boolean {
    return this.#drawnLines.some((line) => line.includes(text));
  }

  /**
   * Waits until all results are written. Await this before the process ends.
   * @throws {Failure} `results-not-written` if writing failed (a full disk, say), but not if the reader has gone.
   */
  async flush(): Promise<void> {
    this.showLive([]);
    for (const getResult of this.#pendingResults.splice(0)) this.print(getResult());
    if (!this.#stdoutClosed.signal.aborted) await new Promise<void>((done) => this.#stdout.write('', () => done()));
    if (this.#writeFailure !== undefined) throw this.#writeFailure;
  }

  get #stderrColumns(): number {
    return columnsOf(this.#stderr);
  }

  #withLiveRegionHidden(overlapsLiveRegion: boolean, write: () => void): void {
    const liveLines = this.#liveLines;
    const shouldHide = overlapsLiveRegion && liveLines.length > 0 && !this.#isLivePaused;
    if (shouldHide) this.showLive([]);
    write();
    if (shouldHide) this.showLive(liveLines);
  }

  /** Moves up over the drawn lines (which wrap if the terminal has narrowed), then erases to the end of the screen. */
  #eraseSequence(): string {
    const rows = this.#drawnLines.reduce(
      (sum, line) => sum + Math.max(1, Math.ceil(widthOf(line) / this.#stderrColumns)),
      0,
    );
    return rows === 0 ? '' : `\u001b[${rows}A\r\u001b[J`;
  }

  async #waitForDrain(): Promise<void> {
    const cleanup = new AbortController();
    try {
      await Promise.race([
        once(this.#stdout, 'drain', { signal: cleanup.signal }),
        once(this.#stdoutClosed.signal, 'abort', { signal: cleanup.signal }),
        once(this.#stdout, 'close', { signal: cleanup.signal }),
      ]);
    } catch (error) {
      if (!this.#stdoutClosed.signal.aborted) throw error;
    } finally {
      cleanup.abort();
    }
  }

  #onStdoutError(error: Error): void {
    // EPIPE (`| head`) and EIO (a closed terminal) mean that the reader has gone, which isn't a failure.
    const readerGone = systemErrorCode(error) === 'EPIPE' || (this.isTerminal && systemErrorCode(error) === 'EIO');
    if (!readerGone) {
      this.#writeFailure ??= new Failure({
        reason: 'results-not-written',
        what: 'cannot write the results to standard output',
        why: messageOf(error),
        cause: error,
      });
    }
    this.#stdoutClosed.abort();
  }
}

/** FORCE_COLOR wins over NO_COLOR, as in Node itself; NO_COLOR counts when it is not empty (no-color.org). */
function isColorAllowed(stream: OutputStream, env: TerminalOptions['env']): boolean {
  const forceColor = env['FORCE_COLOR'];
  if (forceColor !== undefined) return forceColor !== '0' && forceColor !== 'false';
  if ((env['NO_COLOR'] ?? '') !== '' || env['TERM'] === 'dumb') return false;
  return stream.isTTY === true;
}

/** Wraps the text of a message for a terminal that knows its width. Commands stay whole, so that they can be pasted. */
function wrapToWidth(text: string, message: Message, { isTTY, columns = 0 }: OutputStream): string {
  if (isTTY !== true || columns === 0) return text;
  const commands = partsOf(message).flatMap((part) => (part.kind === 'command' ? part.text.split('\n') : []));
  return text
    .split('\n')
    .map((line) => wrapAtSpaces(line, columns, commands))
    .join('\n');
}

/** A line's indentation, with its label or list marker. */
const marginPattern = /^ *(?:[a-z]+(?: [a-z]+)? {2,}|(?:->|\d+\.) )?/;

/** Puts each step on its own line, and indents each command below the text that introduces it. */
function putCommandsOnOwnLines(message: Message): string {
  if (typeof message === 'string') return message;
  return splitLines(message)
    .map((line, row, lines) => {
      if (line.parts.every(({ kind }) => kind !== 'command' && kind !== 'separator')) return String(line);
      const margin = marginPattern.exec(String(line))?.[0] ?? '';
      const indentedLineBreak = `\n${' '.repeat(margin.length)}`;
      const previousLine = String(lines[row - 1] ?? '');
      let hasLeadIn = previousLine.endsWith(':') && marginPattern.exec(previousLine)?.[0].length === margin.length;
      let output = '';
      for (const { kind, text } of line.parts) {
        const startsStep = output.length <= margin.length || output.endsWith(indentedLineBreak);
        if (kind === 'command' && !startsStep) output = `${output.replace(/:? *$/, '')}:${indentedLineBreak}`;
        if (kind === 'command' && hasLeadIn) output += '  ';
        output += kind === 'separator' ? indentedLineBreak : text;
        hasLeadIn ||= kind !== 'command' && kind !== 'separator' && output.length > margin.length;
      }
      return output;
    })
    .join('\n');
}
