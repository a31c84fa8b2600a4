import { isAlias, isMap, isNode, isScalar, isSeq, type Node, type YAMLMap } from 'yaml';
import { advise, messageOf, refusalFailure, type Failure, nothingTouched } from '../../core/failure.ts';
import { parseBoundedYamlDocument } from '../../core/files/bounded-yaml.ts';
import { findEtcdContainer, parseManifest, type EtcdContainer, type Pod } from './static-manifest.ts';

/** An etcd static manifest as text, as parsed values, and as YAML nodes with source positions. */
export interface ParsedEtcdManifest {
  readonly text: string;
  /** The manifest's path, for messages. */
  readonly file: string;
  readonly container: EtcdContainer;
  /** The container's path in `values`: `spec/containers/0`. */
  readonly containerPath: string;
  readonly containerNode: YAMLMap;
  /** The whole pod as plain values, including unknown fields. */
  readonly values: unknown;
  /** The container's `env` as written, in the same order as the YAML nodes. */
  readonly variables: Pod['spec']['containers'][number]['env'];
  /** Resolves an alias; returns any other node unchanged. */
  readonly follow: (node: unknown) => Node | undefined;
  /**
   * Looks up a key in a map, following aliases. The last duplicate wins, as in the kubelet. Undefined if the key comes
   * from a merge (`<<`).
   */
  readonly valueOf: (map: unknown, key: string) => Node | undefined;
}

/** Replaces the characters from `start` up to `end`. */
export interface TextEdit {
  readonly start: number;
  readonly end: number;
  readonly text: string;
}

/** A placeholder: the node name only affects variable expansion, and our edits never use it. */
const anyNode = 'node';

/** @throws {Failure} `manifest-unreadable`; `manifest-not-editable` if the manifest doesn't run etcd. */
export function parseEtcdManifest(text: string, file: string): ParsedEtcdManifest {
  const pod = parseManifest(Buffer.from(text), file);
  const container = pod === undefined ? undefined : findEtcdContainer(pod, anyNode);
  if (pod === undefined || container === undefined) throw notEditableRefusal(file, 'it does not run etcd');
  const document = parseBoundedYamlDocument(text);
  const follow = (node: unknown): Node | undefined => {
    const target = isAlias(node) && document !== undefined ? node.resolve(document) : node;
    return isNode(target) ? target : undefined;
  };
  const valueOf = (map: unknown, key: string): Node | undefined =>
    isMap(map) ? follow(map.items.findLast((pair) => isScalar(pair.key) && pair.key.value === key)?.value) : undefined;
  const index = pod.spec.containers.findIndex(({ name }) => name === container.name);
  const list = valueOf(valueOf(document?.contents, 'spec'), 'containers');
  const containerNode = isSeq(list) ? follow(list.items[index]) : undefined;
  if (!isMap(containerNode)) throw notEditableRefusal(file, 'its container is not a separate map in it');
  const values: unknown = document?.toJS({ maxAliasCount: 100 });
  return {
    text,
    file,
    container,
    containerPath: `spec/containers/${index}`,
    containerNode,
    values,
    variables: pod.spec.containers[index]?.env ?? [],
    follow,
    valueOf,
  };
}

/** @throws {RangeError} if two edits overlap. */
export function applyEdits(text: string, edits: readonly TextEdit[]): string {
  let edited = '';
  let at = 0;
  for (const edit of [...edits].sort((one, other) => one.start - other.start || one.end - other.end)) {
    if (edit.start < at) throw new RangeError('two edits overlap');
    edited += text.slice(at, edit.start) + edit.text;
    at = edit.end;
  }
  return edited + text.slice(at);
}

/**
 * Applies the edits and reads the manifest again. @throws {Failure} `manifest-not-editable` if anything changed outside the given paths
 * (`spec/containers/0/args`).
 */
export function editManifest(
  before: ParsedEtcdManifest,
  edits: readonly TextEdit[],
  mayChange: readonly string[],
): ParsedEtcdManifest {
  let after: ParsedEtcdManifest;
  try {
    after = parseEtcdManifest(applyEdits(before.text, edits), before.file);
  } catch (thrown) {
    throw notEditableRefusal(before.file, `cannot read the edited manifest: ${messageOf(thrown)}`, thrown);
  }
  const changed = changedPaths(before.values, after.values).find(
    (path) => !mayChange.some((allowed) => path === allowed || path.startsWith(`${allowed}/`)),
  );
  if (changed !== undefined) throw notEditableRefusal(before.file, `${changed} would change too`);
  return after;
}

/** The paths at which two values differ, including keys that only one of them has. */
function changedPaths(one: unknown, other: unknown, path = ''): string[] {
  if (Object.is(one, other)) return [];
  const [fields, others] = [fieldsOf(one), fieldsOf(other)];
  if (fields === undefined || others === undefined || Array.isArray(one) !== Array.isArray(other)) return [path];
  return [...new Set([...fields.keys(), ...others.keys()])].flatMap((key) => {
    const below = path === '' ? key : `${path}/${key}`;
    return fields.has(key) && others.has(key) ? changedPaths(fields.get(key), others.get(key), below) : [below];
  });
}

function fieldsOf(value: unknown): ReadonlyMap<string, unknown> | undefined {
  return typeof value === 'object' && value !== null ? new Map(Object.entries(value)) : undefined;
}

export function notEditableRefusal(file: string, why: string, cause?: unknown, next?: string): Failure {
  return refusalFailure({
    reason: 'manifest-not-editable',
    what: `cannot edit etcd's command in ${file} without changing other parts of the file`,
    why,
    next:
      next ?? advise`write ${file} in plain style, with each word of etcd's command on its own line; ${nothingTouched}`,
    cause,
  });
}
