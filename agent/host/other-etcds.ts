import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { writeDurably } from './fs/durable.ts';

/** Remembers which etcds of the node are not the cluster's own, by where they are described: while its API server is stopped nothing else says so. */
export interface OtherEtcds {
  readonly all: () => Promise<readonly string[]>;
  readonly set: (sources: readonly string[]) => Promise<void>;
}

/** In the agent's state directory. */
export const otherEtcdsFile = 'other-etcds.json';

const sources = v.array(v.string());

/** What cannot be read or written is not remembered, keeps nobody from going on, and is tried again with the next look. */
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
