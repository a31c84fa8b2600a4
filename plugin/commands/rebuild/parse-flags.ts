import { existsSync, readdirSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import { bundleSuffix, parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import { isUrl, storeNamePattern } from '../../../core/backups/store/store-name.ts';
import { splitEntry } from '../../../core/backups/unpack/entry-name.ts';
import { parseNodeLocation, parseSnapshotLocation } from '../../stores/location.ts';
import { splitMoment } from '../../stores/parse-moment.ts';

/**
 * Name endings by which we guess that a URL points to a snapshot rather than a store. k3s, RKE2 and Gardener end their
 * snapshot names with a Unix time.
 */
const snapshotSuffixPattern = /\.(db|snap|snapshot|backup|bak|gz|zst|xz|bz2|age|zip|tar|tgz)$|-\d{10}$/;

/**
 * Parses `--snapshot`. The value may be a snapshot (URL or file), a folder or archive of backups, or a store (name, URL
 * or directory). For a store, selects its newest snapshot.
 */
export function parseFromFlag(source: string): { readonly snapshotRef: string; readonly store?: string } {
  if (parseNodeLocation(source) !== undefined) return { snapshotRef: source };
  const { file } = existsSync(source) ? { file: source } : splitEntry(source);
  const fileName = file.slice(file.lastIndexOf('/') + 1);
  const stats = isUrl(source) ? undefined : statSync(file, { throwIfNoEntry: false });
  if (!isUrl(source) && stats === undefined && !storeNamePattern.test(source)) {
    const location = parseSnapshotLocation(source, undefined);
    if (location.kind === 'stored' && location.storeLocation.kind !== 'only') return { snapshotRef: source };
    throw wrongUsageFailure({
      reason: 'wrong-usage',
      what: `there is no ${source}`,
      next: '--snapshot takes the URL of a store or of a snapshot, or a directory or file of this machine',
    });
  }
  const isSnapshot = isUrl(source)
    ? splitMoment(fileName).name === 'latest' ||
      parseBackupFileName(splitMoment(fileName).name) !== undefined ||
      (snapshotSuffixPattern.test(fileName) && !file.endsWith(`//${fileName}`))
    : stats !== undefined && !(stats.isDirectory() && hasRecoveryBundles(file));
  if (isSnapshot) return { snapshotRef: source };
  return { snapshotRef: 'latest', store: stats === undefined ? source.replace(/(?<=[^/])\/+$/, '') : resolve(source) };
}

/** Returns false for an unreadable folder. The error is reported later, when the folder is opened. */
function hasRecoveryBundles(folder: string): boolean {
  try {
    return readdirSync(folder).some((name) => name.endsWith(bundleSuffix));
  } catch {
    return false;
  }
}

/** Parses `--endpoint`. The port defaults to 6443. */
export function parseEndpointFlag(text: string): string {
  const [, host, port = '6443'] = /^(\[[\da-f:]+\]|[\w.-]+)(?::(\d{1,5}))?$/i.exec(text) ?? [];
  if (host !== undefined && Number(port) > 0 && Number(port) < 65_536) return `${host}:${port}`;
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `--endpoint ${text} is not a valid API server address`,
    next: 'use --endpoint HOST:PORT',
  });
}
