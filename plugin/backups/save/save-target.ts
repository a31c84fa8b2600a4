/** Decides where `snapshot save` puts a snapshot, and in which form. Encryption flags don't affect the destination. */
import { stat } from 'node:fs/promises';
import { basename, dirname, resolve, sep } from 'node:path';
import type { Message } from '../../../core/advice.ts';
import { chooseEncoding, type EncodingSettings } from '../../../core/backup/encoding.ts';
import { storePath } from '../../../core/backup/paths.ts';
import { storesReply } from '../../../core/backup/store-messages.ts';
import { advise, exitCode, Failure } from '../../../core/failure.ts';
import type { BackupEncodingOptions } from '../../../core/seal/seal.ts';
import { isUrl, storeNamePattern } from '../../../core/store/store-name.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { parseStoreLocation, type StoreLocation } from '../../stores/place.ts';
import { findStore, type ResolvedStore } from '../../stores/store-connections.ts';
import { chooseEncodingFor } from '../destination.ts';
import type { SaveFlags } from './flags.ts';
import { requireUnusedPath } from './save.ts';

export type SaveTarget =
  /** `fileName` is the user's choice. Without it, the name is generated. */
  | {
      readonly kind: 'store';
      readonly found: ResolvedStore;
      readonly seal: BackupEncodingOptions;
      readonly fileName?: string;
    }
  /** A plain file, as etcd writes it. */
  | { readonly kind: 'file'; readonly file: string }
  /** A plain file in this folder; undefined means the current one. */
  | { readonly kind: 'folder'; readonly folder: string | undefined };

/**
 * Resolves a store's name, a URL or a path. A path that doesn't exist is a file unless it ends in a slash, because
 * scripts save to dated names and then open them.
 * @throws {Failure} `wrong-usage`, `bad-file-name`, exit code 2; `file-exists`, exit code 5; as `chooseEncodingFor`.
 */
export async function resolveSaveTarget(
  to: string | undefined,
  {
    flags,
    encoding,
    parts,
  }: {
    readonly flags: SaveFlags;
    readonly encoding: EncodingSettings;
    readonly parts: CommandInput<ClusterAccessFlags>;
  },
): Promise<SaveTarget> {
  const inStore = async (place: StoreLocation) => {
    using _ = new Progress(parts.context.terminal, 'connecting to the cluster');
    const found = await findStore(place, parts);
    return { kind: 'store', found, seal: await chooseEncodingFor(found, { encoding, parts }) } as const;
  };
  if (flags.store !== undefined) {
    if (to === undefined) return await inStore(parseStoreLocation(flags.store));
    throw wrongUsageFailure(
      'choose one destination: a file or --store',
      advise`$ kubectl etcd snapshot save --store NAME`,
    );
  }
  if (to === '' || to === '-')
    throw new Failure({
      reason: 'bad-file-name',
      what: `a snapshot needs a file, not "${to}"`,
      next: advise`name a file: $ kubectl etcd snapshot save FILE`,
      exit: exitCode.usage,
    });
  if (to !== undefined && isUrl(to)) return await inStore({ kind: 'url', url: to });
  if (to !== undefined && storeNamePattern.test(to) && (await isStore(to, parts)))
    return await inStore({ kind: 'name', name: to });
  const isSealed = (flags.encryptTo ?? []).length > 0 || flags.compress !== undefined || flags.withPki === true;
  if (to === undefined || (await isFolder(to))) {
    if (isSealed) return await inStore({ kind: 'url', url: resolve(to ?? '.') });
    // A named folder may be an encrypting store. The root directory is never a store, and the rescue flags write only
    // plain files.
    const isPlain =
      to === undefined || dirname(resolve(to)) === resolve(to) || flags.stopped === true || flags.allowDamaged === true;
    const store = isPlain ? undefined : await inStore({ kind: 'url', url: resolve(to) });
    return store !== undefined && store.seal.encryptTo.length > 0 ? store : { kind: 'folder', folder: to };
  }
  if (!isSealed) return { kind: 'file', file: to };
  await requireUnusedPath(to, flags.force === true);
  const found = await findStore({ kind: 'url', url: dirname(resolve(to)) }, parts);
  return { kind: 'store', found, seal: chooseEncoding(encoding, undefined), fileName: basename(to) };
}

async function isStore(name: string, parts: CommandInput<ClusterAccessFlags>): Promise<boolean> {
  using progress = new Progress(parts.context.terminal, 'connecting to the cluster');
  const request = { target: storePath.stores, schema: storesReply };
  const { stores: known } = await askAnyAgent(await parts.open(), request, parts.context.signal);
  const stores = known.map((store) => store.name);
  progress.end();
  if (stores.includes(name)) return true;
  if (stores.length > 0)
    parts.context.terminal.note(
      `warning: there is no store named ${name} (defined: ${stores.join(', ')}); saving to the file ./${name}`,
    );
  return false;
}

async function isFolder(path: string): Promise<boolean> {
  const found = await stat(resolve(path)).catch(() => undefined);
  if (found !== undefined) return found.isDirectory();
  return path.endsWith('/') || path.endsWith(sep);
}

export function wrongUsageFailure(what: string, next: Message): Failure {
  return new Failure({ reason: 'wrong-usage', what, next, exit: exitCode.usage });
}
