/** Finds the key for `put` or `del`, works out the risks of the change and of its undo, and makes the change. */
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import { keyApi } from '../../../core/api/routes/keys.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, Failure, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import { activeEncryptionProvider } from '../../../core/data/keyspace/decryptable.ts';
import type { KeyInspection } from '../../../core/data/keyspace/key-facts.ts';
import { parseEncryptedValueHeader } from '../../../core/data/kubernetes/encryption.ts';
import { parseObjectKey, resourceKeyPrefixes, type ParsedObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { decodeObject } from '../../../core/data/kubernetes/object.ts';
import { resolveResourceName } from '../custom-resources.ts';
import type { LiveKeyReader } from '../live-keys.ts';
import { decodeKeyAsUtf8, encodeKeyAsByteString, type KeyWithValue, type ListedKey } from '../reader.ts';
import { objectFromArguments, resolveKey, type KeyArguments } from '../resolve-key.ts';
import { predictKeyChangeCascade, type DeletionCascade } from './cascade.ts';
import { keyChangeRisks } from './dangers.ts';
import { oldValueFileKind, oldValueFileName } from './old-value-file.ts';
import { OwnerLookup } from './stored-owners.ts';
import { explainUnreadableValue, type ProposedValue, type ResourceContext } from './unreadable-value.ts';

/** @throws {Failure} `nothing-found`: there is nothing to delete, or the user names an object that doesn't exist. */
export async function findKey(
  reader: LiveKeyReader,
  options: KeyArguments & { readonly flags: { readonly hex?: boolean } },
  mayCreate: boolean,
): Promise<{ readonly key: string; readonly currentEntry: KeyWithValue | undefined }> {
  const { target, name, flags } = options;
  const key = flags.hex === true ? Buffer.from(target, 'hex').toString('latin1') : encodeKeyAsByteString(target);
  const currentEntry = flags.hex === true ? await reader.find([key]) : await resolveKey(reader, options);
  if (currentEntry !== undefined) return { key: currentEntry.key, currentEntry };
  if (
    mayCreate &&
    (flags.hex === true ||
      (flags.namespace === undefined && !(await isObjectReference(target, reader, flags.etcdPrefix))))
  ) {
    return { key, currentEntry };
  }
  throw new Failure({
    reason: 'nothing-found',
    what: `etcd has no ${target} ${name ?? ''}`.trim(),
    next: mayCreate
      ? `to create an object, give its whole key: ${flags.etcdPrefix}/RESOURCE/NAMESPACE/NAME`
      : advise`$ kubectl etcd ls`,
  });
}

/**
 * Whether the argument names an object of a known resource, like `deploy/cart`, rather than a raw key, like `foo` or
 * `foo/bar`.
 */
async function isObjectReference(target: string, reader: LiveKeyReader, etcdPrefix: string): Promise<boolean> {
  const object = objectFromArguments({ target, name: undefined, flags: { etcdPrefix } });
  return object !== undefined && (await resolveResourceName(reader, object.alias, etcdPrefix)) !== undefined;
}

/**
 * Returns command-line arguments that name exactly this key. Uses --hex if the text is ambiguous or wouldn't survive
 * being copied from a terminal.
 */
export async function argumentsForKey(
  key: string,
  reader: LiveKeyReader,
  etcdPrefix: string,
): Promise<readonly string[]> {
  const text = decodeKeyAsUtf8({ key });
  const isSafeAsText =
    !/^-|[\p{C}\p{Zl}\p{Zp}\ufffd]/u.test(text) && !(await isObjectReference(text, reader, etcdPrefix));
  return isSafeAsText ? [text] : ['--hex', Buffer.from(key, 'latin1').toString('hex')];
}

interface RequestedChange {
  /** The key as latin1, one character per byte. */
  readonly key: string;
  /** The current value, decrypted if the node has the encryption key. */
  readonly currentEntry: KeyWithValue | undefined;
  /** The new value, or undefined to delete the key. */
  readonly value: Buffer | undefined;
  readonly flags: {
    readonly file?: string;
    readonly encrypt?: boolean;
    readonly lease?: string;
    readonly etcdPrefix: string;
  };
}

interface KeyChangeInspection extends DeletionCascade {
  /** The bytes to store. */
  readonly value: Buffer | undefined;
  readonly isEncryptedHere: boolean;
  /** The bytes that are stored now, and the name of the file for them. */
  readonly backup: { readonly value: Buffer; readonly file: string } | undefined;
  /** Whether the undo will need --allow-dangerous. */
  readonly isUndoDangerous: boolean;
}

const timeoutMs = 15_000;
const maxSamples = 3;

/**
 * Works out what `put` or `del` would store, how to undo the change, and the risks of both. Changes nothing.
 * @throws {Failure} `key-changed`, `cannot-encrypt`.
 */
export async function inspectChange(
  change: RequestedChange,
  reader: LiveKeyReader,
  signal: AbortSignal,
): Promise<KeyChangeInspection> {
  const { key, currentEntry, value: newValue, flags } = change;
  const { etcdPrefix } = flags;
  const keyText = decodeKeyAsUtf8(change);
  const objectKey = parseObjectKey(keyText, etcdPrefix);
  const savedFileKind = oldValueFileKind(flags.file, keyText);
  const isPlaintext = newValue !== undefined && parseEncryptedValueHeader(newValue) === undefined;
  // `put` and `del` now save old values exactly as stored, but the first release saved them decrypted. Such a file must
  // be encrypted again.
  const encryptAs =
    isPlaintext && (flags.encrypt === true || savedFileKind === 'value') ? objectKey?.resource : undefined;
  // Refuse before the user is asked, and before the old value is saved.
  await reader.session.assertSameProtocol(signal);
  const request = keyApi.inspect.request({ body: { key, value: newValue?.toString('base64'), encryptAs } });
  const facts = await reader.session.ask(request, { timeoutMs, signal });
  if (facts.stored?.modRevision !== currentEntry?.modRevision) {
    throw refusalFailure({
      reason: 'key-changed',
      what: 'another client has just changed this key',
      next: advise`${nothingTouched}; run this again`,
    });
  }
  const provider = objectKey && activeEncryptionProvider(objectKey.resource, facts.encryption ?? undefined)?.provider;
  const encrypted = fromBase64(facts.encrypted);
  const mustEncrypt = flags.encrypt === true ? isPlaintext : encryptAs !== undefined && provider !== undefined;
  if (mustEncrypt && encrypted === undefined) throw cannotEncryptFailure(facts, provider);

  const resourceContext = objectKey && (await readResourceContext(objectKey, facts, { reader, etcdPrefix }));
  const findDangers = async (value: ProposedValue | undefined) => {
    const whyUnreadable = value && resourceContext && explainUnreadableValue(value, resourceContext);
    const risks = await keyChangeRisks({ key: keyText, value: value?.decrypted ?? value?.stored, etcdPrefix }, reader);
    return whyUnreadable === undefined ? risks : [...risks, whyUnreadable];
  };
  const proposedValue = newValue && {
    stored: encrypted ?? newValue,
    decrypted: encrypted === undefined ? fromBase64(facts.decrypted) : newValue,
    isOldValue: savedFileKind !== undefined,
  };
  const storedValue = fromBase64(facts.stored?.value) ?? currentEntry?.value;
  const decrypted =
    storedValue !== undefined && currentEntry?.value.equals(storedValue) === false ? currentEntry.value : undefined;
  const isUnexpectedlyPlaintext =
    storedValue !== undefined && provider !== undefined && parseEncryptedValueHeader(storedValue) === undefined;
  const ownerLookup = new OwnerLookup(reader, etcdPrefix);
  const newPlaintext = proposedValue?.decrypted ?? proposedValue?.stored;
  const cascade = await predictKeyChangeCascade(
    { key, oldValue: currentEntry?.value, value: newPlaintext },
    ownerLookup,
  );
  const undoCascade = await predictKeyChangeCascade(
    { key, oldValue: newPlaintext, value: currentEntry?.value },
    ownerLookup,
  );
  return {
    value: proposedValue?.stored,
    isEncryptedHere: encrypted !== undefined,
    backup: currentEntry && {
      value: storedValue ?? currentEntry.value,
      file: oldValueFileName(keyText, currentEntry.modRevision, isUnexpectedlyPlaintext),
    },
    dangers: [...(await findDangers(proposedValue)), ...cascade.dangers],
    warnings: cascade.warnings,
    isUndoDangerous:
      undoCascade.dangers.length > 0 ||
      (await findDangers(storedValue && { stored: storedValue, decrypted, isOldValue: true })).length > 0,
  };
}

async function readResourceContext(
  parsedKey: ParsedObjectKey,
  { encryption }: KeyInspection,
  { reader, etcdPrefix: prefix }: { readonly reader: LiveKeyReader; readonly etcdPrefix: string },
): Promise<ResourceContext> {
  const sampleKeys: ListedKey[] = [];
  for await (const key of reader.keys(
    resourceKeyPrefixes({ alias: parsedKey.resource, namespace: undefined, prefix }).slice(0, 1),
  )) {
    if (sampleKeys.push(key) === maxSamples) break;
  }
  const samples = await Array.fromAsync(reader.withValues(sampleKeys), ({ value }) => decodeObject(value));
  const crdEntry = await reader.find([
    encodeKeyAsByteString(`${prefix}/apiextensions.k8s.io/customresourcedefinitions/${parsedKey.resource}`),
  ]);
  const definition = crdEntry && decodeObject(crdEntry.value);
  return {
    name: parsedKey,
    encryption,
    samples,
    definition: definition !== undefined && 'object' in definition ? definition.object : undefined,
  };
}

function cannotEncryptFailure({ encryption }: KeyInspection, provider: string | undefined): Failure {
  const refusal = (why: string, next: Message) =>
    refusalFailure({
      reason: 'cannot-encrypt',
      what: 'cannot encrypt the new value',
      why,
      next: advise`${nothingTouched}; ${next}`,
    });
  const kubectlAdvice = 'write the object with kubectl';
  if (encryption === undefined) {
    return refusal('this node has no readable encryption configuration of an API server', kubectlAdvice);
  }
  if (provider === undefined) return refusal('the API server does not encrypt this key', 'leave out --encrypt');
  return refusal(`the key of provider ${provider} is not available on the node`, kubectlAdvice);
}

function fromBase64(text: string | undefined): Buffer | undefined {
  return text === undefined ? undefined : Buffer.from(text, 'base64');
}

/** Changes the key, unless another client has modified it meanwhile. @returns the new revision. */
export async function sendChange(
  { key, currentEntry, value, flags }: RequestedChange,
  reader: LiveKeyReader,
  signal: AbortSignal,
): Promise<number> {
  const body: BodyOf<typeof keyApi.change> = {
    key,
    seenRevision: currentEntry?.modRevision ?? 0,
    value: value?.toString('base64'),
    keepsLease: currentEntry?.lease !== undefined,
    lease: flags.lease?.toLowerCase(),
  };
  return (await reader.session.ask(keyApi.change.request({ body }), { timeoutMs, signal })).revision;
}
