/** The request with which `put` and `del` ask an agent about a key and its encryption. */
import * as v from 'valibot';
import { keyChange } from '../../protocol/key-changes.ts';
import { count } from '../../protocol/values.ts';
import { encryptionConfiguration } from './decryptable.ts';

/** POST keyQuestion: keyFacts. Changes nothing. Agents of the first release don't have it. */
export const keyFactsPath = '/v1/key/facts';

export const keyQuestion = v.object({
  key: keyChange.entries.key,
  /** The value that is to be written, in base64. */
  value: v.optional(v.string()),
  /** Set to have a plain value encrypted as the API server would do it for this resource. */
  encryptAs: v.optional(v.string()),
});
export type KeyQuestion = v.InferOutput<typeof keyQuestion>;

/** Values are in base64. */
export const keyFacts = v.object({
  /** The key's value exactly as etcd has it; absent if there is no such key. */
  stored: v.optional(v.object({ value: v.string(), modRevision: count })),
  /** The configuration of this node's API server: null if it encrypts nothing, absent if unknown. */
  encryption: v.nullish(encryptionConfiguration),
  /** The plain form of an encrypted new value, if this node has the key. */
  decrypted: v.optional(v.string()),
  /** The answer to `encryptAs`, if this node has the key. */
  encrypted: v.optional(v.string()),
});
export type KeyFacts = v.InferOutput<typeof keyFacts>;
