import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { writeDurably } from './fs/durable.ts';

/**
 * Remembers the source files of the node's etcds that aren't the cluster's. Nothing else tells them apart while the API
 * server is stopped.
 */
export interface OtherEtcds {
  readonly all: () => Promise<readonly string[]>;
  readonly set: (sources: readonly string[]) => Promise<void>;
}

/** In the agent's state directory. */
export const otherEtcdsFile = 'other-etcds.json';

const sources = v.array(v.string());

/** Read and write errors are ignored; the next detection tries again. */
export function otherEtcdsIn(stateDirectory: string): OtherEtcds {
  const file = join(stateDirectory, otherEtcdsFile);
  const all = async () => {
    try {
      return v.parse(sources, JSON.parse(await readFile(file, 'utf8')));
    } catch {
      return [];
    }
  };
  return {
    all,
    set: async (found) => {
      if ((await all()).join() === found.join()) return;
      await writeDurably(file, JSON.stringify(found)).catch(() => undefined);
    },
  };
}
