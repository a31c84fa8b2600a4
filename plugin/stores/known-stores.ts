import * as v from 'valibot';
import { storeApi } from '../../core/api/routes/stores.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { storeDefinition, type StoreDefinition } from '../../core/backups/store/definition.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import { syncAccessFileStores } from '../connect/agent/sync-access-stores.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, ReadContext } from '../connect/context.ts';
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

/** Skips definitions written by a newer version that this one can't parse. */
function parseDefinitions(records: readonly unknown[]): StoreDefinition[] {
  return records.flatMap((record): v.InferOutput<typeof storeDefinition>[] => {
    const result = v.safeParse(storeDefinition, record);
    return result.success && result.output.removed !== true ? [result.output] : [];
  });
}
