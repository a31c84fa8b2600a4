import { createdSecondsOf } from '../../../core/kubernetes/created-seconds.ts';
import { isObject } from '../../../core/kubernetes/decode-message.ts';
import { decodeObject } from '../../../core/kubernetes/object.ts';
import type { LiveKey } from '../../../core/protocol/key-records.ts';

/** A key as it is listed. A running etcd tells only name and revisions of what nobody wants the value of. */
export interface ListedKey extends LiveKey {
  readonly version?: number;
  /** Hexadecimal, as etcdctl prints it. */
  readonly lease?: string | undefined;
  readonly valueBytes?: number;
}

export interface KeyWithValue extends ListedKey {
  readonly value: Buffer;
}

/** The keys of a snapshot or of the running etcd, as of one revision. The same commands read both. Names are latin1, a character for each byte. */
export interface KeyReader {
  /** As people know it: `backup.db`, `etcd on cp1`. */
  readonly title: string;
  /** Keys that begin with one of the prefixes, ascending. */
  keys(prefixes: readonly string[]): AsyncIterable<ListedKey>;
  keysWithValues(prefixes: readonly string[]): AsyncIterable<KeyWithValue>;
  /** The same, with the time of creation, RFC 3339, or why it cannot be told. */
  keysWithTimes(prefixes: readonly string[]): AsyncIterable<ListedKey & { readonly created: string }>;
  /** The same keys with their values, of what `keys` has listed. */
  withValues(listed: readonly ListedKey[]): AsyncIterable<KeyWithValue>;
  /** Of these keys the one that was changed last. */
  find(keys: readonly string[]): Promise<KeyWithValue | undefined>;
  /** A command to paste that looks into the same keys. */
  command(verb: 'ls' | 'get' | 'keys', words: readonly string[]): string;
}

export function keyText({ key }: Pick<LiveKey, 'key'>): string {
  return Buffer.from(key, 'latin1').toString('utf8');
}

/** As keys are kept: a character for each byte. */
export function keyBytes(text: string): string {
  return Buffer.from(text, 'utf8').toString('latin1');
}

/** When an object was created, RFC 3339; for what is encrypted or no object, why it cannot be told. */
export function createdText(value: Buffer): string {
  // Of most objects that is all there is to read.
  const seconds = createdSecondsOf(value, 0, value.length);
  if (seconds !== undefined) return createdAt(seconds);
  const stored = decodeObject(value);
  if (stored.form === 'other') return stored.why;
  if (stored.form === 'encrypted')
    return `encrypted by ${stored.encryption.provider} with key ${stored.encryption.keyName ?? 'unknown'}`;
  const { metadata } = stored.object;
  const created = isObject(metadata) ? metadata['creationTimestamp'] : undefined;
  return typeof created === 'string' ? created : '';
}

/** @param seconds since 1970. */
export function createdAt(seconds: number): string {
  return `${new Date(seconds * 1000).toISOString().slice(0, -5)}Z`;
}
