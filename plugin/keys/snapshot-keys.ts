import type { Database } from '../../core/data/bbolt/database.ts';
import { openDatabase } from '../../core/data/database/open-database.ts';
import type { RandomAccessSource } from '../../core/base/files/source.ts';
import { readValue, type KeyRecord } from '../../core/data/keyspace/keyspace.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { Progress } from '../report/progress.ts';
import { openSalvagedSnapshot } from '../salvage/open-salvaged.ts';
import { readOwnManifest, type SnapshotFile } from '../snapshot-files/own-manifest.ts';
import { openSnapshot, type SnapshotReadInput } from '../snapshot-source/open-snapshot.ts';
import { snapshotArguments, resolveKeyIndexOptions } from '../snapshot-source/read-flags.ts';
import { readKeyUsingIndex, readKeysUsingIndex } from './indexed-keys.ts';
import { formatEpochSeconds, creationTimeText, type KeyReader, type KeyWithValue, type ListedKey } from './reader.ts';
import { parseRevisionFlag } from './revision-flag.ts';

type SnapshotSource = RandomAccessSource & { readonly plain?: SnapshotFile };

type SnapshotKeyReaderOptions = SnapshotReadInput & {
  readonly flags: { readonly revision?: string; readonly index: boolean; readonly salvage?: boolean };
};

/**
 * Reads keys from a snapshot.
 * @throws {Failure} the failures of `openSnapshot` when opening, and those of `readKeys` while reading.
 */
export class SnapshotKeyReader implements KeyReader, AsyncDisposable {
  readonly title: string;
  readonly #source: SnapshotSource;
  readonly #database: Database;
  readonly #options: SnapshotKeyReaderOptions;
  readonly #revision: number | undefined;

  static async open(options: SnapshotKeyReaderOptions): Promise<SnapshotKeyReader> {
    const revision = parseRevisionFlag(options.flags.revision);
    await using cleanup = new AsyncDisposableStack();
    const source = cleanup.use(
      await (options.flags.salvage === true ? openSalvagedSnapshot(options) : openSnapshot(options)),
    );
    const reader = new SnapshotKeyReader(source, await openDatabase(source), options, revision);
    cleanup.move();
    return reader;
  }

  private constructor(
    source: SnapshotSource,
    database: Database,
    options: SnapshotKeyReaderOptions,
    revision: number | undefined,
  ) {
    this.title = options.file;
    this.#source = source;
    this.#database = database;
    this.#options = options;
    this.#revision = revision;
  }

  async *keys(prefixes: readonly string[]): AsyncGenerator<KeyRecord, void, undefined> {
    const { terminal } = this.#options.context;
    using progress = new Progress(terminal, `reading ${this.title}`);
    let hasYielded = false;
    for await (const record of readKeysUsingIndex({ ...this.#readOptions(progress), prefixes })) {
      // On a terminal, the progress line would get mixed into the results.
      if (!hasYielded && terminal.isTerminal) progress.end();
      else if (!hasYielded) progress.wait(`listing ${this.title}`);
      hasYielded = true;
      yield record;
    }
    await this.#source.assertUnchanged();
  }

  async *keysWithValues(prefixes: readonly string[]): AsyncGenerator<KeyWithValue, void, undefined> {
    for await (const record of this.keys(prefixes)) yield { ...record, value: await readValue(this.#database, record) };
  }

  async *keysWithTimes(prefixes: readonly string[]) {
    for await (const record of this.keys(prefixes)) {
      const { createdSeconds } = record;
      const creationTime =
        createdSeconds === undefined
          ? creationTimeText(await readValue(this.#database, record))
          : formatEpochSeconds(createdSeconds);
      yield { ...record, created: creationTime };
    }
  }

  async *withValues(listedKeys: readonly ListedKey[]): AsyncGenerator<KeyWithValue, void, undefined> {
    // The cast is safe, because these keys come from our `keys` method, which yields only KeyRecords.
    for (const record of listedKeys as readonly KeyRecord[]) {
      yield { ...record, value: await readValue(this.#database, record) };
    }
  }

  async find(keys: readonly string[]): Promise<KeyWithValue | undefined> {
    using progress = new Progress(this.#options.context.terminal, `reading ${this.title}`);
    const record = await readKeyUsingIndex({ ...this.#readOptions(progress), keys });
    const key = record && { ...record, value: await readValue(this.#database, record) };
    await this.#source.assertUnchanged();
    return key;
  }

  /** Undefined if the snapshot has none. */
  async manifest(): Promise<SnapshotManifest | undefined> {
    const { plain } = this.#source;
    return plain && (await readOwnManifest(plain));
  }

  command(verb: 'ls' | 'get' | 'keys', args: readonly string[]): string {
    return quotedCommand`kubectl etcd snapshot ${[verb, ...snapshotArguments(this.#options), ...args]}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#source[Symbol.asyncDispose]();
  }

  #readOptions(progress: Progress) {
    const { flags, context } = this.#options;
    return {
      database: this.#database,
      revision: this.#revision,
      signal: context.signal,
      onProgress: (done: number, total: number) => progress.bytes(done, total),
      ...resolveKeyIndexOptions(flags, context),
    };
  }
}
