import { mkdir, open, readFile, rename } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as v from 'valibot';
import { runRecord, type RunRecord } from '../../core/backup/node-state.ts';
import { systemCode } from '../../core/failure.ts';
import { SerialQueue } from '../../core/serial-queue.ts';
import { backupFolder } from '../install/places.ts';

/** Of a schedule an hour that is half a year; at some 600 bytes each a few megabytes at most. */
const keptRecords = 4_000;
const surplusRecords = 1_000;

/**
 * What this node has done: a file of JSON lines that grows at its end, each line on the disk before anybody acts on it. A line that was cut off by a loss of power
 * is left out; when there are many more than are kept, the file is written anew.
 */
export class RunRecords {
  readonly #path: string;
  readonly #listeners: ((record: RunRecord) => void)[] = [];
  #runs: RunRecord[] = [];
  /** One after the other: each appends to what the one before has left. */
  readonly #writes = new SerialQueue();

  constructor(stateDirectory: string) {
    this.#path = join(stateDirectory, backupFolder, 'runs.jsonl');
  }

  async read(): Promise<void> {
    const text = await readFile(this.#path, 'utf8').catch((thrown: unknown) => {
      if (systemCode(thrown) === 'ENOENT') return '';
      throw thrown;
    });
    this.#runs = text.split('\n').flatMap((line) => decoded(line));
    this.#runs = newestOf(this.#runs, keptRecords);
  }

  /** The oldest first. */
  get all(): readonly RunRecord[] {
    return this.#runs;
  }

  /** Called with each that is appended. */
  onRun(listener: (record: RunRecord) => void): void {
    this.#listeners.push(listener);
  }

  /** Is in `all` at once, and on the disk when it returns. */
  async append(record: RunRecord): Promise<void> {
    this.#runs.push(record);
    for (const listener of this.#listeners) listener(record);
    await this.#writes.run(() => this.#write(record));
  }

  async #write(record: RunRecord): Promise<void> {
    await mkdir(dirname(this.#path), { recursive: true, mode: 0o700 });
    if (this.#runs.length > keptRecords + surplusRecords) {
      this.#runs = newestOf(this.#runs, keptRecords);
      const part = `${this.#path}.part`;
      {
        await using file = await open(part, 'w', 0o600);
        await file.writeFile(this.#runs.map(lineOf).join(''));
        await file.sync();
      }
      await rename(part, this.#path);
      return;
    }
    await using file = await open(this.#path, 'a', 0o600);
    // After a line that was cut off: it must not take this one with it.
    await file.writeFile(`\n${lineOf(record)}`);
    await file.sync();
  }
}

/**
 * The last `most`, and from before them the newest of each schedule, kind and result: an hourly schedule would else push out that a weekly one has had its backup.
 * In the order in which they come, the oldest first.
 */
export function newestOf(runs: readonly RunRecord[], most: number): RunRecord[] {
  const from = runs.length - most;
  if (from <= 0) return [...runs];
  const newest = new Map(runs.map((run, index) => [`${run.schedule} ${run.kind} ${run.result}`, index]));
  const kept = new Set(newest.values());
  return runs.filter((_, index) => index >= from || kept.has(index));
}

function lineOf(record: RunRecord): string {
  return `${JSON.stringify(record)}\n`;
}

function decoded(line: string): RunRecord[] {
  if (line === '') return [];
  try {
    const read = v.safeParse(runRecord, JSON.parse(line));
    return read.success ? [read.output] : [];
  } catch {
    return [];
  }
}
