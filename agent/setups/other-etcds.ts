import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { writeDurably } from '../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';

/**
 * Remembers the source files of this node's etcds that don't belong to the cluster. While the API server is stopped,
 * this is the only way to tell them from the cluster's etcd.
 */
export interface EtcdInstanceCache {
  readonly all: () => Promise<readonly string[]>;
  readonly set: (sources: readonly string[]) => Promise<void>;
}

/** The name of the cache file in the agent's state directory. */
export const etcdInstanceCacheFile = 'other-etcds.json';

const sourcesSchema = v.array(v.string());

/** Read and write errors are ignored; the next detection tries again. */
export function openEtcdInstanceCache(stateDirectory: string): EtcdInstanceCache {
  const file = join(stateDirectory, etcdInstanceCacheFile);
  const readSources = async () => tryDecodeJson(sourcesSchema, await readFile(file, 'utf8').catch(() => '')) ?? [];
  return {
    all: readSources,
    set: async (newSources) => {
      if ((await readSources()).join() === newSources.join()) return;
      await writeDurably(file, JSON.stringify(newSources)).catch(() => undefined);
    },
  };
}
