/** Decides how a backup is compressed and who can decrypt it. Every write to a store asks here. Pure. */
import { refusalFailure } from '../failure.ts';
import type { BackupEncodingOptions, Compression } from '../seal/seal.ts';
import { storesAt, type StorePlace } from '../store/same-place.ts';

/** What a command, a schedule or a store says about encoding. An absent field leaves the decision to the next. */
export interface EncodingSettings {
  readonly compress?: Compression | undefined;
  /** age recipients. From a command or schedule, an empty list is an explicit choice not to encrypt. */
  readonly encryptTo?: readonly string[] | undefined;
}

/** A store or schedule that encrypts. */
export interface KeyHolder {
  /** For messages: `store main`. */
  readonly title: string;
  readonly encryptTo: readonly string[];
}

/**
 * Takes each setting from the command or schedule that writes, then from the store. If neither has a key, the backup is
 * encrypted like those of `others`, so that only a flag turns encryption off. The default is zstd without encryption.
 * @throws {Failure} `store-has-several-keys`, exit code 5, if `others` have to decide and they disagree.
 */
export function chooseEncoding(
  writer: EncodingSettings,
  store: EncodingSettings | undefined,
  others: readonly KeyHolder[] = [],
): BackupEncodingOptions {
  const ofStore = store?.encryptTo ?? [];
  return {
    compress: writer.compress ?? store?.compress ?? 'zstd',
    encryptTo: writer.encryptTo ?? (ofStore.length > 0 ? ofStore : sharedRecipients(others)),
  };
}

export function isEncrypted(writer: EncodingSettings, store: EncodingSettings | undefined): boolean {
  return chooseEncoding(writer, store).encryptTo.length > 0;
}

export function hasSameRecipients(one: readonly string[], other: readonly string[]): boolean {
  return one.every((each) => other.includes(each)) && other.every((each) => one.includes(each));
}

function sharedRecipients(holders: readonly KeyHolder[]): readonly string[] {
  const recipients = holders[0]?.encryptTo ?? [];
  if (holders.every(({ encryptTo }) => hasSameRecipients(encryptTo, recipients))) return recipients;
  throw refusalFailure({
    reason: 'store-has-several-keys',
    what: 'cannot tell which key to encrypt to',
    why: holders.map(({ title, encryptTo }) => `${title} encrypts to ${encryptTo.join(', ')}`).join('\n'),
    next: 'choose the key with --encrypt-to age1..., or pass --no-encryption',
  });
}

/** A cluster's stores and schedules, as far as they matter for encoding. */
export interface EncodingDefinitions {
  readonly stores: readonly (EncodingSettings & StorePlace & { readonly name: string })[];
  readonly schedules: readonly (EncodingSettings & { readonly name: string; readonly store: string })[];
}

/** The arguments of `chooseEncoding` that describe where a backup goes. */
export interface Destination {
  /** Undefined if no store is defined there. */
  readonly store: EncodingSettings | undefined;
  readonly others: readonly KeyHolder[];
}

/**
 * Finds the settings of a store, whether it is given by its name or by any spelling of its URL. `others` are the stores
 * that encrypt at that place or, if there are none, the schedules that do.
 */
export function describeDestination(
  target: StorePlace & { readonly name?: string | undefined },
  { stores, schedules }: EncodingDefinitions,
): Destination {
  const there = storesAt(target, stores);
  const ofStores = keyHolders('store', there);
  const writers = schedules.filter(({ store }) => there.some(({ name }) => name === store));
  // A URL may match several stores, so none of them decides the key alone.
  const byUrl = there[0] && { compress: there[0].compress };
  return {
    store: stores.find(({ name }) => name === target.name) ?? byUrl,
    others: ofStores.length > 0 ? ofStores : keyHolders('schedule', writers),
  };
}

/** Whether a store at this place, or a schedule that writes there, was set up with `--no-encryption`. */
export function isEncryptionTurnedOff(
  target: StorePlace & { readonly name?: string | undefined },
  { stores, schedules }: EncodingDefinitions,
): boolean {
  const there = storesAt(target, stores);
  const writers = schedules.filter(({ store }) => there.some(({ name }) => name === store));
  return [...there, ...writers].some(({ encryptTo }) => encryptTo?.length === 0);
}

export function keyHolders(
  kind: 'store' | 'schedule',
  definitions: readonly (EncodingSettings & { readonly name: string })[],
): KeyHolder[] {
  return definitions.flatMap(({ name, encryptTo = [] }) =>
    encryptTo.length === 0 ? [] : [{ title: `${kind} ${name}`, encryptTo }],
  );
}
