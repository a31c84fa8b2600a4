/** Turns a stored object into the form that is sent to the API server. Pure. */
import { isObject } from '../../core/data/kubernetes/decode-message.ts';
import { stringifyLosslessJson, type Json } from '../../core/data/kubernetes/exact-json.ts';
import { getStringAtPath, getValueAtPath, type FieldPath } from '../../core/data/kubernetes/fields.ts';
import type { OwnerReference } from '../keys/owner-references.ts';

export type ObjectFields = Record<string, Json>;

/** A Kubernetes object. */
export interface ObjectToApply {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: {
    readonly name: string;
    readonly namespace?: string;
    readonly uid?: string;
    readonly resourceVersion?: string;
    readonly deletionTimestamp?: string;
    readonly finalizers?: readonly string[];
    readonly ownerReferences?: readonly Owner[];
  };
  readonly [field: string]: unknown;
}

export interface Owner extends OwnerReference {
  readonly controller?: boolean;
}

/** Returns a copy with one field set, or removed if `value` is undefined. */
export function withFieldValue(object: ObjectToApply, path: FieldPath, value: unknown): ObjectToApply {
  if (value === undefined && getValueAtPath(object, path) === undefined) return object;
  const setAtPath = (parent: Json | undefined, [name, ...rest]: FieldPath): unknown => {
    if (name === undefined) return value;
    const fields = isObject(parent) ? parent : {};
    const entries = Object.entries({ ...fields, [name]: setAtPath(fields[name], rest) });
    return Object.fromEntries(entries.filter(([, fieldValue]) => fieldValue !== undefined));
  };
  return setAtPath(object as unknown as Json, path) as ObjectToApply;
}

/** Returns a copy that has these fields as they are in `source`. */
export function withCopiedFields(object: ObjectToApply, source: unknown, paths: readonly FieldPath[]): ObjectToApply {
  return paths.reduce((result, path) => withFieldValue(result, path, getValueAtPath(source, path)), object);
}

/** `Job` for the built-in kind, `Job.example.com` for a custom resource of the same name. */
export function groupQualifiedKind({ apiVersion, kind }: Pick<ObjectToApply, 'apiVersion' | 'kind'>): string {
  const [group = ''] = apiVersion.split('/');
  return group.includes('.') ? `${kind}.${group}` : kind;
}

const annotationPaths = (...names: string[]): FieldPath[] => names.map((name) => ['metadata', 'annotations', name]);
const jobLabels = ['controller-uid', 'batch.kubernetes.io/controller-uid', 'job-name', 'batch.kubernetes.io/job-name'];

/**
 * Fields that Kubernetes assigns when an object is created. Their old values would be wrong for both a new and an
 * existing object.
 */
function assignedFields(object: ObjectToApply): readonly FieldPath[] {
  switch (groupQualifiedKind(object)) {
    case 'Job':
      if (getValueAtPath(object, ['spec', 'manualSelector']) === true) return [];
      return [
        ['spec', 'selector'],
        ...jobLabels.map((label) => ['metadata', 'labels', label]),
        ...jobLabels.map((label) => ['spec', 'template', 'metadata', 'labels', label]),
      ];
    case 'Pod':
      return [
        ['spec', 'nodeName'],
        ['spec', 'ephemeralContainers'],
      ];
    case 'Namespace':
      return [['spec']];
    case 'Deployment':
      return annotationPaths('deployment.kubernetes.io/revision');
    case 'DaemonSet':
      return annotationPaths('deprecated.daemonset.template.generation');
    case 'PersistentVolume':
      // If a volume's claimRef has the UID of a deleted claim, Kubernetes releases the volume and applies its reclaim
      // policy.
      return [
        ['spec', 'claimRef', 'uid'],
        ['spec', 'claimRef', 'resourceVersion'],
        ...annotationPaths('pv.kubernetes.io/bound-by-controller'),
      ];
    case 'PersistentVolumeClaim':
      // With the bind-completed annotation, a new claim would become Lost instead of being bound.
      return annotationPaths(
        'pv.kubernetes.io/bind-completed',
        'pv.kubernetes.io/bound-by-controller',
        'volume.kubernetes.io/selected-node',
      );
    case 'VolumeSnapshotContent.snapshot.storage.k8s.io':
      return [
        ['spec', 'volumeSnapshotRef', 'uid'],
        ['spec', 'volumeSnapshotRef', 'resourceVersion'],
        ...annotationPaths(
          'snapshot.storage.kubernetes.io/volumesnapshot-being-created',
          'snapshot.storage.kubernetes.io/volumesnapshot-being-deleted',
        ),
      ];
    default:
      return [];
  }
}

