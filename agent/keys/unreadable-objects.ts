import { readKeyValueStream } from '../../core/database/key-value-stream.ts';
import { Failure, catchFailure } from '../../core/failure.ts';
import { AtRestEncryptionKeys } from '../../core/keyspace/decrypt.ts';
import { defaultPrefix, parseObjectKey } from '../../core/kubernetes/key-name.ts';
import { decodeObject } from '../../core/kubernetes/object.ts';
import type { UnreadableObjects } from '../../core/protocol/inspection.ts';
import { readEncryptionFile } from '../api-server/encryption-config.ts';
import { openLiveKeyStream } from '../etcd/live-keys.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import type { HostNode } from '../host/fs/root.ts';
import { keysReply } from '../serve/stream-replies.ts';

/** Time limit, so that a large database doesn't delay the diagnosis. */
const scanForMs = 5_000;
const mostListed = 20;
/** The prefix of CBOR values. Newer API servers can store CBOR, which we don't decode. */
const cborMagic = Buffer.from([0xd9, 0xd9, 0xf7]);

/** Finds objects that the API server certainly cannot decode or decrypt. Returns their keys, never their values. */
export async function findUnreadableObjects(
  own: MemberEndpoint,
  host: HostNode,
  signal: AbortSignal,
): Promise<UnreadableObjects> {
  const { node } = host;
  const file = await catchFailure(readEncryptionFile(host));
  const atRest = file instanceof Failure ? undefined : new AtRestEncryptionKeys(file?.text ?? '');
  const read = async (wanted: { prefixes: string[] } | { keys: string[] }) => {
    const keys = await openLiveKeyStream(own, { node, wanted: { ...wanted, values: true }, signal });
    const { bytes } = keysReply(keys, node) as { readonly bytes: AsyncIterable<Buffer> };
    return readKeyValueStream(bytes, { what: 'the list of keys', node });
  };
  const found: UnreadableObjects = { objects: [], count: 0, isComplete: true };
  // If this namespace is missing, Kubernetes doesn't store its objects under this prefix.
  let isKubernetes = false;
  for await (const { value } of await read({ keys: [`${defaultPrefix}/namespaces/kube-system`] }))
    isKubernetes = decodeObject(value).form !== 'other';
  if (!isKubernetes) return found;
  const endMs = performance.now() + scanForMs;
  for await (const { key, value } of await read({ prefixes: [`${defaultPrefix}/`] })) {
    if (performance.now() > endMs) return { ...found, isComplete: false };
    const bytes = Buffer.from(key, 'latin1');
    const why = whyUnreadable(bytes, value, atRest);
    const resource = why && parseObjectKey(bytes.toString(), defaultPrefix)?.resource;
    if (why === undefined || resource === undefined) continue;
    found.count += 1;
    if (found.objects.length === mostListed) continue;
    const lacksKey = decodeObject(atRest?.decrypt(bytes, value) ?? value).form === 'encrypted';
    found.objects.push({ key: bytes.toString(), resource, why, lacksKey });
  }
  return found;
}

/** @param atRest undefined if the API server's keys are unknown. */
export function whyUnreadable(
  key: Buffer,
  value: Buffer,
  atRest: AtRestEncryptionKeys | undefined,
): string | undefined {
  const plain = atRest?.decrypt(key, value) ?? value;
  const stored = decodeObject(plain);
  if (stored.form === 'other') return plain.subarray(0, 3).equals(cborMagic) ? undefined : stored.why;
  if (stored.form !== 'encrypted' || atRest === undefined) return undefined;
  const { provider, keyName = 'unknown' } = stored.encryption;
  if (provider === 'kms') return undefined;
  return `it is encrypted by ${provider} with key ${keyName}, and the API server has no key that decrypts it`;
}
