import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { decodeObject } from '../../core/data/kubernetes/object.ts';
import type { CommandInput, ClusterAccessFlags } from '../connect/context.ts';
import { decodeViaApiServer } from '../keys/decode-via-server.ts';
import { decodeKeyAsUtf8, type KeyWithValue, type ListedKey } from '../keys/reader.ts';
import { prepareForCreate, withFieldValue, type ObjectToApply } from './put-back-form.ts';

/** An object from a snapshot or an older revision. */
export interface ObjectToRestore {
  readonly resource: string;
  readonly key: string;
  /** The stored object, including its old UID and status, as far as this program can decode it. */
  readonly object: ObjectToApply;
  /** Fields that only the API server can decode. */
  readonly unknownFields: readonly string[];
  /** Why the object cannot be put back at all. */
  readonly unreadable: Failure | undefined;
  /**
   * Returns the form to apply, with all fields. This is deferred because the API server can decode an object only once
   * its namespace exists.
   */
  readonly complete: () => Promise<ObjectToApply>;
  /** Why the object is not put back along with its namespace. */
  readonly skipReason?: string;
  /** Set if it is skipped because Kubernetes recreates it. */
  readonly isRecreated?: true;
  /** The volume that a claim was bound to. */
  readonly volume?: ObjectToRestore;
  /**
   * Set if this object is included only because the object that the user named needs it. A dependency is never
   * overwritten.
   */
  readonly isDependency?: boolean;
  /** Printed when the object is created. */
  readonly notes?: readonly string[];
  /** What will be missing if the object is created from this state. Any entry makes the command fail. */
  readonly caveats?: readonly string[];
}

export interface DecodeContext extends CommandInput<ClusterAccessFlags & { readonly etcdPrefix: string }> {
  /** Set if the state was reconstructed from history. */
  readonly history?: {
    /**
     * The revision being restored. An object may have a later revision: if its earlier state is missing, we use the
     * version that marked it for deletion.
     */
    readonly revision: number;
    readonly caveatsOf: (key: string) => readonly string[] | undefined;
    /** A later value of an object whose value at `revision` is unknown. */
    readonly laterValueOf: (key: ListedKey) => Buffer | undefined;
  };
}

export function objectDisplayName({ resource, object }: Pick<ObjectToRestore, 'resource' | 'object'>): string {
  return `${resource}/${object.metadata.name}`;
}

/**
 * Decodes a stored object. Undefined if the key doesn't belong to a Kubernetes object.
 * @param key the key and its value. `unread`, if set, says why the API server could not decode the value.
 */
export function decodeObjectToRestore(
  key: KeyWithValue & { readonly unread?: string },
  { flags, context, history }: DecodeContext,
): ObjectToRestore | undefined {
  const keyText = decodeKeyAsUtf8(key);
  const parsedKey = parseObjectKey(keyText, flags.etcdPrefix);
  if (parsedKey === undefined) return undefined;
  const { resource } = parsedKey;
  const storedValue = decodeObject(key.value);
  if (storedValue.form === 'other' || storedValue.form === 'encrypted') {
    const metadata = { name: parsedKey.name, ...omitUndefined({ namespace: parsedKey.namespace }) };
    const why =
      storedValue.form === 'encrypted'
        ? `it is encrypted at rest by ${storedValue.encryption.provider}`
        : storedValue.why;
    const readFailure =
      history !== undefined && key.value.length === 0
        ? new Failure({
            reason: 'history-incomplete',
            what: `no backup or etcd log has the value of ${keyText}`,
            why: 'it was last written before the oldest log begins, and no backup that was searched has it',
            next: 'if another store has backups, add --store STORE',
          })
        : new Failure({
            reason: storedValue.form === 'encrypted' ? 'value-encrypted' : 'value-undecodable',
            what: `cannot read ${keyText}`,
            why: key.unread === undefined ? why : `${why}; ${key.unread}`,
            next: 'to get this object back, restore the whole snapshot',
          });
    const object = { apiVersion: '', kind: '', metadata };
    return {
      resource,
      key: keyText,
      object,
      unknownFields: [],
      unreadable: readFailure,
      complete: () => Promise.reject(readFailure),
    };
  }
  const { environment, signal } = context;
  const next = 'you can also get this object back by restoring the whole snapshot';
  const object = {
    metadata: { name: parsedKey.name },
    ...storedValue.object,
    apiVersion: storedValue.apiVersion,
    kind: storedValue.kind,
  };
  const isMarkedForDeletion = history !== undefined && key.modRevision > history.revision;
  return {
    resource,
    key: keyText,
    object: isMarkedForDeletion ? withFieldValue(object, ['metadata', 'deletionTimestamp'], undefined) : object,
    unknownFields: storedValue.unknown,
    unreadable: undefined,
    complete: async () =>
      prepareForCreate(
        (await decodeViaApiServer(storedValue, key.value, { name: parsedKey, flags, environment, signal, next }))
          .object,
      ),
    ...omitUndefined({ caveats: history?.caveatsOf(key.key) }),
  };
}