/** Keeps what a user can set: drops the status, and all metadata but the name, labels, annotations, owners and finalizers. */
export function userSettableFields(object: unknown): ObjectToApply {
  const settableFields = ['name', 'namespace', 'labels', 'annotations', 'ownerReferences', 'finalizers'];
  const metadata = Object.fromEntries(
    settableFields
      .map((name) => [name, getValueAtPath(object, ['metadata', name]) ?? undefined])
      .filter(([, value]) => value),
  ) as unknown;
  return withFieldValue(withFieldValue(object as ObjectToApply, ['status'], undefined), ['metadata'], metadata);
}

/** Temporary finalizers, which belong to a particular deletion or to a Job's tracking of its pods. */
const temporaryFinalizers = [
  'foregroundDeletion',
  'orphan',
  'customresourcecleanup.apiextensions.k8s.io',
  'batch.kubernetes.io/job-tracking',
];

function withFinalizers(object: ObjectToApply, finalizers: readonly string[]): ObjectToApply {
  return withFieldValue(
    object,
    ['metadata', 'finalizers'],
    finalizers.length === 0 ? undefined : [...new Set(finalizers)],
  );
}

/** The entries of `managedFields` for the object itself, without those for its status. */
export function nonStatusManagedFields(object: unknown): Json[] {
  const entries = [getValueAtPath(object, ['metadata', 'managedFields']) ?? []].flat();
  return entries.filter((entry) => getStringAtPath(entry, 'subresource') !== 'status');
}

/** Converts a stored object into the form that we send to create it. Its owner references still have the old UIDs. */
export function prepareForCreate(object: Readonly<ObjectFields>): ObjectToApply {
  const settableObject = withCopiedFields(userSettableFields(object), object, [['metadata', 'generateName']]);
  const permanentFinalizers = (settableObject.metadata.finalizers ?? []).filter(
    (finalizer) => !temporaryFinalizers.includes(finalizer),
  );
  const objectToApply = withCopiedFields(
    withFinalizers(settableObject, permanentFinalizers),
    undefined,
    assignedFields(settableObject),
  );
  // Keep a pod's node name only if its creator pinned the pod to that node. In that case a field manager owns
  // `nodeName`; the scheduler never appears as a field manager.
  const isPinned = nonStatusManagedFields(object).some((entry) =>
    getValueAtPath(entry, ['fieldsV1', 'f:spec', 'f:nodeName']),
  );
  return isPinned ? withCopiedFields(objectToApply, object, [['spec', 'nodeName']]) : objectToApply;
}

/**
 * Prepares an object to replace `liveObject`. Keeps the fields that Kubernetes assigned to `liveObject`, and makes the
 * update fail if it has changed since.
 */
export function prepareForReplace(objectToApply: ObjectToApply, liveObject: ObjectToApply): ObjectToApply {
  const kind = groupQualifiedKind(objectToApply);
  const allocatedFields = ['clusterIP', 'clusterIPs', 'healthCheckNodePort'].map((name) => ['spec', name]);
  const isHeadless = (service: ObjectToApply) => getStringAtPath(service, 'spec', 'clusterIP') === 'None';
  const isSameType = getStringAtPath(objectToApply, 'spec', 'type') === getStringAtPath(liveObject, 'spec', 'type');
  const claimDefaults = ['storageClassName', 'volumeName'].map((name) => ['spec', name]);
  // Don't restore Kubernetes' own finalizers, because it adds and removes them as needed.
  const missingFinalizers = (objectToApply.metadata.finalizers ?? []).filter(
    (finalizer) => !/(^|\.)kubernetes\.io\//.test(finalizer),
  );
  return withCopiedFields(
    withFinalizers(objectToApply, [...(liveObject.metadata.finalizers ?? []), ...missingFinalizers]),
    liveObject,
    [
      ...['uid', 'resourceVersion', 'generateName'].map((name) => ['metadata', name]),
      // Keep the live status. A custom resource without a status subresource would otherwise lose its status in the
      // update.
      ['status'],
      ...assignedFields(objectToApply),
      ...(kind === 'Service' && isSameType && isHeadless(objectToApply) === isHeadless(liveObject)
        ? allocatedFields
        : []),
      ...(kind === 'PersistentVolumeClaim'
        ? claimDefaults.filter((path) => getValueAtPath(objectToApply, path) === undefined)
        : []),
    ],
  );
}

