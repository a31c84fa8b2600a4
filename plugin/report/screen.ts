import type { Writable } from 'node:stream';
import { cutToWidth, stripControlCharacters } from './text.ts';

type Output = Writable & { readonly columns?: number; readonly rows?: number };
type Input = NodeJS.ReadableStream & { readonly setRawMode?: (isRaw: boolean) => unknown };

/** Escape sequences that switch to the alternate screen and hide the cursor, and that undo both. */
const enterScreen = '\u001b[?1049h\u001b[?25l';
const leaveScreen = '\u001b[?25h\u001b[?1049l';
/** Escape sequences for synchronized output: terminals that support it show the whole frame at once. */
const [beginFrame, endFrame] = ['\u001b[?2026h\u001b[H', '\u001b[J\u001b[?2026l'];

/** A full-screen display. Hold it with `using`, so that the terminal is restored however the work ends. */
export class FullScreenDisplay implements Disposable {
  readonly #output: Output;
  readonly #input: Input;
  readonly #onKey: (key: string) => void;
  #lines: readonly string[] = [];

  /** @param onKey called for each key, including Ctrl-C (`\u0003`). */
  constructor(output: Output, input: Input, onKey: (key: string) => void) {
    this.#output = output;
    this.#input = input;
    this.#onKey = onKey;
    output.write(enterScreen);
    input.setRawMode?.(true);
    input.on('data', this.#onData).resume();
    output.on('resize', this.#redraw);
    process.once('exit', this.#restore);
  }

  /** Overwrites line by line to avoid flicker, and clips to the screen. */
  draw(lines: readonly string[]): void {
    this.#lines = lines;
    const { rows = 24, columns = 80 } = this.#output;
    const visibleLines = lines
      .slice(0, rows)
      .map((line) => `${cutToWidth(stripControlCharacters(line), columns)}\u001b[K`);
    this.#output.write(`${beginFrame}${visibleLines.join('\r\n')}${endFrame}`);
  }

  [Symbol.dispose](): void {
    process.off('exit', this.#restore);
    this.#output.off('resize', this.#redraw);
    this.#input.off('data', this.#onData).pause();
    this.#restore();
  }

  readonly #redraw = () => this.draw(this.#lines);

  readonly #restore = () => {
    this.#input.setRawMode?.(false);
    this.#output.write(leaveScreen);
  };

  readonly #onData = (data: Buffer | string) => this.#onKey(data.toString());
}
