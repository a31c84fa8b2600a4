/** Parses STORE and SNAPSHOT arguments. */
import { existsSync } from 'node:fs';
import { basename, dirname, isAbsolute, join, posix, relative, sep } from 'node:path';
import { advise, wrongUsageFailure, type Failure } from '../../core/base/errors/failure.ts';
import { parseBackupFileName } from '../../core/data/snapshot/store-names.ts';
import { isUrl, validateStoreName } from '../../core/backups/store/store-name.ts';
import { splitEntry } from '../../core/backups/unpack/entry-name.ts';
import { splitMoment } from './parse-moment.ts';

/**
 * A store, given by name or URL. If none was given, it is the `only` one that is defined, or whichever is `holding` the
 * named backup.
 */
export type StoreLocation =
  | { readonly kind: 'name'; readonly name: string }
  | { readonly kind: 'url'; readonly url: string }
  | { readonly kind: 'only' }
  | { readonly kind: 'holding'; readonly backupName: string };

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
  | { readonly kind: 'stored'; readonly storeLocation: StoreLocation; readonly name: string; readonly entry?: string };

/** Removes the `snapshot/` that `snapshot list -o name` prints, unless the text is a path on this machine. */
export function withoutKindPrefix(text: string): string {
  const [, name] = /^snapshot\/([^/]+)$/.exec(text) ?? [];
  return name === undefined || parseBackupFileName(name) === undefined || existsSync(text) ? text : name;
}

/** Whether the argument has a slash or, on Windows, a backslash. */
export function hasPathSeparator(text: string): boolean {
  return text.includes('/') || text.includes(sep);
}

/**
 * Parses STORE. A path needs a slash or a leading dot, so that a mistyped name never creates a directory.
 * @throws {Failure} `bad-store-name`, exit code 2.
 */
export function parseStoreLocation(storeRef: string | undefined): StoreLocation {
  if (storeRef === undefined) return { kind: 'only' };
  if (isUrl(storeRef) || isAbsolute(storeRef) || storeRef.startsWith('.')) return { kind: 'url', url: storeRef };
  if (hasPathSeparator(storeRef)) return { kind: 'url', url: `./${storeRef}` };
  return { kind: 'name', name: validateStoreName(storeRef) };
}

/**
 * Parses the SNAPSHOT argument. With `--store`, the argument is a snapshot name or `latest`. Otherwise it is a store
 * URL followed by a snapshot name or `latest`, a node://NODE/PATH URL, or a local file. The name of one of our backups
 * refers to the cluster's stores, unless the current folder has such a file.
 * @throws {Failure} `bad-snapshot-name`, exit code 2.
 */
export function parseSnapshotLocation(argument: string, store: string | undefined): SnapshotLocation {
  const snapshotRef = withoutKindPrefix(argument);
  const { file, entry } = splitEntry(snapshotRef);
  if (entry !== undefined) {
    const archive = parseSnapshotLocation(file, store);
    if (archive.kind === 'stored') return { ...archive, entry };
  }
  if (store !== undefined) {
    if (hasPathSeparator(snapshotRef)) {
      // `snapshot list` names the backups in a local folder's subfolders by their relative paths.
      const path = join(store, file);
      const isInFolder = !isAbsolute(file) && !relative(store, path).startsWith('..') && existsSync(path);
      if (isInFolder && parseStoreLocation(store).kind === 'url') {
        return parseSnapshotLocation(join(store, snapshotRef), undefined);
      }
      throw badSnapshotNameFailure(snapshotRef, '--store needs a snapshot name, or latest');
    }
    return { kind: 'stored', storeLocation: parseStoreLocation(store), name: validateSnapshotName(snapshotRef) };
  }
  const nodeLocation = parseNodeLocation(snapshotRef);
  if (nodeLocation !== undefined) {
    const { dir, base: name } = posix.parse(nodeLocation.path);
    if (parseBackupFileName(name)?.kind !== 'inc') return nodeLocation;
    return { kind: 'stored', storeLocation: { kind: 'url', url: `node://${dir}` }, name };
  }
  if (isUrl(snapshotRef)) {
    const slashIndex = snapshotRef.lastIndexOf('/');
    const name = snapshotRef.slice(slashIndex + 1);
    const url = snapshotRef.slice(0, slashIndex);
    if (!url.includes('://') || url.endsWith('/')) {
      throw badSnapshotNameFailure(snapshotRef, 'its last part must be a snapshot name, or latest');
    }
    return { kind: 'stored', storeLocation: { kind: 'url', url }, name: validateSnapshotName(name) };
  }
  // `latest` always refers to the store. For a local file with that name, the user must write ./latest.
  if (splitMoment(snapshotRef).name === 'latest') {
    return { kind: 'stored', storeLocation: { kind: 'only' }, name: snapshotRef };
  }
  const fileName = basename(snapshotRef);
  const { name, moment } = existsSync(snapshotRef) ? { name: fileName, moment: undefined } : splitMoment(fileName);
  const backupKind = parseBackupFileName(name)?.kind;
  if (backupKind !== undefined && !hasPathSeparator(snapshotRef) && !existsSync(name)) {
    return { kind: 'stored', storeLocation: { kind: 'holding', backupName: name }, name: snapshotRef };
  }
  // An increment or a moment is of no use without the other backups in its folder, so read that folder as a store.
  if (backupKind === 'inc' || moment !== undefined) {
    const folder = dirname(snapshotRef);
    const url = isAbsolute(folder) || folder.startsWith('.') ? folder : `./${folder}`;
    return { kind: 'stored', storeLocation: { kind: 'url', url }, name: fileName };
  }
  return { kind: 'file', file: snapshotRef };
}

/** Parses node://NODE/PATH. Without a node's name, the URL is a store: the same directory on every node. */
export function parseNodeLocation(snapshotRef: string): NodeLocation | undefined {
  const [, node, path] = /^node:\/\/([^/]+)(\/.+)$/s.exec(snapshotRef) ?? [];
  return node === undefined || path === undefined ? undefined : { kind: 'node', node, path };
}

function validateSnapshotName(name: string): string {
  // Report a mistyped time now, before anything connects.
  splitMoment(name);
  if (name !== '' && !name.startsWith('.') && !name.endsWith('.json')) return name;
  throw badSnapshotNameFailure(name, 'use a snapshot name from snapshot list, or latest');
}

function badSnapshotNameFailure(snapshotRef: string, why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-snapshot-name',
    what: `${JSON.stringify(snapshotRef)} is not a snapshot name`,
    why,
    next: advise`list the names: $ kubectl etcd snapshot list STORE`,
  });
}
