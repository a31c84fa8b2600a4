/** Resolves `latest`, and explains any newer snapshots that are skipped. */
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { Exclusion } from '../../../core/backups/retention/ownership.ts';
import { quotedCommand, userCommand } from '../../../core/base/text/shell.ts';
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/data/snapshot/confirmed.ts';
import type { Cut } from '../../../core/data/snapshot/increment/chain.ts';
import { namedAtCut } from '../../../core/data/snapshot/increment/moments.ts';
import {
  emptyHistory,
  isNewestOfListing,
  sortByHistory,
  withAncestorsOf,
} from '../../../core/data/snapshot/lineage.ts';
import { sharesOrigin } from '../../../core/data/snapshot/stored-histories.ts';
import { isSameCluster, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { snapshotTimestampMs } from '../../../core/data/snapshot/taken-at.ts';
import { formatMomentTime, type RequestedMoment } from '../parse-moment.ts';
import type { Catalog, StoredBackupChainFile, StoredSnapshot, ClusterSelector } from './catalog.ts';
import {
  onlyCurrentHistory,
  doubtAbout,
  doubtAboutRevision,
  whichLatestRefusal,
  type Caveat,
  type DoubtOptions,
} from './doubts.ts';
import { withHiddenVersionsAdvice } from './hidden-versions.ts';
import { createBackupChainLookup } from './links.ts';
import {
  brokenBackupsBetween,
  describeSkipped,
  describeUnlistedNodes,
  foreignBackupsBetween,
  reportCaveats,
  type SkippedBackup,
} from './skipped.ts';
import { isEndpointSave, type SignatureChecker, type SignatureVerdict } from './trust.ts';
import { mayUseEndpointSaves, whyNotCounted } from './counted.ts';

export interface LatestOptions {
  readonly cluster: ClusterSelector;
  /** The name or UID of another cluster whose backups are wanted. */
  readonly differentCluster?: string | undefined;
  /** Ignore snapshots taken after this time. */
  readonly beforeMs?: number;
  /** If true, a doubtful choice is refused. */
  readonly isForRestore?: boolean | undefined;
  /** Nodes that are gone for good, so that the backups on their disks don't matter. */
  readonly deadNodes?: readonly string[] | undefined;
  /** Set if `doctor`, rather than the user, asked for `latest`. */
  readonly isAutomatic?: boolean | undefined;
  /** If true, and this installation has no backup, accepts a backup signed by another installation. */
  readonly allowsForeign?: boolean | undefined;
  /**
   * Limits which backups can be chosen. The excluded backups are still used to determine which history is current.
   */
  readonly filter?: (manifest: SnapshotManifest) => boolean;
  /** The moment that the user has asked for. */
  readonly moment?: RequestedMoment;
  /** Where that moment lies in each increment that holds it. Such a cut may need an earlier full snapshot. */
  readonly cuts?: ReadonlyMap<SnapshotManifest, Cut>;
  readonly trust: SignatureChecker;
}

type ChoiceOptions = LatestOptions & DoubtOptions;

interface Candidate extends StoredBackupChainFile {
  readonly modifiedAt: string;
}

/**
 * Picks the newest verified snapshot in the cluster's history, by the order of that history rather than by timestamps.
 * If this installation's CA is known, the snapshot must also be signed by that CA; otherwise anyone with write access
 * to the store could plant a newer one marked as verified. Skips a snapshot of a cut-off member if another snapshot
 * holds more data. Each newer snapshot that is skipped is a doubt (see `doubtChoiceOf`), since the user loses its data.
 * @throws {Failure} `no-verified-snapshot`, `whose-latest`, `which-latest`; exit code 5.
 */
export function latestSnapshotOf(catalog: Catalog, givenOptions: ChoiceOptions): StoredSnapshot {
  const acceptsEndpointSaves = mayUseEndpointSaves(catalog, givenOptions);
  const options = { ...givenOptions, trust: { ...givenOptions.trust, acceptsEndpointSaves } };
  const { entries } = catalog;
  const { beforeMs = Infinity } = options;
  const ranking = rankSnapshots(catalog, options);
  const skipped: (SkippedBackup & { readonly backup: Candidate })[] = [];
  for (const candidate of ranking.candidates) {
    const skipReason = ranking.whyChainUnusable(candidate) ?? ranking.whySuperseded(candidate);
    const links = ranking.linksOf(candidate);
    if (skipReason !== undefined || 'why' in links) {
      skipped.push({ name: candidate.name, why: skipReason ?? '', backup: candidate });
      continue;
    }
    const { store, name, manifest } = candidate;
    // `latest@TIME` with a backup's own time is as good as its name, which several nodes may have used.
    if (Date.parse(manifest.time) !== beforeMs) {
      checkForDoubts(candidate, links, ranking, options);
      const unusable = [
        ...skipped.map((other) => ({ ...other, isDoubt: !ranking.isIrrelevant(other.backup, candidate) })),
        ...brokenBackupsBetween(candidate.timeMs, beforeMs, entries, ranking.cluster),
        ...foreignBackupsBetween(candidate.timeMs, beforeMs, entries),
      ];
      const caveats = [
        ...ranking.historyCaveats,
        ...describeUnlistedNodes(catalog, options.deadNodes),
        ...unusable.map(describeSkipped),
      ];
      reportCaveats(namedAtCut(candidate, options.cuts?.get(manifest)), caveats, options);
    }
    return {
      store,
      name,
      manifest,
      ...(manifest.increment && { links }),
      ...(isEndpointSave(manifest) && { mayBeUnsigned: true }),
    };
  }
  const earlierBackup = latestOfEarlierInstallation(catalog, ranking, options);
  if (earlierBackup !== undefined) return earlierBackup;
  throw noUsableSnapshotFailure(entries, skipped, ranking, options);
}

type Ranking = ReturnType<typeof rankSnapshots>;

/** Sorts the cluster's snapshots, newest first, and works out which of them can't be `latest`. */
function rankSnapshots({ entries, storeName = 'STORE', storeUrl }: Catalog, options: LatestOptions) {
  const { beforeMs = Infinity } = options;
  const snapshots = entries.flatMap(({ store, entry }) => (entry.kind === 'snapshot' ? [{ ...entry, store }] : []));
  const { cluster, trust, clusterSnapshots } = selectClusterSnapshots(snapshots, {
    ...options,
    cluster: withAncestorsIn(entries, options),
  });
  const exclusionReasons = new Map(
    clusterSnapshots.map(({ manifest }) => [manifest, whyNotCounted(manifest, cluster, trust)]),
  );
  const whyExcluded = ({ manifest }: StoredBackupChainFile): Exclusion | undefined =>
    exclusionReasons.has(manifest)
      ? exclusionReasons.get(manifest)
      : { kind: 'other-cluster', why: `it is from another cluster, ${manifest.cluster.name}` };
  const historyCaveats: Caveat[] = [];
  if (cluster?.history === undefined) {
    const trustedSnapshots = clusterSnapshots.filter((snapshot) => whyExcluded(snapshot) === undefined);
    const lateSnapshots = new Set(
      sortByHistory(trustedSnapshots).flatMap(({ entry, timeMs }) => (timeMs > beforeMs ? entry : [])),
    );
    const current = onlyCurrentHistory(trustedSnapshots, {
      isSigned: trust.isKnown,
      isEarlyEnough: (candidate) => !lateSnapshots.has(candidate),
    });
    historyCaveats.push(...current.caveats);
    const currentBackups = new Set(current.backups);
    for (const snapshot of trustedSnapshots) {
      if (!currentBackups.has(snapshot) && !lateSnapshots.has(snapshot)) {
        exclusionReasons.set(snapshot.manifest, { kind: 'replaced', why: 'its history has been replaced by another' });
      }
    }
  }
  const eligible = clusterSnapshots.filter((snapshot) => whyExcluded(snapshot) === undefined);
  // Backups' sequence numbers are comparable only within one history, so the excluded backups are ordered by time.
  const datedSnapshots = [
    eligible,
    ...clusterSnapshots.filter((snapshot) => whyExcluded(snapshot) !== undefined).map((snapshot) => [snapshot]),
  ]
    .flatMap((group) => sortByHistory(group))
    .sort((a, b) => b.orderMs - a.orderMs)
    .map(({ entry, timeMs }) => ({ ...entry, timeMs }));
  const candidates = datedSnapshots.filter(
    ({ timeMs, manifest }) => timeMs <= beforeMs && options.filter?.(manifest) !== false,
  );
  const lookUpChain = createBackupChainLookup(entries);
  const linksOf = (file: StoredBackupChainFile) => lookUpChain(file, options.cuts?.get(file.manifest)?.revision);
  const whyChainUnusable = (candidate: Candidate) => {
    const links = linksOf(candidate);
    if ('why' in links) return links.why;
    for (const link of links.toReversed()) {
      const why = whyExcluded(link)?.why;
      if (why !== undefined) return link.name === candidate.name ? why : `it needs ${link.name}, and ${why}`;
    }
    return undefined;
  };
  const whySuperseded = ({ manifest }: Candidate) =>
    candidates.some((other) => isSnapshotSuperseded(manifest, other.manifest) && whyChainUnusable(other) === undefined)
      ? 'its member was cut off, and another snapshot has more data'
      : undefined;
  const isForeign = ({ manifest }: Candidate) => trust.check(manifest).verdict === 'foreign';
  // These have no later data of this cluster than `chosen`. `doubtAbout` finds the backups that only seem to be a clone's.
  const isIrrelevant = (skipped: Candidate, chosen: Candidate) =>
    whyExcluded(skipped)?.kind === 'clone' ||
    (isForeign(skipped) && skipped.manifest.cluster.name !== chosen.manifest.cluster.name) ||
    whySuperseded(skipped) !== undefined;
  const snapshotLists = { snapshots, clusterSnapshots, eligible, datedSnapshots, candidates };
  const checks = { linksOf, whyExcluded, whyChainUnusable, whySuperseded, isForeign, isIrrelevant };
  return { storeName, storeUrl, cluster, trust, historyCaveats, ...snapshotLists, ...checks };
}

/**
 * Reports a doubt if the user may want a different backup than `candidate`.
 * @throws {Failure} `which-latest`, for a restore.
 */
function checkForDoubts(
  candidate: Ranking['candidates'][number],
  links: readonly StoredBackupChainFile[],
  { storeName, cluster, trust, candidates, eligible, whyExcluded, isForeign }: Ranking,
  options: ChoiceOptions,
): void {
  const { isForRestore = false, moment, cuts, terminal } = options;
  // The increment's name alone would give its last state, which may be the very one that the user wants to undo.
  const cut = cuts?.get(candidate.manifest);
  const chosen = namedAtCut(candidate, cut);
  if (isForRestore && trust.mayBeOutdated === true) {
    const newerForeignBackup = candidates
      .slice(0, candidates.indexOf(candidate))
      .find((other) => isForeign(other) && isSameCluster(other.manifest.cluster, candidate.manifest.cluster));
    if (newerForeignBackup !== undefined) throw outdatedAuthorityRefusal(chosen, newerForeignBackup);
  }
  const cloneBackups = candidates.filter((candidate) => whyExcluded(candidate)?.kind === 'clone');
  const revision = moment !== undefined && 'revision' in moment ? moment.revision : undefined;
  const doubt =
    (revision === undefined ? undefined : doubtAboutRevision(revision, candidate.manifest, eligible)) ??
    doubtAbout(links, { ownBackups: eligible, copies: cloneBackups, cluster });
  // Whoever asks for an exact moment from before a restore means it.
  if (doubt === undefined || (doubt.mayBeIntended === true && cut !== undefined)) return;
  const text = `${chosen.name} may not be the backup that you want: ${doubt.why}`;
  if (doubt.mayBeIntended === true && options.isAutomatic !== true) terminal.note(text);
  else if (isForRestore) throw whichLatestRefusal(chosen, doubt, storeName);
  else terminal.doubt(text);
}

/**
 * Falls back to the backups of an earlier installation. The new agents have no record of those, so the choice is based
 * on the manifests alone.
 */
function latestOfEarlierInstallation(
  catalog: Catalog,
  { cluster, trust, candidates, whyExcluded, isForeign }: Ranking,
  options: ChoiceOptions,
): StoredSnapshot | undefined {
  const hasOwnBackup = candidates.some((candidate) => whyExcluded(candidate) === undefined);
  if (options.isAutomatic === true || hasOwnBackup) return undefined;
  const cloneBackups = candidates.filter((candidate) => whyExcluded(candidate)?.kind === 'clone');
  const isClone = cloneBackups.some(
    ({ manifest }) => manifest.lineage === undefined || sharesOrigin(manifest, cluster?.history ?? emptyHistory),
  );
  const acceptsForeignSignature = options.allowsForeign === true && candidates.some(isForeign);
  if (isClone || (cloneBackups.length === 0 && !acceptsForeignSignature)) return undefined;
  const backup = latestSnapshotOf(catalog, {
    ...options,
    cluster: cluster && { ...cluster, history: undefined },
    trust: acceptsForeignSignature ? withForeignUnchecked(trust) : trust,
  });
  options.terminal.note(`This cluster's agents did not write ${backup.name}; an earlier installation may have`);
  return backup;
}

function noUsableSnapshotFailure(
  entries: Catalog['entries'],
  skipped: readonly SkippedBackup[],
  ranking: Ranking,
  { beforeMs = Infinity, isForRestore = false, moment }: LatestOptions,
): Failure {
  const { storeName, cluster, snapshots, clusterSnapshots, datedSnapshots, candidates } = ranking;
  const [newestSkipped] = [
    ...skipped,
    ...brokenBackupsBetween(0, beforeMs, entries, cluster),
    ...foreignBackupsBetween(0, beforeMs, entries),
  ];
  const oldestRestorable = datedSnapshots.findLast(
    (snapshot) => snapshot.timeMs > beforeMs && ranking.whyChainUnusable(snapshot) === undefined,
  );
  if (oldestRestorable !== undefined) {
    const zone = moment !== undefined && 'timeMs' in moment ? moment : {};
    // Round up, so that the time can be typed after `latest@`.
    const oldestMs = Math.ceil(Date.parse(oldestRestorable.manifest.time) / 1000) * 1000;
    return refusalFailure({
      reason: 'no-verified-snapshot',
      what: `the store has no ${newestSkipped === undefined ? '' : 'usable '}snapshot from ${formatMomentTime(beforeMs, zone)} or earlier`,
      why: [
        ...(newestSkipped === undefined ? [] : [`${newestSkipped.name}: ${newestSkipped.why}`]),
        `the oldest that can be restored is from ${formatMomentTime(oldestMs, zone)}`,
      ].join('\n'),
      next: `use the oldest snapshot: ${userCommand`${oldestRestorable.name}`}`,
    });
  }
  if (newestSkipped === undefined && clusterSnapshots.length === 0) {
    return noSnapshotOfClusterFailure(cluster, snapshots, ranking, isForRestore);
  }
  // Suggest only a backup with a complete chain. Choosing one by name overrides doubts about its origin, but can't
  // repair its chain.
  const restorableBackup = candidates.find((candidate) => !('why' in ranking.linksOf(candidate)));
  return refusalFailure({
    reason: 'no-verified-snapshot',
    what: noSnapshotText(cluster),
    why:
      newestSkipped === undefined
        ? 'all are from a later time'
        : `the newest is ${newestSkipped.name}: ${newestSkipped.why}`,
    next:
      restorableBackup === undefined
        ? withHiddenVersionsAdvice(listAllAdvice(storeName), ranking.storeUrl)
        : verifyAdvice(restorableBackup, ranking),
  });
}

function verifyAdvice(backup: Candidate, { storeName, trust, isForeign }: Ranking) {
  const verify = advise`$ kubectl etcd snapshot verify ${backup.name} --store ${storeName}`;
  return trust.check(backup.manifest).verdict === 'unsigned'
    ? advise`if you know where it came from: $ kubectl etcd snapshot verify ${backup.name} --store ${storeName} --allow-unsigned; to use it, give its name`
    : advise`${verify}; to use it anyway, give its name${isForeign(backup) ? ', with --allow-unsigned' : ''}`;
}

const listAllAdvice = (storeName: string) =>
  advise`list all snapshots: $ kubectl etcd snapshot list ${storeName} --all-clusters`;

function outdatedAuthorityRefusal(trustedBackup: Candidate, newerBackup: Candidate): Failure {
  return refusalFailure({
    reason: 'which-latest',
    what: `${trustedBackup.name} may not be the latest backup`,
    why: `${newerBackup.name} is newer, but was signed by a different CA from the one in your expired access file`,
    next: `if the agents were reinstalled or got a new CA, use ${userCommand`${newerBackup.name}`} with --allow-unsigned; otherwise use ${userCommand`${trustedBackup.name}`}`,
  });
}

function noSnapshotText(cluster: ClusterSelector): string {
  return `the store has no verified and signed snapshot${cluster === undefined ? '' : ` of ${cluster.name}`}`;
}

/**
 * Selects the backups of the cluster that `--different-cluster` names, or else this cluster's. Another cluster's
 * signatures can't be checked.
 */
function selectClusterSnapshots(
  snapshots: readonly Candidate[],
  { cluster, differentCluster, trust }: LatestOptions,
): Pick<LatestOptions, 'cluster' | 'trust'> & { readonly clusterSnapshots: readonly Candidate[] } {
  const clusterSnapshots = snapshots.filter(
    ({ manifest }) => cluster === undefined || belongsToCluster(manifest, cluster),
  );
  // Check the signature too, because a clone, such as a staging cluster, has the same UID as this cluster.
  const isOwn = ({ manifest }: Candidate) =>
    cluster !== undefined && belongsToCluster(manifest, cluster) && trust.check(manifest).verdict === 'good';
  const isNamed = ({ manifest }: Candidate) =>
    differentCluster !== undefined && [manifest.cluster.name, manifest.cluster.uid].includes(differentCluster);
  const namedSnapshots = snapshots.filter((snapshot) => isNamed(snapshot) && !isOwn(snapshot));
  if (namedSnapshots.length === 0) return { cluster, trust, clusterSnapshots };
  return { cluster: undefined, trust: withForeignUnchecked(trust), clusterSnapshots: namedSnapshots };
}

function withForeignUnchecked(trust: SignatureChecker): SignatureChecker {
  const check = (manifest: SnapshotManifest): SignatureVerdict => {
    const signature = trust.check(manifest);
    return signature.verdict === 'foreign' ? { ...signature, verdict: 'unchecked' } : signature;
  };
  return { ...trust, check, isKnown: false, mayBeOutdated: undefined };
}

function noSnapshotOfClusterFailure(
  cluster: ClusterSelector,
  otherSnapshots: readonly Candidate[],
  { storeName, storeUrl }: Pick<Ranking, 'storeName' | 'storeUrl'>,
  isForRestore: boolean,
): Failure {
  const listAll = listAllAdvice(storeName);
  const failureFields = { reason: 'no-verified-snapshot', what: noSnapshotText(cluster) } as const;
  const describe = ({ name, uid }: NonNullable<ClusterSelector>) =>
    uid === undefined ? name : `${name} (kube-system ${uid.slice(0, 8)})`;
  const otherCluster = otherSnapshots[0]?.manifest.cluster;
  if (otherCluster === undefined || cluster === undefined) {
    const why = 'it has none at all; if the backups are in a subfolder, add that to the URL';
    return refusalFailure({ ...failureFields, why, next: withHiddenVersionsAdvice(listAll, storeUrl) });
  }
  const names = [...new Set(otherSnapshots.map(({ manifest }) => describe(manifest.cluster)))].slice(0, 5);
  // If a UID is missing, only names were compared, and a snapshot under another name may still be this cluster's.
  const isCertain =
    cluster.uid !== undefined && otherSnapshots.every(({ manifest }) => manifest.cluster.uid !== undefined);
  const ownClusterText = isCertain
    ? `this cluster is ${describe(cluster)}`
    : 'without a UID to compare, it is unknown whether that is this cluster';
  const flag = quotedCommand`--different-cluster ${otherCluster.uid ?? otherCluster.name}`;
  return refusalFailure({
    ...failureFields,
    why: `it has snapshots of ${names.join(', ')}; ${ownClusterText}`,
    next: isForRestore
      ? advise`${listAll}\nto use the latest backup of ${describe(otherCluster)}, add ${flag}`
      : listAll,
  });
}

/**
 * Returns a predicate for stopping a store's listing early, once the remaining entries can't change what
 * `latestSnapshotOf` picks.
 */
export function createLatestFoundPredicate(options: LatestOptions): (entries: Catalog['entries']) => boolean {
  const { cluster, differentCluster, beforeMs = Infinity, trust } = options;
  const isCounted = ({ manifest }: StoredBackupChainFile) => whyNotCounted(manifest, cluster, trust) === undefined;
  // The agents vouch for the names only if all of them answer, and only about their last backup.
  const trustsNames =
    cluster?.history !== undefined && beforeMs === Infinity && (cluster.silentNodes ?? []).length === 0;
  let newest: Candidate | undefined;
  let followChainAt = 0;
  return (entries) => {
    const [last] = entries.slice(-1);
    // If the cluster is unknown, only the full listing shows whether the store has backups of several clusters.
    if (last === undefined || cluster === undefined || differentCluster !== undefined) return false;
    const { store, entry } = last;
    if (entry.kind === 'snapshot' && belongsToCluster(entry.manifest, cluster)) {
      const candidate = { ...entry, store };
      if (snapshotTimestampMs(entry.manifest, entry.modifiedAt) <= beforeMs && isCounted(candidate)) {
        newest = sortByHistory(newest === undefined ? [candidate] : [newest, candidate])[0]?.entry;
      }
    }
    // If the agents' history is unavailable, only the full listing shows whether the backups have forked.
    if (newest === undefined || (cluster.history === undefined && newest.manifest.lineage !== undefined)) return false;
    // Machines that were reverted to an earlier state have no record of their later backups. Only the full listing
    // shows whether those are still unexplained.
    if (cluster.history?.foundLaterAt !== undefined) return false;
    const restNamedUntil = trustsNames && entry.kind === 'snapshot' ? entry.restNamedUntil : undefined;
    const listing = {
      store: store.url,
      node: store.node,
      listedUntil: entry.modifiedAt ?? new Date(0),
      restNamedUntil,
    };
    const history = beforeMs === Infinity ? cluster.history : undefined;
    if (!isNewestOfListing(newest, listing, history ?? emptyHistory)) return false;
    // A snapshot of a cut-off member must be compared with all the others.
    if (!isQuorumConfirmed(newest.manifest)) return false;
    // Following a long chain again after each of its increments would take quadratic time.
    const isFull = entry.kind === 'snapshot' && entry.manifest.increment === undefined;
    if (!isFull && entries.length < followChainAt) return false;
    const links = createBackupChainLookup(entries)(newest);
    if ('why' in links || !links.every(isCounted)) {
      followChainAt = entries.length * 1.25;
      return false;
    }
    const largerBackupName = links[0]?.manifest.holdsLess?.than;
    return largerBackupName === undefined || entries.some((entry) => entry.entry.name === largerBackupName);
  };
}

/**
 * Adds the ancestors of the cluster's backups to its history, because a rebuilt cluster knows only its recent
 * ancestors.
 */
export function withAncestorsIn(
  entries: Catalog['entries'],
  { cluster, trust }: Pick<LatestOptions, 'cluster' | 'trust'>,
): ClusterSelector {
  if (cluster?.history?.rebuilt === undefined) return cluster;
  const trustedBackups = entries
    .flatMap(({ entry }) => (entry.kind === 'snapshot' ? entry : []))
    .filter(({ manifest }) => belongsToCluster(manifest, cluster) && !whyNotCounted(manifest, undefined, trust));
  return { ...cluster, history: withAncestorsOf(trustedBackups, cluster.history) };
}

/** Whether the snapshot is from this cluster: by UID if both have one, else by name. */
export function belongsToCluster({ cluster }: SnapshotManifest, selector: NonNullable<ClusterSelector>): boolean {
  return isSameCluster(cluster, selector);
}

/** Whether the backup has the cluster's identity and signature, although its agents didn't write it. */
export function isFromCopy(manifest: SnapshotManifest, cluster: ClusterSelector, trust: SignatureChecker): boolean {
  return (
    cluster !== undefined &&
    belongsToCluster(manifest, cluster) &&
    whyNotCounted(manifest, cluster, trust)?.kind === 'clone'
  );
}
