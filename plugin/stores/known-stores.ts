import * as v from 'valibot';
import { storeApi } from '../../core/api/routes/stores.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import {
  storeDefinition,
  type StoreConnectionConfig,
  type StoreDefinition,
} from '../../core/backups/store/definition.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { loadAccessFiles } from '../connect/agent/access-directory.ts';
import { readAccessFile } from '../connect/agent/access-file.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import { syncAccessFileStores } from '../connect/agent/sync-access-stores.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, ReadContext } from '../connect/context.ts';
import { hasEndpointFlag } from '../connect/endpoints/selection.ts';
import { resolveAccessFile } from '../connect/find-access.ts';

export interface KnownStores {
  readonly stores: readonly StoreDefinition[];
  /** Set if no agent answered: the access file used instead, and the agents' failure. */
  readonly fallback: { readonly file: string; readonly why: Failure } | undefined;
  /** Whether a local access file also has these stores, in case no agent answers later. */
  readonly isInAccessFile: boolean;
}

/**
 * Lists the store definitions with their credentials, from an agent or else from the access file. An agent's answer is
 * saved to that file.
 * @throws {Failure} the connection error, if there is no access file with stores either.
 */
export async function loadKnownStores(options: {
  readonly open: () => Promise<ClusterConnection>;
  readonly flags: ClusterAccessFlags;
  readonly context: ReadContext;
}): Promise<KnownStores> {
  const { open, flags, context } = options;
  const { environment, signal } = context;
  try {
    const request = storeApi.definitions.request();
    const connection = await open();
    const { stores } = await askAnyAgent(connection, request, signal);
    return {
      stores: parseDefinitions(stores),
      fallback: undefined,
      isInAccessFile: await syncAccessFileStores(connection, stores),
    };
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    const accessFile = await resolveAccessFile(flags.access, flags, { environment, signal }).catch(() => undefined);
    const fileStores = parseDefinitions(accessFile?.access.stores ?? []);
    if (accessFile === undefined || fileStores.length === 0) throw error;
    return { stores: fileStores, fallback: { file: accessFile.path, why: error }, isInAccessFile: true };
  }
}

/**
 * Finds the credentials of a bucket that was given by its URL, in the access files on this machine. They come with the
 * endpoint that they were saved for, so they never go to another server.
 * @returns undefined if there are none, or if the same URL means different servers in different access files.
 */
export async function findSavedCredentials(
  store: StoreConnectionConfig,
  flags: ClusterAccessFlags,
): Promise<StoreConnectionConfig | undefined> {
  const { url, kind } = parseStoreUrl(store.url);
  if (!['s3', 'azure', 'google'].includes(kind) || hasEndpointFlag(flags)) return undefined;
  const files = flags.access
    ? [await readAccessFile(flags.access)]
    : (await loadAccessFiles()).files.map(({ access }) => access);
  const [saved, ...others] = files
    .filter((file) => 'authority' in file)
    .toSorted((a, b) => b.issuedAt.localeCompare(a.issuedAt))
    .flatMap(({ stores = [] }) => parseDefinitions(stores))
    .filter(({ credentials }) => credentials !== undefined && credentials.kind !== 'node-file')
    .filter((definition) => definition.url === url)
    .filter(({ options }) => options.endpoint === (store.options?.endpoint ?? options.endpoint));
  if (saved === undefined || others.some(({ options }) => options.endpoint !== saved.options.endpoint)) {
    return undefined;
  }
  return { url, credentials: saved.credentials, options: saved.options };
}

/** Skips definitions written by a newer version that this one can't parse. */
function parseDefinitions(records: readonly unknown[]): StoreDefinition[] {
  return records.flatMap((record): v.InferOutput<typeof storeDefinition>[] => {
    const result = v.safeParse(storeDefinition, record);
    return result.success && result.output.removed !== true ? [result.output] : [];
  });
}
