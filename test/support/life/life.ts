/**
 * The life of a backup, from its set-up to a restore after `uninstall`. Every documented way to back up plays this same
 * story, and is judged only by what can be seen from outside.
 */
import { createHash, randomBytes } from 'node:crypto';
import { expect } from '@jest/globals';
import { eventually } from '../local/until.ts';

/** One way to back up. Each method throws if one of its commands fails. */
export interface BackupSetup {
  /** Follows the manual, with a rule that keeps the last `keepLast` backups. It may take a first backup. */
  setUp(keepLast: number): Promise<void>;
  /** How often `setUp` changes the settings after the first backup. The agents save each change in a backup. */
  readonly laterChangeCount?: number;
  /** Takes one backup, and returns when retention has been applied. */
  backUp(): Promise<void>;
  /** Creates or replaces a value of at most 512 KiB in the cluster. `name` is a valid name for a ConfigMap. */
  write(name: string, value: Buffer): Promise<void>;
  /** Reads everything that `write` has put into the cluster, without the plugin. */
  read(): Promise<ReadonlyMap<string, Buffer>>;
  /** Stops the agents with SIGTERM, and starts them again. Throws if one has to be killed. */
  restartAgents(): Promise<void>;
  /** Restores the newest backup, and waits until the cluster works. */
  restore(): Promise<void>;
  uninstall(): Promise<void>;
  /** Like `restore`, but with an empty home folder, and only the things that the manual says to keep safe. */
  restoreAfterUninstall(): Promise<void>;

  /** Lists the store without our code. Includes hidden files and unfinished uploads. */
  files(): Promise<readonly SeenFile[]>;
  /** Describes each open connection to the store's server, or each running process of a store program. */
  connections(): Promise<readonly string[]>;
  /** Describes the processes, files and objects of ours that are still there. Asked after `uninstall`. */
  remnants(): Promise<readonly string[]>;
}

export interface SeenFile {
  readonly name: string;
  readonly sizeBytes: number;
}

const mebibyte = 1024 ** 2;
const keepLast = 2;
const valueBytes = mebibyte / 2;
/** Uploads have parts of 8 MiB, so this makes three. */
const usualDataBytes = 17 * mebibyte;

/**
 * Plays the whole life.
 * @param options.dataBytes how much incompressible data the cluster holds.
 * @throws {Error} that names the stage, and has the failed check as its cause.
 */
export async function playLife(setup: BackupSetup, { dataBytes = usualDataBytes } = {}): Promise<void> {
  const life = new Life(setup, dataBytes);
  await life.stage('set up', async () => {
    await life.fill();
    await setup.setUp(keepLast);
  });
  await life.stage('take more backups than retention keeps', () => life.outlastRetention());
  await life.stage('restart the agents', () => setup.restartAgents());
  await life.stage('restore', () => life.undoChanges(() => setup.restore()));
  await life.stage('back up after the restore', () => life.outlastRetention());
  await life.stage('uninstall', async () => {
    await setup.uninstall();
    await eventually(async () => expect({ remnants: await setup.remnants() }).toEqual({ remnants: [] }));
  });
  await life.stage('restore from what is left', () => life.undoChanges(() => setup.restoreAfterUninstall()));
}

/** Knows what the cluster and the store should hold. */
class Life {
  readonly #setup: BackupSetup;
  readonly #dataBytes: number;
  /** The digest of each value in the newest backup. */
  readonly #saved = new Map<string, string>();
  /** The backups from before a restore. They stay, because it may have been the wrong restore. */
  #beforeRestore: readonly string[] = [];
  /** All backups since then, oldest first. */
  #taken: readonly string[] = [];
  /** How many of those we have asked for, or caused by a change of settings. */
  #requestedCount: number;

  constructor(setup: BackupSetup, dataBytes: number) {
    this.#setup = setup;
    this.#dataBytes = dataBytes;
    this.#requestedCount = setup.laterChangeCount ?? 0;
  }

  async stage(title: string, act: () => Promise<void>): Promise<void> {
    try {
      await act();
      await this.#look();
    } catch (cause) {
      throw new Error(`in the stage "${title}": ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
    }
  }

  async fill(): Promise<void> {
    for (let index = 0; index * valueBytes < this.#dataBytes; index += 1) await this.#save(`bulk-${index}`, valueBytes);
  }

  async outlastRetention(): Promise<void> {
    for (let count = 0; count <= keepLast; count += 1) {
      await this.#save('counter', 16);
      await this.#setup.backUp();
      this.#requestedCount += 1;
      expect({ newBackups: this.#noteNewBackups(await this.#setup.files()) }).not.toEqual({ newBackups: [] });
      await this.#look();
    }
  }

  /** Changes the cluster, and expects `restore` to bring back exactly the values of the newest backup. */
  async undoChanges(restore: () => Promise<void>): Promise<void> {
    await this.#setup.write('counter', Buffer.from('changed after the backup'));
    await this.#setup.write('unsaved', Buffer.from('created after the backup'));
    await restore();
    const values = await this.#setup.read();
    expect(new Map([...values].map(([name, value]) => [name, digestOf(value)]))).toEqual(this.#saved);
    this.#beforeRestore = this.#kept();
    this.#taken = [];
    this.#requestedCount = 0;
  }

  /** @returns the backups that have appeared since the last call. */
  #noteNewBackups(files: readonly SeenFile[]): string[] {
    const known = new Set([...this.#beforeRestore, ...this.#taken]);
    const added = files
      .map(({ name }) => name)
      .filter((name) => isDatabase(name) && !known.has(name))
      .sort();
    this.#taken = [...this.#taken, ...added];
    return added;
  }

  async #save(name: string, sizeBytes: number): Promise<void> {
    const value = randomBytes(sizeBytes);
    await this.#setup.write(name, value);
    this.#saved.set(name, digestOf(value));
  }

  #kept(): string[] {
    return [...this.#beforeRestore, ...this.#taken.slice(-keepLast)];
  }

  /** The store must hold exactly the kept backups, each of them whole, and nobody may be connected to it. */
  async #look(): Promise<void> {
    await eventually(async () => {
      this.#expectKeptBackups(await this.#setup.files());
      expect({ connections: await this.#setup.connections() }).toEqual({ connections: [] });
    });
    // The agents take one backup by themselves after a set-up or a restore.
    expect(this.#taken.length).toBeLessThanOrEqual(this.#requestedCount + 1);
  }

  #expectKeptBackups(files: readonly SeenFile[]): void {
    this.#noteNewBackups(files);
    const kept = this.#kept();
    const isOptional = (name: string) =>
      name === 'README.txt' || kept.some((backup) => name.startsWith(backup.replace(databaseSuffix, '.pki.tar')));
    const names = files.map(({ name }) => name).filter((name) => !isOptional(name));
    expect(names.sort()).toEqual(kept.flatMap((name) => [name, `${name}.json`]).sort());
    expect(files.filter(({ name, sizeBytes }) => isDatabase(name) && sizeBytes < this.#dataBytes)).toEqual([]);
  }
}

const databaseSuffix = /\.db(\.zst|\.gz)?(\.age)?$/;
const isDatabase = (name: string) => databaseSuffix.test(name);
const digestOf = (value: Buffer) => createHash('sha256').update(value).digest('hex');
