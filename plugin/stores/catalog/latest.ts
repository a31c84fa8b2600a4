/** Resolves `latest`, and explains any newer snapshots that are skipped. */
import { refusalFailure } from '../../../core/failure.ts';
import { quotedCommand, userCommand } from '../../../core/shell.ts';
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/snapshot/confirmed.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { sanitizeClusterName, parseBackupFileName } from '../../../core/snapshot/store-names.ts';
import { maxSnapshotTimestampMs, snapshotTimestampMs } from '../../../core/snapshot/taken-at.ts';
import { isCompanionFile, isNamedLikeSnapshot } from '../../../core/survey/names.ts';
import type { Terminal } from '../../report/terminal.ts';
import type { Catalog, StoredBackupChainFile, StoredSnapshot, ClusterSelector } from './catalog.ts';
import { createBackupChainLookup } from './links.ts';
import type { SignatureChecker, SignatureVerdict } from './trust.ts';

/**
 * Picks the newest verified snapshot. If this installation's CA is known, the snapshot must also be signed by that CA;
 * otherwise anyone with write access to the store could plant a newer one marked as verified. Skips a snapshot of a
 * cut-off member if another snapshot holds more data. Warns about each newer snapshot that is skipped, since the user
 * loses its data.
 * @throws {Failure} `no-verified-snapshot`, `whose-latest`; exit code 5.
 */
export function latestSnapshotOf(
  { entries, unreached }: Catalog,
  {
    cluster,
    beforeMs = Infinity,
    trust,
    terminal,
  }: {
    readonly cluster: ClusterSelector;
    /** Ignore snapshots taken after this time. */
    readonly beforeMs?: number;
    readonly trust: SignatureChecker;
    readonly terminal: Pick<Terminal, 'note'>;
  },
): StoredSnapshot {
  const snapshots = entries.flatMap(({ store, entry }) =>
    entry.kind === 'snapshot'
      ? [
          {
            store,
            name: entry.name,
            manifest: entry.manifest,
            timeMs: snapshotTimestampMs(entry.manifest, entry.modifiedAt),
          },
        ]
      : [],
  );
  const whose = new Set(snapshots.map(({ manifest }) => manifest.cluster.uid ?? manifest.cluster.name));
  if (cluster === undefined && whose.size > 1)
    throw refusalFailure({
      reason: 'whose-latest',
      what: 'the store has snapshots of several clusters, and it is unclear which to use',
      why: `it has: ${[...new Set(snapshots.map(({ manifest }) => manifest.cluster.name))].join(', ')}`,
      next: 'instead of latest, use a snapshot name from this list: kubectl etcd snapshot list STORE --all-clusters',
    });
  const ofCluster = snapshots
    .filter(({ manifest }) => cluster === undefined || belongsToCluster(manifest, cluster))
    .sort((one, other) => other.timeMs - one.timeMs || (one.manifest.time < other.manifest.time ? 1 : -1));
  const own = ofCluster.filter(({ timeMs }) => timeMs <= beforeMs);
  const linksOf = createBackupChainLookup(entries);
  const unsound = (one: (typeof own)[number]) => {
    const links = linksOf(one);
    if (typeof links === 'string') return links;
    for (const { name, manifest } of links.toReversed()) {
      const why = whyUnsound(manifest, trust.of(manifest));
      if (why !== undefined) return name === one.name ? why : `it needs ${name}, and ${why}`;
    }
    return undefined;
  };
  const outdone = ({ manifest }: (typeof own)[number]) =>
    own.some((other) => isSnapshotSuperseded(manifest, other.manifest) && unsound(other) === undefined)
      ? 'its member was cut off, and another snapshot has more data'
      : undefined;
  const passedOver: { readonly name: string; readonly why: string }[] = [];
  for (const one of own) {
    const why = unsound(one) ?? outdone(one);
    if (why === undefined) {
      for (const [node, { what }] of unreached) terminal.note(`warning: ${node} may have a newer snapshot: ${what}`);
      const broken = brokenBackupsBetween(one.timeMs, beforeMs, entries, cluster);
      tell([...passedOver, ...broken, ...foreignBackupsBetween(one.timeMs, beforeMs, entries)], terminal);
      const { store, name, manifest } = one;
      const links = linksOf(one);
      return { store, name, manifest, ...(manifest.increment && typeof links !== 'string' ? { links } : {}) };
    }
    passedOver.push({ name: one.name, why });
  }
  const [newest] = [
    ...passedOver,
    ...brokenBackupsBetween(0, beforeMs, entries, cluster),
    ...foreignBackupsBetween(0, beforeMs, entries),
  ];
  const oldest = ofCluster.findLast((one) => one.timeMs > beforeMs && unsound(one) === undefined);
  if (oldest !== undefined)
    throw refusalFailure({
      reason: 'no-verified-snapshot',
      what: `the store has no ${newest === undefined ? '' : 'usable '}snapshot from ${new Date(beforeMs).toISOString()} or earlier`,
      why: [
        ...(newest === undefined ? [] : [`${newest.name}: ${newest.why}`]),
        `the oldest that can be restored is from ${oldest.manifest.time}`,
      ].join('\n'),
      next: `use the oldest snapshot: ${userCommand`${oldest.name}`}`,
    });
  // Suggest only a backup with a complete chain. Choosing one by name overrides doubts about its origin, but can't
  // repair its chain.
  const usable = own.find((one) => typeof linksOf(one) !== 'string');
  throw refusalFailure({
    reason: 'no-verified-snapshot',
    what: `the store has no verified and signed snapshot${cluster === undefined ? '' : ` of ${cluster.name}`}`,
    why:
      newest === undefined
        ? ofCluster.length === 0
          ? whyNoneOf(cluster, snapshots)
          : 'all are from a later time'
        : `the newest is ${newest.name}: ${newest.why}`,
    next:
      usable === undefined
        ? 'list all snapshots: kubectl etcd snapshot list STORE --all-clusters'
        : `${quotedCommand`kubectl etcd snapshot verify ${usable.name} --store STORE`}; to use it anyway, give its name`,
  });
}

