import { join } from 'node:path';
import * as v from 'valibot';
import { toldNews, type ToldNews } from '../../core/backup/node-state.ts';
import { Remembered } from '../host/fs/remembered.ts';
import { backupFolder } from '../install/places.ts';

/** The last notification sent for each schedule, as far as this node knows. Prevents duplicates. */
export class Told {
  readonly #remembered: Remembered;

  constructor(stateDirectory: string) {
    this.#remembered = new Remembered(join(stateDirectory, backupFolder, 'told.json'));
  }

  async get(schedule: string): Promise<ToldNews | undefined> {
    const text = await this.#remembered.get(schedule);
    if (text === undefined) return undefined;
    const read = v.safeParse(v.pipe(v.string(), v.parseJson(), toldNews), text);
    return read.success ? read.output : undefined;
  }

  async set(schedule: string, news: ToldNews): Promise<void> {
    await this.#remembered.set(schedule, JSON.stringify(news));
  }
}
