import type { Message } from '../../core/base/errors/advice.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { isObject } from '../../core/data/kubernetes/decode-message.ts';
import type { Json } from '../../core/data/kubernetes/exact-json.ts';
import { parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { decodeObject } from '../../core/data/kubernetes/object.ts';
import type { CommandContext, ConnectionFlags } from '../connect/context.ts';
import { formatValue } from '../report/output.ts';
import { decodeKeyAsUtf8, type KeyWithValue } from './reader.ts';
import { toLikelyApiVersion } from './served-version.ts';

export interface ObjectFlags extends ConnectionFlags {
  readonly showManagedFields?: boolean;
  readonly viaServer?: boolean;
  readonly etcdPrefix: string;
}

/**
 * Formats an object as kubectl does.
 * @param options.title the name as typed, such as `deployment/cart`.
 * @param options.rawCommand builds a command that prints the raw bytes. Only a failure needs it.
 * @throws {Failure} `value-encrypted`, `value-undecodable`.
 */
export async function formatStoredObject(
  key: KeyWithValue,
  options: {
    readonly title: string;
    readonly rawCommand: () => Message;
    readonly format: 'json' | 'yaml';
    readonly flags: ObjectFlags;
    readonly context: CommandContext;
  },
): Promise<string> {
  const { title, flags, context } = options;
  const storedObject = decodeObject(key.value);
  if (storedObject.form === 'encrypted') {
    const { provider, version, keyName, sealedBytes: encryptedBytes } = storedObject.encryption;
    throw new Failure({
      reason: 'value-encrypted',
      what: `${title} is encrypted at rest`,
      why: `it was encrypted by ${provider} ${version} with key ${JSON.stringify(keyName ?? 'unknown')} of the API server's encryption configuration, ${encryptedBytes} bytes`,
      next: advise`to read the object, restore the snapshot to a cluster whose API server has that key; to print the bytes as stored: ${options.rawCommand()}`,
    });
  }
  // Treat other programs' JSON as text. Printing it as an object would rewrite its numbers and hide its key.
  if (storedObject.form === 'other' || (storedObject.form === 'json' && storedObject.kind === '')) {
    throw new Failure({
      reason: 'value-undecodable',
      what: `cannot decode ${title}`,
      why: storedObject.form === 'other' ? storedObject.why : 'its JSON has no kind, so it is not a Kubernetes object',
      next: advise`to print the bytes as stored: ${options.rawCommand()}`,
    });
  }
  const { object, unknown: unknownFields } =
    flags.viaServer === true ? await decodeOnServer(storedObject) : storedObject;
  if (unknownFields.length > 0) {
    const hint = flags.viaServer === true ? '' : '; --via-server asks an API server';
    context.terminal.doubt(`fields unknown to this program, shown by number: ${unknownFields.join(', ')}${hint}`);
  }
  return formatValue(
    toKubectlFormat(toLikelyApiVersion(object), key, flags.showManagedFields === true),
    options.format,
  );

  async function decodeOnServer(decoded: Exclude<typeof storedObject, { form: 'encrypted' | 'other' }>) {
    const parsedKey = parseObjectKey(decodeKeyAsUtf8(key), flags.etcdPrefix);
    if (parsedKey === undefined) return decoded;
    // Imported lazily, because only this path needs the kubeconfig.
    const { decodeViaApiServer } = await import('./decode-via-server.ts');
    const { environment, signal } = context;
    const next = 'omit --via-server: unknown fields are then shown by number';
    return await decodeViaApiServer(decoded, key.value, { name: parsedKey, flags, environment, signal, next });
  }
}

/** Matches kubectl's output: adds resourceVersion from etcd's revision, sorts fields, and hides managedFields. */
function toKubectlFormat(
  object: Readonly<Record<string, Json>>,
  key: KeyWithValue,
  showManagedFields: boolean,
): object {
  const metadata = isObject(object['metadata'])
    ? { ...object['metadata'], resourceVersion: String(key.modRevision) }
    : undefined;
  if (metadata !== undefined && !showManagedFields) delete (metadata as Record<string, Json>)['managedFields'];
  return Object(sortKeys(metadata === undefined ? { ...object } : { ...object, metadata })) as object;
}

function sortKeys(value: Json): Json {
  if (Array.isArray(value)) return value.map(sortKeys);
  if (!isObject(value)) return value;
  const result = Object.create(null) as Record<string, Json>;
  for (const key of Object.keys(value).sort()) result[key] = sortKeys(value[key] ?? null);
  return result;
}
