/** Decides how a backup is compressed and who can decrypt it. Used for every write to a store. Pure. */
import type { BackupEncodingOptions, Compression } from './seal/seal.ts';
import { parseStoreUrl } from './store/parse-store-url.ts';
import { storesAt, type StoreTarget } from './store/same-location.ts';

/**
 * The encoding settings of a command, a schedule or a store. A field that a command or schedule leaves unset falls back
 * to the store's setting.
 */
export interface EncodingSettings {
  readonly compress?: Compression | undefined;
  /**
   * age recipients. An empty list records that the owner has chosen plain text. A store lacks the field only if it was
   * added by version 0.4.0 or earlier, and its owner hasn't chosen yet.
   */
  readonly encryptTo?: readonly string[] | undefined;
}

/** A store or schedule that encrypts. */
export interface KeyHolder {
  /** For messages: `store main`. */
  readonly title: string;
  readonly encryptTo: readonly string[];
}

/** Takes each setting from the command or schedule that writes the backup, or else from the store. */
export function chooseEncoding(
  writerSettings: EncodingSettings,
  storeSettings: EncodingSettings | undefined,
): BackupEncodingOptions {
  return {
    compress: writerSettings.compress ?? storeSettings?.compress ?? 'zstd',
    encryptTo: writerSettings.encryptTo ?? storeSettings?.encryptTo ?? [],
  };
}

export function isEncrypted(writerSettings: EncodingSettings, storeSettings: EncodingSettings | undefined): boolean {
  return chooseEncoding(writerSettings, storeSettings).encryptTo.length > 0;
}

export function hasSameRecipients(left: readonly string[], right: readonly string[]): boolean {
  return left.every((recipient) => right.includes(recipient)) && right.every((recipient) => left.includes(recipient));
}

/** A cluster's stores and schedules, as far as they matter for encoding. */
export interface EncodingDefinitions {
  readonly stores: readonly (EncodingSettings & StoreTarget & { readonly name: string })[];
  readonly schedules: readonly (EncodingSettings & { readonly name: string; readonly store: string })[];
}

/** A store that is given by its name and definition, or by its URL alone. */
export type Destination = StoreTarget & { readonly name?: string | undefined };

export type DefaultEncryption =
  /** The key that is already used at the destination. */
  | { readonly kind: 'key'; readonly holder: KeyHolder }
  /** The destination has no key, and the cluster uses only this one. */
  | { readonly kind: 'cluster-key'; readonly holder: KeyHolder }
  /** The owner has said `--no-encryption` for the destination. */
  | { readonly kind: 'plain' }
  /** Plain text that nobody has chosen: a local directory, or an old store without a key. */
  | { readonly kind: 'tolerated' }
  /** The user must choose. There is one holder for each candidate key, so either none or several. */
  | { readonly kind: 'undecided'; readonly holders: readonly KeyHolder[] };

/**
 * Decides how to encrypt if no flag says so. Every new store, schedule and upload goes through here.
 * @param options.continuesBackups true for a write that an old store without a key has always accepted. Refusing it
 * would let an upgrade stop backups, and encrypting it would switch them to a key that the owner didn't choose.
 */
export function defaultEncryption(
  destination: Destination,
  definitions: EncodingDefinitions,
  { continuesBackups }: { readonly continuesBackups: boolean },
): DefaultEncryption {
  const { stores, schedules } = definitions;
  const schedulesOf = (someStores: typeof stores) =>
    schedules.filter(({ store }) => someStores.some(({ name }) => name === store));

  // Use the store's own key, or else that of the other stores there, or else that of their schedules.
  const matchingStores = storesAt(destination, stores);
  const namedStores = stores.filter(({ name }) => name === destination.name);
  const localHolders = [
    keyHolders('store', namedStores),
    keyHolders('store', matchingStores),
    keyHolders('schedule', schedulesOf(matchingStores)),
  ].find((holders) => holders.length > 0);
  if (localHolders !== undefined) return onlyKeyOf('key', localHolders);

  // `storesAt` matches a bare URL loosely. That isn't enough to allow plain text, so the server must match too.
  const sameStores = storesAt({ ...destination, name: destination.name ?? '' }, stores);
  const isPlain = ({ encryptTo }: EncodingSettings) => encryptTo?.length === 0;
  if (sameStores.some(isPlain)) return { kind: 'plain' };
  if (continuesBackups && sameStores.length > 0) {
    return { kind: schedulesOf(sameStores).some(isPlain) ? 'plain' : 'tolerated' };
  }
  if (parseStoreUrl(destination.url).kind === 'file') return { kind: 'tolerated' };
  return onlyKeyOf('cluster-key', allKeyHolders(definitions));
}

function onlyKeyOf(kind: 'key' | 'cluster-key', allHolders: readonly KeyHolder[]): DefaultEncryption {
  const holders = allHolders.filter(
    (holder) => allHolders.find(({ encryptTo }) => hasSameRecipients(encryptTo, holder.encryptTo)) === holder,
  );
  const [holder] = holders;
  return holder !== undefined && holders.length === 1 ? { kind, holder } : { kind: 'undecided', holders };
}

export function allKeyHolders({ stores, schedules }: EncodingDefinitions): KeyHolder[] {
  return [...keyHolders('store', stores), ...keyHolders('schedule', schedules)];
}

function keyHolders(
  kind: 'store' | 'schedule',
  definitions: readonly (EncodingSettings & { readonly name: string })[],
): KeyHolder[] {
  return definitions.flatMap(({ name, encryptTo = [] }) =>
    encryptTo.length === 0 ? [] : [{ title: `${kind} ${name}`, encryptTo }],
  );
}

/** The old stores that get plain text although their owner hasn't chosen it, in the store or in all of its schedules. */
export function storesAwaitingChoice({ stores, schedules }: EncodingDefinitions): EncodingDefinitions['stores'] {
  return stores.filter(({ name, encryptTo }) => {
    const writers = schedules.filter(({ store }) => store === name);
    return encryptTo === undefined && (writers.length === 0 || writers.some((one) => one.encryptTo === undefined));
  });
}
