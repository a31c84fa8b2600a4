import { isUtf8 } from 'node:buffer';
import { wrongUsage, exitCode, Failure, type ExitCode } from '../../core/base/errors/failure.ts';
import { jsonText } from '../report/output.ts';
import type { Terminal } from '../report/terminal.ts';
import { escapeInvisible, hasInvisibleCharacters } from '../report/text.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyReader, type KeyWithValue, type ListedKey } from './reader.ts';

const linesPerBatch = 500;
const base64Prefix = 'base64:';

/** Streams one line per key, for `snapshot keys` and for `ls` and `get` of raw keys. */
export async function listKeys(options: {
  readonly reader: KeyReader;
  readonly prefix: string;
  readonly withValues: boolean;
  readonly isJson: boolean;
  readonly terminal: Terminal;
  readonly limit?: number;
}): Promise<ExitCode> {
  await options.terminal.printAll(generateKeyLines(options));
  return exitCode.done;
}

/** Stops reading after `limit` keys. */
export async function* firstKeys<Key>(keys: AsyncIterable<Key>, limit: number): AsyncGenerator<Key, void, undefined> {
  let count = 0;
  for await (const key of keys) {
    yield key;
    if ((count += 1) >= limit) return;
  }
}

/** Rejects -n for raw keys, where it would be ignored. @throws {Failure} `wrong-usage`. */
export function assertNoNamespace(prefix: string, namespace: string | undefined): void {
  if (namespace === undefined) return;
  throw wrongUsage(
    `-n cannot be used with the prefix ${prefix}`,
    'name a resource instead of the prefix, or make the namespace part of the prefix',
  );
}

async function* generateKeyLines({
  reader,
  prefix,
  withValues,
  isJson,
  limit = Infinity,
}: Parameters<typeof listKeys>[0]) {
  const prefixes = [encodeKeyAsByteString(prefix)];
  const keys: AsyncIterable<ListedKey | KeyWithValue> = withValues
    ? reader.keysWithValues(prefixes)
    : reader.keys(prefixes);
  let count = 0;
  let text = '';
  for await (const key of limit === Infinity ? keys : firstKeys(keys, limit)) {
    const value = 'value' in key ? formatKeyValue(key.value) : undefined;
    text += isJson ? `${jsonText(keyToJsonOutput(key, value))}\n` : `${formatKeyLine(key, value)}\n`;
    count += 1;
    if (count % linesPerBatch !== 0 && !withValues) continue;
    yield text;
    text = '';
  }
  if (text !== '') yield text;
  if (count > 0) return;
  throw new Failure({
    reason: 'nothing-found',
    what: `${reader.title} has no keys${prefix === '' ? '' : ` that start with ${JSON.stringify(prefix)}`}`,
    ...(prefix === '' ? {} : { next: reader.command('keys', []) }),
  });
}

function formatKeyLine(key: ListedKey, value: string | undefined): string {
  return value === undefined ? formatKey(key) : `${formatKey(key)}\t${quoteIfNeeded(value)}`;
}

/** A key on one line, in a form that no other key has: as it is, as a JSON string, or as `base64:...` if it isn't UTF-8. */
export function formatKey({ key }: Pick<ListedKey, 'key'>): string {
  if (/^[/\w][!-~]*$/.test(key) && !key.startsWith(base64Prefix)) return key;
  const bytes = Buffer.from(key, 'latin1');
  const isText = isUtf8(bytes) && !key.startsWith(base64Prefix);
  return isText ? quoteIfNeeded(bytes.toString('utf8')) : base64Prefix + bytes.toString('base64');
}

/** Turns text into a JSON string if a line would lose or hide part of it, or if it could be mistaken for one. */
export function quoteIfNeeded(text: string): string {
  return /^["\s]|\s$|[\t\n]/.test(text) || hasInvisibleCharacters(text) ? escapeInvisible(JSON.stringify(text)) : text;
}

/** A key and its metadata, for `-o json`. */
export function keyToJsonOutput(key: ListedKey, value: string | undefined): object {
  const { createRevision, modRevision, version, lease, valueBytes } = key;
  return { ...keyFields(key), createRevision, modRevision, version, lease, valueBytes, value };
}

/** A key for `-o json`. A binary key also gets the form that `put --hex` and `del --hex` accept. */
export function keyFields(key: Pick<ListedKey, 'key'>): { readonly key: string; readonly keyHex: string | undefined } {
  const bytes = Buffer.from(key.key, 'latin1');
  return { key: decodeKeyAsUtf8(key), keyHex: isUtf8(bytes) && !bytes.includes(0) ? undefined : bytes.toString('hex') };
}

/** Text as is; binary data, and text that starts like it, as `base64:...`. */
export function formatKeyValue(value: Buffer): string {
  const text = value.toString('utf8');
  const isText = /^[^\p{Cc}\ufffd]*$/u.test(text.replaceAll(/[\t\n\r]/g, '')) && !text.startsWith(base64Prefix);
  return isText ? text : base64Prefix + value.toString('base64');
}
