/** Recognizes a store under another name, or under another spelling of its URL. Pure. */
import { Failure } from '../failure.ts';
import { parseStoreUrl } from './parse-store-url.ts';

export interface StorePlace {
  readonly url: string;
  readonly options?: { readonly endpoint?: string | undefined } | undefined;
}

/**
 * The stores that keep their files at `target`. A target with a name is a definition, so its endpoint must match too. A
 * bare URL gets its endpoint from the shell, which may spell the server differently. There the endpoint only chooses
 * among several matches: overlooking an encrypting store is worse than encrypting one snapshot too many.
 */
export function storesAt<Store extends StorePlace>(
  target: StorePlace & { readonly name?: string | undefined },
  stores: readonly Store[],
): Store[] {
  const folder = folderOf(target.url);
  const inFolder = stores.filter(({ url }) => folderOf(url) === folder);
  const onServer = inFolder.filter((store) => serverOf(store) === serverOf(target));
  return target.name !== undefined || onServer.length > 0 ? onServer : inFolder;
}

function folderOf(url: string): string {
  try {
    const place = parseStoreUrl(url);
    // The plugin may run on a node, or have the same volume mounted.
    if (place.kind === 'node' || place.kind === 'file') return place.directory;
    if (place.kind !== 'sftp') return place.url;
    const home = place.path.startsWith('/') ? '' : `~${place.user}/`;
    return `sftp://${place.host.toLowerCase()}:${place.port}/${home}${place.path}`;
  } catch (thrown) {
    // A newer version may have defined a kind of store that this one doesn't know.
    if (thrown instanceof Failure) return url;
    throw thrown;
  }
}

function serverOf({ options }: StorePlace): string | undefined {
  return URL.parse(options?.endpoint ?? '')?.host;
}