/** Lists the fields in which two objects differ, as `spec.replicas: 3 -> 5`. */
export function listFieldDifferences(current: unknown, desired: unknown, path = ''): string[] {
  if (stringifyLosslessJson(current ?? null) === stringifyLosslessJson(desired ?? null)) return [];
  const [currentJson, desiredJson] = [current as Json, desired as Json];
  if (isObject(currentJson) && isObject(desiredJson)) {
    return Object.keys({ ...currentJson, ...desiredJson })
      .sort()
      .flatMap((name) =>
        listFieldDifferences(currentJson[name], desiredJson[name], path === '' ? name : `${path}.${name}`),
      );
  }
  if (Array.isArray(currentJson) && Array.isArray(desiredJson) && currentJson.length === desiredJson.length) {
    return currentJson.flatMap((value, index) => listFieldDifferences(value, desiredJson[index], `${path}[${index}]`));
  }
  return [`${path}: ${abbreviate(current, desired)} -> ${abbreviate(desired, current)}`];
}

/**
 * Lists the fields that we sent, but that are missing or different in the API server's result, because a schema pruned
 * them or a webhook changed them. Ignores fields that the server added.
 */
export function droppedFields(sentValue: unknown, result: unknown, path = ''): string[] {
  const [sentJson, resultJson] = [sentValue as Json | undefined, result as Json | undefined];
  if (sentJson === undefined || sentJson === null) return [];
  if (isObject(sentJson)) {
    return Object.keys(sentJson).flatMap((name) =>
      droppedFields(sentJson[name], getValueAtPath(resultJson, [name]), path === '' ? name : `${path}.${name}`),
    );
  }
  if (!Array.isArray(sentJson)) return listFieldDifferences(sentJson, resultJson, path);
  const items = Array.isArray(resultJson) ? resultJson : [];
  return sentJson.flatMap((item, index) => {
    const droppedPaths = droppedFields(item, items[index], `${path}[${index}]`);
    return droppedPaths.length > 0 && items.some((candidate) => droppedFields(item, candidate).length === 0)
      ? []
      : droppedPaths;
  });
}

/**
 * Hides the values in a Secret's list of changes. This applies to all fields, because a Secret's annotations may
 * contain a copy of its data.
 */
export function redactSecretChanges(object: ObjectToApply, changes: readonly string[]): string[] {
  return changes.map((change) =>
    groupQualifiedKind(object) === 'Secret' ? change.replace(/: .*/s, ': changed') : change,
  );
}

/** Shortens a value to the part where it starts to differ from `otherValue`. */
function abbreviate(value: unknown, otherValue: unknown): string {
  const textOf = (json: unknown) => (json === undefined || json === null ? 'nothing' : stringifyLosslessJson(json));
  const [text, otherText] = [textOf(value), textOf(otherValue)];
  let commonPrefixLength = 0;
  while (commonPrefixLength < text.length && text[commonPrefixLength] === otherText[commonPrefixLength]) {
    commonPrefixLength += 1;
  }
  const visibleText =
    commonPrefixLength > 40 && Math.max(text.length, otherText.length) > 60
      ? `…${text.slice(commonPrefixLength - 20)}`
      : text;
  return visibleText.length > 60 ? `${visibleText.slice(0, 59)}…` : visibleText;
}