/** If a UID is missing, only names were compared, and a snapshot under another name may still be this cluster's. */
function whyNoneOf(cluster: ClusterSelector, others: readonly { readonly manifest: SnapshotManifest }[]): string {
  const doubtful = others.filter(({ manifest }) => cluster?.uid === undefined || manifest.cluster.uid === undefined);
  const names = [...new Set(doubtful.map(({ manifest }) => manifest.cluster.name))].slice(0, 5);
  if (names.length === 0) return 'it has none at all; if the backups are in a subfolder, add that to the URL';
  return `it has snapshots of ${names.join(', ')}; without a UID to compare, it is unknown whether that is this cluster`;
}

/**
 * Returns a predicate for stopping a store's listing early, once `latestSnapshotOf` would pick a snapshot newer than all
 * remaining entries.
 */
export function createLatestFoundPredicate({
  cluster,
  beforeMs = Infinity,
  trust,
}: {
  readonly cluster: ClusterSelector;
  readonly beforeMs?: number;
  readonly trust: SignatureChecker;
}): (found: Catalog['entries']) => boolean {
  const isSound = ({ manifest }: StoredBackupChainFile) => whyUnsound(manifest, trust.of(manifest)) === undefined;
  let newest: (StoredBackupChainFile & { readonly timeMs: number }) | undefined;
  return (found) => {
    const [last] = found.slice(-1);
    // Without a known cluster, only the full listing shows whether the store holds several.
    if (last === undefined || cluster === undefined) return false;
    const { store, entry } = last;
    if (entry.kind === 'snapshot' && belongsToCluster(entry.manifest, cluster)) {
      const one = { store, name: entry.name, manifest: entry.manifest };
      const timeMs = snapshotTimestampMs(entry.manifest, entry.modifiedAt);
      if (timeMs <= beforeMs && timeMs > (newest?.timeMs ?? -Infinity) && isSound(one)) newest = { ...one, timeMs };
    }
    if (newest === undefined || newest.timeMs <= maxSnapshotTimestampMs(entry.modifiedAt ?? new Date(0))) return false;
    // A snapshot of a cut-off member must be compared with all the others.
    if (!isQuorumConfirmed(newest.manifest)) return false;
    const links = createBackupChainLookup(found)(newest);
    return typeof links !== 'string' && links.every(isSound);
  };
}

/** Whether the snapshot is from this cluster: by UID if both have one, else by name. */
export function belongsToCluster(
  { cluster: { name, uid } }: SnapshotManifest,
  wanted: NonNullable<ClusterSelector>,
): boolean {
  return uid === undefined || wanted.uid === undefined ? name === wanted.name : uid === wanted.uid;
}

function whyUnsound({ verified }: SnapshotManifest, { verdict }: SignatureVerdict): string | undefined {
  if (verified === undefined) return 'it is not verified';
  return whyNotOwn[verdict];
}

const whyNotOwn: Readonly<Record<SignatureVerdict['verdict'], string | undefined>> = {
  good: undefined,
  unchecked: undefined,
  unsigned: 'it is not signed',
  foreign: 'it is signed by another installation',
  revoked: 'it is signed with a revoked key',
  forged: 'it was changed after it was signed',
};

/**
 * Broken entries (unfinished, damaged, or without a manifest) whose names indicate a snapshot of this cluster taken
 * between the two times.
 */
export function brokenBackupsBetween(
  afterMs: number,
  beforeMs: number,
  entries: Catalog['entries'],
  cluster: ClusterSelector,
): { readonly name: string; readonly why: string }[] {
  return entries.flatMap(({ entry }) => {
    const named = entry.kind === 'incomplete' ? parseBackupFileName(entry.name) : undefined;
    if (entry.kind !== 'incomplete' || named === undefined) return [];
    if (named.time.getTime() <= afterMs || named.time.getTime() > beforeMs) return [];
    const isOther = cluster !== undefined && !named.cluster.startsWith(sanitizeClusterName(cluster.name));
    return isOther ? [] : [{ name: entry.name, why: entry.why }];
  });
}

/** Other tools' backups that were stored between the two times. */
function foreignBackupsBetween(afterMs: number, beforeMs: number, entries: Catalog['entries']) {
  return entries.flatMap(({ entry: { kind, name, modifiedAt = '' } }) => {
    const isBackup = kind === 'foreign' && isNamedLikeSnapshot(name) && !isCompanionFile(name);
    const storedMs = Date.parse(modifiedAt);
    return isBackup && storedMs > afterMs && storedMs <= beforeMs
      ? { name, why: 'another tool wrote it, so it is not signed' }
      : [];
  });
}

const mostTold = 5;

function tell(
  passedOver: readonly { readonly name: string; readonly why: string }[],
  terminal: Pick<Terminal, 'note'>,
): void {
  for (const { name, why } of passedOver.slice(0, mostTold))
    terminal.note(`warning: skipping ${name}, which is newer: ${why}`);
  const more = passedOver.length - mostTold;
  if (more > 0) terminal.note(`warning: skipping ${more} more; to see them: kubectl etcd snapshot list STORE`);
}
