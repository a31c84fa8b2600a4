import { tryParseJson } from '../../../core/base/protocol/decode.ts';

/** Decodes the bytes of a log file into whole lines of etcd's output. */
export interface LineDecoder {
  /** Returns the lines completed so far, if any. */
  push(chunk: Buffer): Buffer;
  /** Returns the remaining text, ending in a line feed. */
  end(): Buffer;
}

/** Longer lines are split, so that an endless line can't fill the memory. */
const maxLineBytes = 256 * 1024;

/** For a file that holds etcd's raw output. */
export function plainLogDecoder(): LineDecoder {
  return new LineSplitter((line) => `${line}\n`);
}

/** Reads the kubelet's log files (CRI: `<time> stdout|stderr F|P <text>`) and Docker's (`{"log":"text\n",…}`). Other lines are kept as they are. */
export function containerLogDecoder(): LineDecoder {
  const partialLines = new Map<string, string>();
  // Emit unfinished lines at the end of the log, because a program that dies in the middle of a line leaves only
  // partial entries.
  const flushPartialLines = () => [...partialLines.values()].map((text) => (text === '' ? '' : `${text}\n`)).join('');
  return new LineSplitter((line) => {
    const match = /^\S+ (stdout|stderr) ([A-Z:]+) ?(.*)$/s.exec(line);
    const [, stream, tag, text] = match ?? [];
    if (stream === undefined || text === undefined) {
      return line.startsWith('{"log":') ? parseDockerLogLine(line) : `${line}\n`;
    }
    const joinedText = (partialLines.get(stream) ?? '') + text;
    const isPartial = tag?.split(':')[0] === 'P' && joinedText.length < maxLineBytes;
    partialLines.set(stream, isPartial ? joinedText : '');
    return isPartial ? '' : `${joinedText}\n`;
  }, flushPartialLines);
}

/** Whether the line is part of a Go stack trace. */
export function isStackTraceLine(line: string): boolean {
  return /^(?:\s+\S+:\d+(?: \+0x| fp=|$)|goroutine \d+ |\[signal |created by |[\w./*()[\]%-]+\(.*\)$)/.test(line);
}

function parseDockerLogLine(line: string): string {
  const entry = tryParseJson(line);
  if (typeof entry === 'object' && entry !== null && 'log' in entry && typeof entry.log === 'string') return entry.log;
  // Pass invalid JSON through unchanged. The line may have been truncated, for example by a power failure.
  return `${line}\n`;
}

/**
 * Splits a byte stream into lines. Decodes as latin1, which maps each byte to one character, so that arbitrary bytes
 * pass through unchanged.
 */
class LineSplitter implements LineDecoder {
  readonly #decode: (line: string) => string;
  readonly #flush: () => string;
  #partialLine = '';

  constructor(decode: (line: string) => string, flush = () => '') {
    this.#flush = flush;
    this.#decode = decode;
  }

  push(chunk: Buffer): Buffer {
    const lines = (this.#partialLine + chunk.toString('latin1')).split('\n');
    this.#partialLine = lines.pop() ?? '';
    if (this.#partialLine.length > maxLineBytes) {
      lines.push(this.#partialLine);
      this.#partialLine = '';
    }
    return Buffer.from(lines.map(this.#decode).join(''), 'latin1');
  }

  end(): Buffer {
    const line = this.#partialLine;
    this.#partialLine = '';
    return Buffer.from((line === '' ? '' : this.#decode(line)) + this.#flush(), 'latin1');
  }
}
