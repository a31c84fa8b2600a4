import { appendFile, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { journalRecord } from '../../core/cluster/operation/journal.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import { tryDecodeJson, tryParseJson } from '../../core/base/protocol/decode.ts';

/** The result of a safeguard step. `clusterId` is optional because earlier releases didn't record it. */
const safeguardResultSchema = v.object({ file: v.string(), revision: v.number(), clusterId: v.optional(v.string()) });

const closedOperationSchema = v.object({
  id: v.string(),
  at: v.string(),
  /** Any string is accepted, because other agent versions may record outcomes that this version doesn't know. */
  outcome: v.string(),
  /** The safety snapshots taken before the operation made changes. `file` is relative to the operation's directory. */
  snapshots: v.array(v.object({ ...safeguardResultSchema.entries, takenAt: v.string() })),
  /** The old and new ID of each cluster that the operation replaced. Read from its plan on demand. */
  succeeded: v.optional(v.array(v.object({ from: v.string(), to: v.string(), revision: v.optional(v.number()) }))),
});
export type ClosedOperation = v.InferOutput<typeof closedOperationSchema>;
export type ClusterReplacements = NonNullable<ClosedOperation['succeeded']>;
export type SavedSnapshot = ClosedOperation['snapshots'][number];

/** The fields of a journal's `closed` record that all agent versions write. */
const closedRecordSchema = v.object({ event: v.literal('closed'), at: v.string(), outcome: v.string() });

/** How many journals to read in parallel; a node may have thousands. */
const readConcurrency = 32;

/**
 * Caches summaries of closed journals, in a file next to the operations' directories. If the file is lost, the journals
 * are read again.
 */
export class ClosedOperationCache {
  readonly #folder: string;
  readonly #file: string;
  readonly #summaries = new Map<string, ClosedOperation>();
  readonly #readQueue = new SerialQueue();
  #isLoaded = false;

  constructor(options: { readonly folder: string; readonly file: string }) {
    this.#folder = options.folder;
    this.#file = options.file;
  }

  /** The closed operations among `ids`, most recently closed first. */
  async findClosed(ids: readonly string[]): Promise<ClosedOperation[]> {
    // Serialize, so that concurrent callers don't read the same journals twice.
    await this.#readQueue.run(async () => {
      if (!this.#isLoaded) await this.#load().finally(() => (this.#isLoaded = true));
      await this.#readUncached(ids);
    });
    return ids.flatMap((id) => this.#summaries.get(id) ?? []).sort((a, b) => (wasClosedAfter(a, b) ? -1 : 1));
  }

  /** Adds the cluster replacements found in each operation's plan to its cached summary. */
  async amend(replacementsById: ReadonlyMap<string, ClusterReplacements>): Promise<void> {
    const amendedSummaries = [...replacementsById].flatMap(([id, replacements]) => {
      const summary = this.#summaries.get(id);
      return summary === undefined ? [] : [{ ...summary, succeeded: replacements }];
    });
    await this.#append(amendedSummaries);
  }

  /** Call after an operation's snapshots were deleted. */
  forgetSnapshots(id: string): void {
    const summary = this.#summaries.get(id);
    if (summary !== undefined) this.#summaries.set(id, { ...summary, snapshots: [] });
  }

  async #load(): Promise<void> {
    const text = await readFile(this.#file, 'utf8').catch(() => '');
    for (const line of text.split('\n')) {
      const summary = tryDecodeJson(closedOperationSchema, line);
      if (summary !== undefined) this.#summaries.set(summary.id, summary);
    }
  }

  async #readUncached(ids: readonly string[]): Promise<void> {
    const uncachedIds = ids.filter((id) => !this.#summaries.has(id));
    for (let offset = 0; offset < uncachedIds.length; offset += readConcurrency) {
      const summaries = await Promise.all(
        uncachedIds.slice(offset, offset + readConcurrency).map((id) => this.#readSummary(id)),
      );
      await this.#append(summaries.filter((summary) => summary !== undefined));
    }
  }

  /** Appends to the cache. For each operation, the last line wins. */
  async #append(summaries: readonly ClosedOperation[]): Promise<void> {
    for (const summary of summaries) this.#summaries.set(summary.id, summary);
    const lines = summaries.map((summary) => `${JSON.stringify(summary)}\n`).join('');
    // Ignore write errors, which only mean that the journals are read again later. The leading newline terminates any
    // line left incomplete by an earlier write.
    if (lines !== '') await appendFile(this.#file, `\n${lines}`, { mode: 0o600 }).catch(() => undefined);
  }

  async #readSummary(id: string): Promise<ClosedOperation | undefined> {
    const text = await readFile(join(this.#folder, id, 'journal.jsonl'), 'utf8').catch(() => '');
    // Ignore a last line without a line feed.
    const lines = text.split('\n').slice(0, -1);
    const closingLine = lines.findLast((line) => line.startsWith('{"event":"closed",'));
    const closeRecord = tryDecodeJson(closedRecordSchema, closingLine);
    if (closeRecord === undefined) return undefined;
    const { at: closedAt, outcome } = closeRecord;
    return { id, at: closedAt, outcome, snapshots: savedSnapshotsInJournal(lines.map(tryParseJson)) };
  }
}

/**
 * Lists the safety snapshots that a journal records.
 * @param journal the journal's records. Invalid records are skipped.
 */
export function savedSnapshotsInJournal(journal: readonly unknown[]): SavedSnapshot[] {
  return journal.flatMap((entry) => {
    const record = v.safeParse(journalRecord, entry);
    if (!record.success || record.output.event !== 'done') return [];
    const parsed = v.safeParse(safeguardResultSchema, record.output.result);
    return parsed.success ? [{ ...parsed.output, takenAt: record.output.at }] : [];
  });
}

function wasClosedAfter(first: ClosedOperation, second: ClosedOperation): boolean {
  return first.at === second.at ? first.id > second.id : first.at > second.at;
}
