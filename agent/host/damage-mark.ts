import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { memberDamage, type MemberDamage } from '../../core/base/protocol/messages.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { PersistentCache } from './fs/persistent-cache.ts';

/** In the agent's state directory. */
export const damageMarkerFileName = 'damage.json';

const markerSchema = v.object({
  ...memberDamage.entries,
  /** The database file's inode; absent if the agent could not find the file. */
  inode: v.optional(v.string()),
});

/** The cache key of each check's marker. Only the check that found the damage can clear it. */
const markerKeys = { pages: 'mark', hash: 'hash' };
/** `hash` is the comparison with the other members. */
type Check = keyof typeof markerKeys;

/** Remembers, across restarts, that a check found this node's database damaged. Nothing here throws. */
export class DatabaseDamageMarker {
  readonly #cache: PersistentCache;
  readonly #findDatabase: () => Promise<string>;
  readonly #listeners: (() => void)[] = [];

  constructor(stateDirectory: string, findDatabase: () => Promise<string>) {
    this.#cache = new PersistentCache(join(stateDirectory, damageMarkerFileName));
    this.#findDatabase = findDatabase;
  }

  /**
   * Records the result of a check.
   * @param why a description of the damage, or undefined if the database is intact.
   */
  async record(why: string | undefined, check: Check = 'pages'): Promise<void> {
    if (why === undefined) await this.#cache.forget(markerKeys[check]);
    else {
      const foundAt = (await this.current(check))?.foundAt ?? new Date().toISOString();
      await this.#cache.set(
        markerKeys[check],
        JSON.stringify({ foundAt, why, inode: await this.#readDatabaseInode() }),
      );
    }
    for (const listener of this.#listeners) listener();
  }

  onRecord(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /**
   * The known damage of the current file. A rejoin or a restore replaces the file, which clears the warning
   * immediately.
   * @param check by default, either one.
   */
  async current(check?: Check): Promise<MemberDamage | undefined> {
    if (check === undefined) return (await this.current('pages')) ?? (await this.current('hash'));
    const marker = await this.#readMarker(check);
    if (marker === undefined) return undefined;
    const { inode, ...damage } = marker;
    return inode === undefined || inode === (await this.#readDatabaseInode()) ? damage : undefined;
  }

  /**
   * Whether the database may still be damaged. Stays true until a check passes, even if the file was replaced, because
   * defragmentation copies bad records into the new file.
   */
  async isSuspect(check?: Check): Promise<boolean> {
    if (check === undefined) return (await this.isSuspect('pages')) || (await this.isSuspect('hash'));
    return (await this.#readMarker(check)) !== undefined;
  }

  async #readMarker(check: Check): Promise<v.InferOutput<typeof markerSchema> | undefined> {
    return tryDecodeJson(markerSchema, await this.#cache.get(markerKeys[check]));
  }

  async #readDatabaseInode(): Promise<string | undefined> {
    try {
      return String((await stat(await this.#findDatabase(), { bigint: true })).ino);
    } catch {
      return undefined;
    }
  }
}
