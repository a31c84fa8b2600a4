/** How snapshots are called in a store: `prod-eu1-20261121T101502Z.db.zst.age`, and increments `….inc.zst.age`. A name is for people; what counts stands in the manifest. */
import { manifestPath } from './manifest.ts';

const layers = String.raw`(?<suffix>(?:\.zst|\.gz)?(?:\.age)?)`;
const pattern = new RegExp(
  String.raw`^(?<cluster>.+)-(?<year>\d{4})(?<month>\d\d)(?<day>\d\d)T(?<hour>\d\d)(?<minute>\d\d)(?<second>\d\d)Z\.(?<kind>db|inc)${layers}$`,
);
/** Names in a store have 200 bytes; a manifest's are five longer than its snapshot's. */
const mostClusterCharacters = 150;

export interface StoredName {
  /** As it stands there: what a name may not hold was replaced. */
  readonly cluster: string;
  readonly time: Date;
  /** `inc`: an increment. */
  readonly kind: 'db' | 'inc';
  /** `.zst.age`; empty where the file is the snapshot as it is. */
  readonly suffix: string;
}

/** @param name.suffix as `sealedSuffix` (core/seal) gives it. */
export function storedName(name: Omit<StoredName, 'kind'> & Partial<Pick<StoredName, 'kind'>>): string {
  const stamp = name.time
    .toISOString()
    .replace(/\.\d+Z$/, 'Z')
    .replaceAll(/[-:]/g, '');
  return `${clusterInName(name.cluster)}-${stamp}.${name.kind ?? 'db'}${name.suffix}`;
}

/** undefined: not one of ours. */
export function parseStoredName(name: string): StoredName | undefined {
  const found = pattern.exec(name)?.groups;
  if (found === undefined) return undefined;
  const { cluster = '', year, month, day, hour, minute, second, kind, suffix = '' } = found;
  const text = `${year}-${month}-${day}T${hour}:${minute}:${second}.000Z`;
  const time = new Date(text);
  // The 31st of November is a date to Date.
  return Number.isNaN(time.getTime()) || time.toISOString() !== text
    ? undefined
    : { cluster, time, kind: kind === 'inc' ? 'inc' : 'db', suffix };
}

/** Says how snapshots are opened without this program; never one itself. */
export const readmeName = 'README.txt';

/** `NAME.damaged` is a note that an agent leaves beside a snapshot whose bytes no longer match its manifest. */
export const damageSuffix = '.damaged';

/** Everything that is deleted with a snapshot. The manifest comes first, so that an interruption leaves no manifest without its file. */
export function filesOf(name: string): readonly string[] {
  return [manifestPath(name), bundleNameOf(name), name, `${name}${damageSuffix}`];
}

export const bundleSuffix = '.pki.tar.zst.age';

/** Beside `prod-20261121T101502Z.db.zst.age` lies the recovery bundle `prod-20261121T101502Z.pki.tar.zst.age`. */
export function bundleNameOf(snapshotName: string): string {
  return `${snapshotName.replace(/\.db(\.zst|\.gz)?(\.age)?$/, '')}${bundleSuffix}`;
}

/** What every store takes, and what no shell takes for anything: letters, digits, `.`, `_`, `-`, and none of these first but letters and digits. */
export function clusterInName(cluster: string): string {
  const safe = cluster
    .replaceAll(/[^A-Za-z0-9._-]/g, '-')
    .replace(/^[^A-Za-z0-9]+/, '')
    .slice(0, mostClusterCharacters);
  return safe === '' ? 'cluster' : safe;
}

/** What stands before the time in a snapshot's name: two schedules of one cluster may be due at the same time. */
export function prefixOf(clusterName: string, schedule: string | undefined): string {
  return schedule === undefined ? clusterName : `${clusterName}-${schedule}`;
}
