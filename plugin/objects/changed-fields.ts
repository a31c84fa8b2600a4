/** Describes how two versions of a stored object differ, and never shows a Secret's values. Pure. */
import { parseEncryptedValueHeader } from '../../core/data/kubernetes/encryption.ts';
import { decodeObject, type StoredObject } from '../../core/data/kubernetes/object.ts';
import { formatKeyValue } from '../keys/list-keys.ts';
import { listFieldDifferences, redactSecretChanges, withCopiedFields, type ObjectToApply } from './put-back-form.ts';

const bookkeepingPaths = ['managedFields', 'resourceVersion', 'generation'].map((name) => ['metadata', name]);

/** The decoded object, with its type and metadata filled in. A value written to etcd by hand may lack them. */
export function toKubernetesObject(storedObject: StoredObject): ObjectToApply | undefined {
  if (!('object' in storedObject)) return undefined;
  return {
    metadata: { name: '' },
    ...storedObject.object,
    apiVersion: storedObject.apiVersion,
    kind: storedObject.kind,
  };
}

/** The changed fields, as `spec.replicas: 3 -> 5`, without those that change with every write. */
export function changesBetween(oldObject: ObjectToApply, object: ObjectToApply): string[] {
  const [oldFields, newFields] = [oldObject, object].map((version) =>
    withCopiedFields(version, undefined, bookkeepingPaths),
  );
  return redactSecretChanges(oldObject, redactSecretChanges(object, listFieldDifferences(oldFields, newFields)));
}

/**
 * Like `changesBetween`, for any two values of a key. Returns at least one line.
 * @param resource the key's resource; undefined if the key doesn't belong to Kubernetes.
 */
export function changesBetweenValues(oldValue: Buffer, value: Buffer, resource: string | undefined): string[] {
  const values = [oldValue, value];
  const [oldObject, object] = values.map((bytes) => toKubernetesObject(decodeObject(bytes)));
  if (oldObject !== undefined && object !== undefined) {
    // A value that was written by hand may not say that it is a Secret.
    const type = resource === 'secrets' ? { apiVersion: 'v1', kind: 'Secret' } : {};
    const changes = changesBetween({ ...oldObject, ...type }, { ...object, ...type });
    return changes.length === 0 ? ['only bookkeeping changed'] : changes;
  }
  if (values.some(parseEncryptedValueHeader)) return ['its value is encrypted at rest'];
  // A damaged object may be a Secret, so show only the text of keys outside Kubernetes.
  const [oldText, text] = values.map(formatKeyValue);
  const isText = oldText === oldValue.toString() && text === value.toString();
  return resource === undefined && isText && oldObject === undefined && object === undefined
    ? listFieldDifferences(oldText, text, 'value')
    : [`value: changed (${oldValue.length} -> ${value.length} bytes)`];
}
