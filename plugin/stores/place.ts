/** Parses STORE and SNAPSHOT arguments. Pure. */
import { isAbsolute, sep } from 'node:path';
import { advise, wrongUsageFailure, type Failure } from '../../core/failure.ts';
import { isUrl, validateStoreName } from '../../core/store/store-name.ts';
import { parseDuration } from '../../core/time-flag.ts';
import { splitEntry } from '../../core/unpack/entry-name.ts';

/** A store, given by name or URL. `only` means that none was given, so exactly one must be defined. */
export type StoreLocation =
  | { readonly kind: 'name'; readonly name: string }
  | { readonly kind: 'url'; readonly url: string }
  | { readonly kind: 'only' };

/** A file or a data directory on one node. */
export interface NodeLocation {
  readonly kind: 'node';
  readonly node: string;
  readonly path: string;
}

/** A snapshot file here or on a node, or a snapshot in a store. The name `latest` means this cluster's newest verified one. */
export type SnapshotLocation =
  | { readonly kind: 'file'; readonly file: string }
  | NodeLocation
  | { readonly kind: 'stored'; readonly place: StoreLocation; readonly name: string; readonly entry?: string };

/** Whether the argument has a slash or, on Windows, a backslash. */
export function hasPathSeparator(given: string): boolean {
  return given.includes('/') || given.includes(sep);
}

/**
 * Parses STORE. A path needs a slash or a leading dot, so that a mistyped name never creates a directory.
 * @throws {Failure} `bad-store-name`, exit code 2.
 */
export function parseStoreLocation(given: string | undefined): StoreLocation {
  if (given === undefined) return { kind: 'only' };
  if (isUrl(given) || isAbsolute(given) || given.startsWith('.')) return { kind: 'url', url: given };
  if (hasPathSeparator(given)) return { kind: 'url', url: `./${given}` };
  return { kind: 'name', name: validateStoreName(given) };
}

/**
 * Parses SNAPSHOT. With `--store`, it is a name in that store or `latest`. Otherwise it is a URL ending in one of
 * those, node://NODE/PATH, or a local file.
 * @throws {Failure} `bad-snapshot-name`, exit code 2.
 */
export function parseSnapshotLocation(given: string, store: string | undefined): SnapshotLocation {
  const { file, entry } = splitEntry(given);
  if (entry !== undefined) {
    const archive = parseSnapshotLocation(file, store);
    if (archive.kind === 'stored') return { ...archive, entry };
  }
  if (store !== undefined) {
    if (hasPathSeparator(given)) throw badSnapshot(given, '--store needs a snapshot name, or latest');
    return { kind: 'stored', place: parseStoreLocation(store), name: checkedName(given) };
  }
  const onNode = parseNodeLocation(given);
  if (onNode !== undefined) return onNode;
  if (isUrl(given)) {
    const at = given.lastIndexOf('/');
    const name = given.slice(at + 1);
    const url = given.slice(0, at);
    if (!url.includes('://') || url.endsWith('/'))
      throw badSnapshot(given, 'its last part must be a snapshot name, or latest');
    return { kind: 'stored', place: { kind: 'url', url }, name: checkedName(name) };
  }
  // For a file with that name, write ./latest.
  if (given === 'latest' || parseLatestSelector(given) !== undefined)
    return { kind: 'stored', place: { kind: 'only' }, name: given };
  return { kind: 'file', file: given };
}

/** Parses node://NODE/PATH. Without a node's name, the URL is a store: the same directory on every node. */
export function parseNodeLocation(given: string): NodeLocation | undefined {
  const [, node, path] = /^node:\/\/([^/]+)(\/.+)$/s.exec(given) ?? [];
  return node === undefined || path === undefined ? undefined : { kind: 'node', node, path };
}

/**
 * Parses `latest` or `latest@TIME`, where TIME is an RFC 3339 time or a duration ago.
 * @returns undefined for any other name.
 * @throws {Failure} `bad-time`, exit code 2.
 */
export function parseLatestSelector(name: string): { readonly beforeMs?: number } | undefined {
  if (name === 'latest') return {};
  const [, text] = /^latest@(.*)$/.exec(name) ?? [];
  if (text === undefined) return undefined;
  const isTime = /^\d{4}-\d\d-\d\dT\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)$/.test(text);
  const beforeMs = isTime ? Date.parse(text) : Date.now() - (parseDuration(text) ?? NaN) * 1000;
  if (!Number.isNaN(beforeMs)) return { beforeMs };
  throw wrongUsageFailure({
    reason: 'bad-time',
    what: `${JSON.stringify(text)} is not a time`,
    next: 'give a time such as latest@2026-11-21T10:15Z, or an age such as latest@2h',
  });
}

function checkedName(name: string): string {
  if (name !== '' && !name.startsWith('.') && !name.endsWith('.json')) return name;
  throw badSnapshot(name, 'use a snapshot name from snapshot list, or latest');
}

function badSnapshot(given: string, why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-snapshot-name',
    what: `${JSON.stringify(given)} is not a snapshot name`,
    why,
    next: advise`list the names: $ kubectl etcd snapshot list STORE`,
  });
}
