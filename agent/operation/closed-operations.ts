import { appendFile, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { journalRecord } from '../../core/operation/journal.ts';
import { SerialQueue } from '../../core/serial-queue.ts';

/** What a step that saves what is there says of it. The cluster is not in those of the first versions. */
const saved = v.object({ file: v.string(), revision: v.number(), clusterId: v.optional(v.string()) });

const closedOperation = v.object({
  id: v.string(),
  at: v.string(),
  /** Another version may know others. */
  outcome: v.string(),
  /** Taken before it began; `file` lies in its folder. */
  snapshots: v.array(v.object({ ...saved.entries, takenAt: v.string() })),
  /** Which cluster it has put in the place of which: from its plan, which is read when somebody asks for that. */
  succeeded: v.optional(v.array(v.object({ from: v.string(), to: v.string(), revision: v.optional(v.number()) }))),
});
export type ClosedOperation = v.InferOutput<typeof closedOperation>;
export type Successions = NonNullable<ClosedOperation['succeeded']>;
export type SavedSnapshot = ClosedOperation['snapshots'][number];

/** As every version writes it. */
const closedRecord = v.object({ event: v.literal('closed'), at: v.string(), outcome: v.string() });

/** Journals that are open at once: a node may have thousands. */
const atOnce = 32;

/** A cache of what closed journals say, in a file beside the operations' folders. It may be lost at any time: the journals are then read again. */
export class ClosedOperations {
  readonly #folder: string;
  readonly #file: string;
  readonly #known = new Map<string, ClosedOperation>();
  readonly #reads = new SerialQueue();
  #isLoaded = false;

  constructor(options: { readonly folder: string; readonly file: string }) {
    this.#folder = options.folder;
    this.#file = options.file;
  }

  /** Those of these operations that are closed, the last to be closed first. */
  async among(ids: readonly string[]): Promise<ClosedOperation[]> {
    // One after the other: what was read for the first need not be read for the second.
    await this.#reads.run(async () => {
      if (!this.#isLoaded) await this.#load().finally(() => (this.#isLoaded = true));
      await this.#readNew(ids);
    });
    return ids.flatMap((id) => this.#known.get(id) ?? []).sort((one, other) => (isAfter(one, other) ? -1 : 1));
  }

  /** Adds what was read from their plans. */
  async amend(succeeded: ReadonlyMap<string, Successions>): Promise<void> {
    const amended = [...succeeded].flatMap(([id, found]) => {
      const known = this.#known.get(id);
      return known === undefined ? [] : [{ ...known, succeeded: found }];
    });
    await this.#keep(amended);
  }

  /** Its snapshots were deleted: nothing brings them back. */
  forgetSnapshots(id: string): void {
    const known = this.#known.get(id);
    if (known !== undefined) this.#known.set(id, { ...known, snapshots: [] });
  }

  async #load(): Promise<void> {
    const text = await readFile(this.#file, 'utf8').catch(() => '');
    for (const line of text.split('\n')) {
      const read = v.safeParse(closedOperation, parseJson(line));
      if (read.success) this.#known.set(read.output.id, read.output);
    }
  }

  async #readNew(ids: readonly string[]): Promise<void> {
    const unknown = ids.filter((id) => !this.#known.has(id));
    for (let at = 0; at < unknown.length; at += atOnce) {
      const found = await Promise.all(unknown.slice(at, at + atOnce).map((id) => this.#read(id)));
      await this.#keep(found.filter((each) => each !== undefined));
    }
  }

  /** The last line of an operation counts. */
  async #keep(closed: readonly ClosedOperation[]): Promise<void> {
    for (const each of closed) this.#known.set(each.id, each);
    const lines = closed.map((each) => `${JSON.stringify(each)}\n`).join('');
    // Without it the next agent reads the journals again. What was torn off before these lines is ended by the first line feed.
    if (lines !== '') await appendFile(this.#file, `\n${lines}`, { mode: 0o600 }).catch(() => undefined);
  }

  async #read(id: string): Promise<ClosedOperation | undefined> {
    const text = await readFile(join(this.#folder, id, 'journal.jsonl'), 'utf8').catch(() => '');
    // A line counts from its line feed on.
    const lines = text.split('\n').slice(0, -1);
    const end = v.safeParse(closedRecord, parseJson(lines.findLast((line) => line.startsWith('{"event":"closed",'))));
    if (!end.success) return undefined;
    const { at, outcome } = end.output;
    return { id, at, outcome, snapshots: snapshotsIn(lines.map(parseJson)) };
  }
}

/** @param journal its records, as far as they make sense. */
export function snapshotsIn(journal: readonly unknown[]): SavedSnapshot[] {
  return journal.flatMap((each) => {
    const record = v.safeParse(journalRecord, each);
    if (!record.success || record.output.event !== 'done') return [];
    const found = v.safeParse(saved, record.output.result);
    return found.success ? [{ ...found.output, takenAt: record.output.at }] : [];
  });
}

export function isAfter(one: ClosedOperation, other: ClosedOperation): boolean {
  return one.at === other.at ? one.id > other.id : one.at > other.at;
}

function parseJson(line: string | undefined): unknown {
  try {
    return JSON.parse(line ?? '');
  } catch {
    return undefined;
  }
}
