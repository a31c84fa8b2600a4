import { isDeepStrictEqual } from 'node:util';
import type { DefinitionRecord } from '../../../core/access/register.ts';
import { accessDirectory, accessFiles, accessFor, type FoundAccess } from './access-directory.ts';
import { readAccessFile } from './access-file.ts';
import { followAgents } from './follow-agents.ts';
import type { Reach } from './reach.ts';

/**
 * Updates the stores in this cluster's access file, for the day when all nodes are lost. Needed only after going through the API server. Never fails.
 * @returns whether there is an up-to-date file.
 */
export async function followStores(
  reach: Pick<Reach, 'access' | 'apiServer' | 'cluster'>,
  stores: readonly DefinitionRecord[],
  directory = accessDirectory(),
): Promise<boolean> {
  const file = await fileFor(reach, directory).catch(() => undefined);
  if (file === undefined) return false;
  if (isDeepStrictEqual(stores, file.access.stores ?? [])) return true;
  return await followAgents(file.path, file.access, { places: [], stores });
}

/** Read anew: another command, or this one a moment ago, may have written it since. */
async function fileFor(
  { access, apiServer, cluster }: Pick<Reach, 'access' | 'apiServer' | 'cluster'>,
  directory: string,
): Promise<FoundAccess | undefined> {
  if (access !== undefined) {
    const found = await readAccessFile(access.path);
    return 'authority' in found ? { path: access.path, access: found } : undefined;
  }
  if (apiServer === undefined) return undefined;
  const file = accessFor(apiServer, (await accessFiles(directory)).found);
  // Two clusters may be reached at one URL, through a tunnel: neither may lose its stores to the other.
  const [uid, known] = [cluster.uid, file?.access.cluster.uid];
  return uid === undefined || known === undefined || uid === known ? file : undefined;
}
