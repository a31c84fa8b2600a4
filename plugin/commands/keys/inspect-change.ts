/** Works out what `put` or `del` would store, how to undo it, and the risks of both. Changes nothing. */
import { advise, Failure, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import { activeEncryptionProvider } from '../../../core/keyspace/decryptable.ts';
import {
  keyInspection,
  keyInspectionPath,
  type KeyInspection,
  type KeyInspectionRequest,
} from '../../../core/keyspace/key-facts.ts';
import { parseEncryptedValueHeader } from '../../../core/kubernetes/encryption.ts';
import { resourceKeyPrefixes, parseObjectKey, type ParsedObjectKey } from '../../../core/kubernetes/key-name.ts';
import { decodeObject } from '../../../core/kubernetes/object.ts';
import { nodeStateReply } from '../../../core/operation/messages.ts';
import { operationPath } from '../../../core/operation/paths.ts';
import { upgradeAgentsAdvice } from '../../../core/upgrade-advice.ts';
import type { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyWithValue, type ListedKey } from '../../keys/reader.ts';
import { predictKeyChangeCascade } from './cascade.ts';
import { keyChangeRisks } from './dangers.ts';
import { oldValueFileName, oldValueFileKind } from './old-value-file.ts';
import { OwnerLookup } from './stored-owners.ts';
import { explainUnreadableValue, type ProposedValue, type ResourceContext } from './unreadable-value.ts';

export interface RequestedChange {
  /** The key as latin1, one character per byte. */
  readonly key: string;
  /** The current value, decrypted if the node has the encryption key. */
  readonly before: KeyWithValue | undefined;
  /** The new value, or undefined to delete the key. */
  readonly value: Buffer | undefined;
  readonly flags: {
    readonly file?: string;
    readonly encrypt?: boolean;
    readonly lease?: string;
    readonly etcdPrefix: string;
  };
}

export interface KeyChangeInspection {
  /** The bytes to store. */
  readonly value: Buffer | undefined;
  readonly isEncryptedHere: boolean;
  /** The bytes that are stored now, and where to save them. */
  readonly old: { readonly value: Buffer; readonly file: string } | undefined;
  /** An old agent cannot attach a key to a lease. */
  readonly canSetLease: boolean;
  readonly dangers: readonly string[];
  readonly warnings: readonly string[];
  /** Whether the undo will need --allow-dangerous. */
  readonly isUndoDangerous: boolean;
}

const timeoutMs = 15_000;
const mostSamples = 3;

/** @throws {Failure} `key-changed`, `cannot-encrypt`; `unknown-request` if the agent is too old for --lease or --encrypt. */
export async function inspectChange(
  change: RequestedChange,
  reader: LiveKeyReader,
  signal: AbortSignal,
): Promise<KeyChangeInspection> {
  const { key, before, value: given, flags } = change;
  const { etcdPrefix } = flags;
  const text = decodeKeyAsUtf8(change);
  const name = parseObjectKey(text, etcdPrefix);
  const saved = oldValueFileKind(flags.file, text);
  const isPlain = given !== undefined && parseEncryptedValueHeader(given) === undefined;
  // `put` and `del` now save old values exactly as stored, but the first release saved them decrypted. Such a file must
  // be encrypted again.
  const encryptAs = isPlain && (flags.encrypt === true || saved === 'value') ? name?.resource : undefined;
  const { facts, isOldAgent } = await askAgent({ key, value: given?.toString('base64'), encryptAs });
  if (!isOldAgent && facts.stored?.modRevision !== before?.modRevision)
    throw refusalFailure({
      reason: 'key-changed',
      what: 'another client has just changed this key',
      next: advise`${nothingTouched}; run this again`,
    });
  const provider = name && activeEncryptionProvider(name.resource, facts.encryption ?? undefined)?.provider;
  const encrypted = fromBase64(facts.encrypted);
  const mustEncrypt = flags.encrypt === true ? isPlain : encryptAs !== undefined && provider !== undefined;
  if (mustEncrypt && encrypted === undefined) throw cannotEncrypt(facts, provider, isOldAgent);

  const around = name && (await surroundingsOf(name, facts, { reader, etcdPrefix }));
  const dangersIn = async (value: ProposedValue | undefined) => {
    const unreadable = value && around && explainUnreadableValue(value, around);
    const others = await keyChangeRisks({ key: text, value: value?.decrypted ?? value?.stored, etcdPrefix }, reader);
    return unreadable === undefined ? others : [...others, unreadable];
  };
  const value = given && {
    stored: encrypted ?? given,
    decrypted: encrypted === undefined ? fromBase64(facts.decrypted) : given,
    isOldValue: saved !== undefined,
  };
  const stored = fromBase64(facts.stored?.value) ?? before?.value;
  const decrypted = stored !== undefined && before?.value.equals(stored) === false ? before.value : undefined;
  const looksPlain = stored !== undefined && provider !== undefined && parseEncryptedValueHeader(stored) === undefined;
  const inexact = `the agent on ${reader.session.node} is too old to save the old value encrypted; to update it: kubectl etcd install`;
  const owners = new OwnerLookup(reader, etcdPrefix);
  const plain = value?.decrypted ?? value?.stored;
  const cascade = await predictKeyChangeCascade({ key, before: before?.value, value: plain }, owners);
  const ofUndo = await predictKeyChangeCascade({ key, before: plain, value: before?.value }, owners);
  return {
    value: value?.stored,
    isEncryptedHere: encrypted !== undefined,
    old: before && {
      value: stored ?? before.value,
      file: oldValueFileName(text, before.modRevision, looksPlain && !isOldAgent),
    },
    canSetLease: !isOldAgent,
    dangers: [...(await dangersIn(value)), ...cascade.dangers, ...(looksPlain && isOldAgent ? [inexact] : [])],
    warnings: cascade.warnings,
    isUndoDangerous:
      ofUndo.dangers.length > 0 || (await dangersIn(stored && { stored, decrypted, isOldValue: true })).length > 0,
  };

  async function askAgent(
    json: KeyInspectionRequest,
  ): Promise<{ readonly facts: KeyInspection; readonly isOldAgent: boolean }> {
    const { session } = reader;
    try {
      const send = { method: 'POST', json } as const;
      return {
        facts: await session.get(keyInspectionPath, keyInspection, { timeoutMs, signal, send }),
        isOldAgent: false,
      };
    } catch (thrown) {
      // An old agent would silently ignore the lease.
      if (!(thrown instanceof Failure) || thrown.reason !== 'unknown-request' || flags.lease !== undefined)
        throw thrown;
      const { encryption } =
        name === undefined ? {} : await session.get(operationPath.nodeState, nodeStateReply, { timeoutMs, signal });
      return { facts: { encryption }, isOldAgent: true };
    }
  }
}

async function surroundingsOf(
  name: ParsedObjectKey,
  { encryption }: KeyInspection,
  { reader, etcdPrefix: prefix }: { readonly reader: LiveKeyReader; readonly etcdPrefix: string },
): Promise<ResourceContext> {
  const listed: ListedKey[] = [];
  for await (const key of reader.keys(
    resourceKeyPrefixes({ typed: name.resource, namespace: undefined, prefix }).slice(0, 1),
  ))
    if (listed.push(key) === mostSamples) break;
  const samples = await Array.fromAsync(reader.withValues(listed), ({ value }) => decodeObject(value));
  const found = await reader.find([
    encodeKeyAsByteString(`${prefix}/apiextensions.k8s.io/customresourcedefinitions/${name.resource}`),
  ]);
  const definition = found && decodeObject(found.value);
  return {
    name,
    encryption,
    samples,
    definition: definition !== undefined && 'object' in definition ? definition.object : undefined,
  };
}

function cannotEncrypt({ encryption }: KeyInspection, provider: string | undefined, isOldAgent: boolean): Failure {
  const [why, next] =
    encryption === undefined
      ? ['this node has no readable encryption configuration of an API server', 'write the object with kubectl']
      : provider === undefined
        ? ['the API server does not encrypt this key', 'leave out --encrypt']
        : provider !== 'kms' && isOldAgent
          ? ['the agent is too old for that', upgradeAgentsAdvice]
          : [`the key of provider ${provider} is not available on the node`, 'write the object with kubectl'];
  return refusalFailure({
    reason: 'cannot-encrypt',
    what: 'cannot encrypt the new value',
    why,
    next: advise`${nothingTouched}; ${next}`,
  });
}

function fromBase64(text: string | undefined): Buffer | undefined {
  return text === undefined ? undefined : Buffer.from(text, 'base64');
}
