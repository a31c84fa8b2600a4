/** Decodes the bytes of a log file into whole lines of etcd's output. */
export interface LineDecoder {
  /** Returns the lines completed so far, if any. */
  push(chunk: Buffer): Buffer;
  /** Returns the remaining text, ending in a line feed. */
  end(): Buffer;
}

/** Longer lines are split, so that an endless line can't fill the memory. */
const longestLineBytes = 256 * 1024;

/** For a file that holds etcd's raw output. */
export function plainLogDecoder(): LineDecoder {
  return new Lines((line) => `${line}\n`);
}

/** Reads the kubelet's log files (CRI: `<time> stdout|stderr F|P <text>`) and Docker's (`{"log":"text\n",…}`). Other lines are kept as they are. */
export function containerLogDecoder(): LineDecoder {
  const begun = new Map<string, string>();
  // A program that dies in the middle of a line leaves only partial entries.
  const unfinished = () => [...begun.values()].map((text) => (text === '' ? '' : `${text}\n`)).join('');
  return new Lines((line) => {
    const found = /^\S+ (stdout|stderr) ([A-Z:]+) ?(.*)$/s.exec(line);
    const [, stream, tag, text] = found ?? [];
    if (stream === undefined || text === undefined) return line.startsWith('{"log":') ? dockerText(line) : `${line}\n`;
    const whole = (begun.get(stream) ?? '') + text;
    const partial = tag?.split(':')[0] === 'P' && whole.length < longestLineBytes;
    begun.set(stream, partial ? whole : '');
    return partial ? '' : `${whole}\n`;
  }, unfinished);
}

/** Whether the line is part of a Go stack trace. */
export function isStackTraceLine(line: string): boolean {
  return /^(?:\s+\S+:\d+(?: \+0x| fp=|$)|goroutine \d+ |\[signal |created by |[\w./*()[\]%-]+\(.*\)$)/.test(line);
}

function dockerText(line: string): string {
  try {
    const entry: unknown = JSON.parse(line);
    if (typeof entry === 'object' && entry !== null && 'log' in entry && typeof entry.log === 'string')
      return entry.log;
  } catch {
    // A truncated line, such as after a power failure.
  }
  return `${line}\n`;
}

/** Uses latin1, which maps each byte to one character, so that arbitrary bytes pass through unchanged. */
class Lines implements LineDecoder {
  readonly #decode: (line: string) => string;
  readonly #flush: () => string;
  #rest = '';

  constructor(decode: (line: string) => string, flush = () => '') {
    this.#flush = flush;
    this.#decode = decode;
  }

  push(chunk: Buffer): Buffer {
    const lines = (this.#rest + chunk.toString('latin1')).split('\n');
    this.#rest = lines.pop() ?? '';
    if (this.#rest.length > longestLineBytes) {
      lines.push(this.#rest);
      this.#rest = '';
    }
    return Buffer.from(lines.map(this.#decode).join(''), 'latin1');
  }

  end(): Buffer {
    const line = this.#rest;
    this.#rest = '';
    return Buffer.from((line === '' ? '' : this.#decode(line)) + this.#flush(), 'latin1');
  }
}
