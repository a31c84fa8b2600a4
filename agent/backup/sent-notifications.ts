import { join } from 'node:path';
import * as v from 'valibot';
import { lastNotification, type LastNotification } from '../../core/backup/node-state.ts';
import { PersistentCache } from '../host/fs/persistent-cache.ts';
import { backupRecordsFolder } from './records.ts';

/** The last notification sent for each schedule, as far as this node knows. Prevents duplicates. */
export class SentNotifications {
  readonly #remembered: PersistentCache;

  constructor(stateDirectory: string) {
    this.#remembered = new PersistentCache(join(stateDirectory, backupRecordsFolder, 'told.json'));
  }

  async get(schedule: string): Promise<LastNotification | undefined> {
    const text = await this.#remembered.get(schedule);
    if (text === undefined) return undefined;
    const read = v.safeParse(v.pipe(v.string(), v.parseJson(), lastNotification), text);
    return read.success ? read.output : undefined;
  }

  async set(schedule: string, news: LastNotification): Promise<void> {
    await this.#remembered.set(schedule, JSON.stringify(news));
  }
}
