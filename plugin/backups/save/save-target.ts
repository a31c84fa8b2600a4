/** Decides where `snapshot save` puts a snapshot, and in which form. Encryption flags don't affect the destination. */
import { stat } from 'node:fs/promises';
import { basename, dirname, resolve, sep } from 'node:path';
import { chooseEncoding, type EncodingSettings } from '../../../core/backups/encoding.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { wrongUsageFailure, wrongUsage, advise } from '../../../core/base/errors/failure.ts';
import type { BackupEncodingOptions } from '../../../core/backups/seal/seal.ts';
import { isUrl, storeNamePattern } from '../../../core/backups/store/store-name.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { parseStoreLocation, type StoreLocation } from '../../stores/location.ts';
import { findStore, type ResolvedStore } from '../../stores/store-connections.ts';
import { chooseEncodingFor } from '../destination.ts';
import type { SaveFlags } from './flags.ts';
import { requireUnusedPath } from './save.ts';

export interface SaveCommand {
  readonly storeContext: CommandInput<ClusterAccessFlags>;
  readonly flags: SaveFlags;
  readonly format: 'table' | 'json' | 'yaml' | 'name';
}

export interface StoreSaveTarget {
  readonly kind: 'store';
  readonly resolvedStore: ResolvedStore;
  readonly seal: BackupEncodingOptions;
  /** A user-chosen name in a local directory. Without it, the name is generated. */
  readonly fileName?: string;
}

export type SaveTarget =
  | StoreSaveTarget
  /** A plain file, as etcd writes it. */
  | { readonly kind: 'file'; readonly file: string }
  /** A plain file in this folder; undefined means the current one. */
  | { readonly kind: 'folder'; readonly folder: string | undefined };

/**
 * Resolves a store's name, a URL or a path. A path that doesn't exist is treated as a file unless it ends in a slash,
 * because scripts pass new, dated names and expect to find a file there.
 * @throws {Failure} `wrong-usage`, `bad-file-name`, exit code 2; `file-exists`, exit code 5; any error from
 * `chooseEncodingFor`.
 */
export async function resolveSaveTarget(
  destination: string | undefined,
  { flags, storeContext }: SaveCommand,
  encoding: EncodingSettings,
): Promise<SaveTarget> {
  const resolveStoreTarget = async (location: StoreLocation) => {
    using _ = new Progress(storeContext.context.terminal, 'connecting to the cluster');
    const resolvedStore = await findStore(location, storeContext);
    return {
      kind: 'store',
      resolvedStore,
      seal: await chooseEncodingFor(resolvedStore, { encoding, storeContext }),
    } as const;
  };
  if (flags.store !== undefined) {
    if (destination === undefined) return await resolveStoreTarget(parseStoreLocation(flags.store));
    throw wrongUsage('choose one destination: a file or --store', advise`$ kubectl etcd snapshot save --store NAME`);
  }
  if (destination === '' || destination === '-') {
    throw wrongUsageFailure({
      reason: 'bad-file-name',
      what: `a snapshot needs a file, not "${destination}"`,
      next: advise`name a file: $ kubectl etcd snapshot save FILE`,
    });
  }
  if (destination !== undefined && isUrl(destination)) {
    return await resolveStoreTarget({ kind: 'url', url: destination });
  }
  if (
    destination !== undefined &&
    storeNamePattern.test(destination) &&
    (await isStoreName(destination, storeContext))
  ) {
    return await resolveStoreTarget({ kind: 'name', name: destination });
  }
  if (destination !== undefined) await assertIsNoMistypedStore(destination, storeContext);
  const needsEncoding = (flags.encryptTo ?? []).length > 0 || flags.compress !== undefined || flags.withPki === true;
  if (destination === undefined || (await isFolder(destination))) {
    if (needsEncoding) return await resolveStoreTarget({ kind: 'url', url: resolve(destination ?? '.') });
    // Check whether the folder is a store that encrypts its backups. Skip this for the root directory, which is never a
    // store, and for --stopped and --allow-damaged, which write only plain files.
    const skipsStoreCheck =
      destination === undefined ||
      dirname(resolve(destination)) === resolve(destination) ||
      flags.stopped === true ||
      flags.allowDamaged === true;
    const store = skipsStoreCheck ? undefined : await resolveStoreTarget({ kind: 'url', url: resolve(destination) });
    return store !== undefined && store.seal.encryptTo.length > 0 ? store : { kind: 'folder', folder: destination };
  }
  if (!needsEncoding) return { kind: 'file', file: destination };
  await requireUnusedPath(destination, flags.force === true);
  const resolvedStore = await findStore({ kind: 'url', url: dirname(resolve(destination)) }, storeContext);
  return { kind: 'store', resolvedStore, seal: chooseEncoding(encoding, undefined), fileName: basename(destination) };
}

async function fetchStoreNames({ context, open }: CommandInput<ClusterAccessFlags>): Promise<string[]> {
  using _ = new Progress(context.terminal, 'connecting to the cluster');
  const { stores } = await askAnyAgent(await open(), storeApi.list.request(), context.signal);
  return stores.map(({ name }) => name);
}

/** Refuses `STORE:NAME`, and a URL that lacks a slash, which would become plain local files. */
async function assertIsNoMistypedStore(path: string, storeContext: CommandInput<ClusterAccessFlags>): Promise<void> {
  const [, prefix] = /^([a-z][a-z0-9-]+):/.exec(path) ?? [];
  if (prefix === undefined) return;
  const isScheme = /^(s3|azure|gs|sftp|node|exec|file)$/.test(prefix);
  // A time in a file's name has a colon too, and such a save needs no agent.
  const storeNames = isScheme ? [] : await fetchStoreNames(storeContext).catch((): string[] => []);
  if (!isScheme && !storeNames.includes(prefix)) return;
  const meant = isScheme
    ? `a URL begins with ${prefix}://`
    : advise`to save to the store: $ kubectl etcd snapshot save ${prefix}`;
  throw wrongUsage(
    `${path} looks like a store, but would be a local file`,
    advise`${meant}; to save to a file of that name: $ kubectl etcd snapshot save ${`./${path}`}`,
  );
}

async function isStoreName(name: string, storeContext: CommandInput<ClusterAccessFlags>): Promise<boolean> {
  const storeNames = await fetchStoreNames(storeContext);
  if (storeNames.includes(name)) return true;
  if (storeNames.length === 0 || (await isFolder(name))) return false;
  // A mistyped store would otherwise get no backup, and leave every Secret in the current folder.
  throw wrongUsage(
    `there is no store named ${name} (defined: ${storeNames.join(', ')})`,
    advise`to save to a file of that name: $ kubectl etcd snapshot save ${`./${name}`}`,
  );
}

async function isFolder(path: string): Promise<boolean> {
  const stats = await stat(resolve(path)).catch(() => undefined);
  if (stats !== undefined) return stats.isDirectory();
  return path.endsWith('/') || path.endsWith(sep);
}
