/** Finds the cases in which only a person can say which backup is the latest, and decides what follows from them. */
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/base/errors/failure.ts';
import { graceMs } from '../../../core/backups/retention/grace.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import { isAnswered, shrinkId } from '../../../core/data/snapshot/answers.ts';
import { isQuorumConfirmed } from '../../../core/data/snapshot/confirmed.ts';
import {
  type BackupHistory,
  type ListedBackup,
  descendsFrom,
  isOfEarlierTimeline,
} from '../../../core/data/snapshot/lineage.ts';
import {
  currentHistories,
  describeDifferences,
  endedBeforeRebuild,
  findHeads,
  readHistories,
  takenMs,
  unansweredHistories,
  wasRevertedAfter,
  withoutSetAside,
} from '../../../core/data/snapshot/stored-histories.ts';
import {
  isSameCluster,
  type ClusterIdentity,
  type SnapshotManifest,
  type NamedBackup,
} from '../../../core/data/snapshot/manifest.ts';
import type { Dialog } from '../../report/terminal.ts';
import type { ClusterSelector } from './catalog.ts';
import { findOtherUseOfRevision } from './restores.ts';
import { isEndpointSave } from './trust.ts';

const chooseByNameAdvice = advise`instead of latest, use a snapshot name from this list: $ kubectl etcd snapshot list STORE --all-clusters`;
const maxListed = 10;
/** No agent can record an answer about snapshots from --endpoints, so those of another etcd count only for this long. */
const endpointRivalMs = 35 * 86_400_000;

export interface DoubtOptions {
  /** Set if the snapshot will replace data. */
  readonly isForRestore?: boolean | undefined;
  readonly terminal: Pick<Dialog, 'note' | 'doubt'>;
}

/** Something that we passed over when we chose a backup. */
export interface Caveat {
  readonly text: string;
  /** False if it can't be a later backup of the same cluster. */
  readonly isDoubt: boolean;
}

/**
 * Handles the reasons why a backup that we chose, from a store, folder or archive, may not be the newest. A command that
 * only reads goes on, but can't exit with 0.
 * @throws {Failure} `which-latest`, exit code 5, for a restore. Naming the backup needs no cluster, and settles them all.
 */
export function doubtChoiceOf(
  { name, url }: { readonly name: string; readonly url?: string },
  doubts: readonly string[],
  { isForRestore = false, terminal }: DoubtOptions,
): void {
  const listed =
    doubts.length > maxListed ? [...doubts.slice(0, maxListed), `and ${doubts.length - maxListed} more`] : doubts;
  if (isForRestore && doubts.length > 0) {
    const urlText = url === undefined ? '' : `, or ${userCommand`${url}`}`;
    throw refusalFailure({
      reason: 'which-latest',
      what: `${name} may not be the newest backup`,
      why: listed.join('\n'),
      next: advise`${nothingTouched}; name the backup that you mean; the newest usable one is ${userCommand`${name}`}${urlText}`,
    });
  }
  for (const text of listed) terminal.doubt(text);
}

/**
 * Chooses the history that `latest` refers to, if no agent can say which backups the cluster wrote.
 * @param options.isSigned whether all of the backups are known to be signed by one installation.
 * @param options.isEarlyEnough false for the backups after the time that the user has asked for.
 * @returns its backups. In the week of grace after a rebuild, also a caveat for each history that the rebuild replaced.
 * @throws {Failure} `whose-latest` unless an answer or a rebuild explains all the other histories.
 */
export function onlyCurrentHistory<Entry extends ListedBackup>(
  backups: readonly Entry[],
  options: { readonly isSigned: boolean; readonly isEarlyEnough: (backup: Entry) => boolean },
): { readonly backups: readonly Entry[]; readonly caveats: readonly Caveat[] } {
  const historiesNow = readHistories(backups, options);
  const currentNow = currentHistories(historiesNow);
  const clusters = currentNow.map(({ head }) => head.manifest.cluster);
  const matchesAllClusters = (other: ClusterIdentity) => clusters.every((cluster) => isSameCluster(cluster, other));
  if (!clusters.every(matchesAllClusters)) {
    throw refusalFailure({
      reason: 'whose-latest',
      what: 'the store has snapshots of several clusters, and it is unclear which to use',
      why: `it has: ${[...new Set(clusters.map(({ name }) => name))].join(', ')}`,
      next: chooseByNameAdvice,
    });
  }
  const earlyBackups = backups.filter(options.isEarlyEnough);
  const all =
    earlyBackups.length === backups.length
      ? historiesNow
      : readHistories(
          earlyBackups.filter(({ manifest }) => matchesAllClusters(manifest.cluster)),
          options,
        );
  const current = currentHistories(all);
  // If several histories were current at that time, a later answer may have chosen one.
  const continued = current.filter(({ head }) => currentNow.some((history) => history.backups.includes(head)));
  const [chosen, ...others] = continued.length === 1 ? continued : current;
  if (chosen === undefined) return { backups: [], caveats: [] };
  if (others.length === 0) {
    const isInGrace = takenMs(chosen.head) < Date.parse(chosen.head.manifest.lineage?.rebuiltAt ?? '') + graceMs;
    const passedOver = isInGrace ? unansweredHistories(all).filter((history) => history !== chosen) : [];
    const caveats = passedOver.slice(0, maxListed).map(({ head }) => describePassedOver(head, chosen.head));
    return { backups: chosen.backups, caveats };
  }
  throw refusalFailure({
    reason: 'whose-latest',
    what: 'several installations or copies of the cluster have written to the store, and it is unclear which to use',
    why: ['the last backup of each:', ...current.slice(0, maxListed).map(({ head }) => describeBackup(head))].join(
      '\n',
    ),
    next: 'instead of latest, give the name of the one that you mean',
  });
}

/** The rebuild may have been a rehearsal, and the other backups those of production. */
function describePassedOver(head: ListedBackup, chosen: ListedBackup): Caveat {
  const { cluster, members } = chosen.manifest;
  const differences = describeDifferences(head.manifest, { ...cluster, members: members.map(({ name }) => name) });
  const text = [
    'latest passes over the backups that a recent rebuild has left behind',
    `  the last one is ${describeBackup(head)}`,
    ...(differences.length === 0 ? [] : [`  it has ${differences.join('; ')}`]),
    '  if you want that backup, give its name instead of latest',
  ].join('\n');
  return { text, isDoubt: differences.length > 0 };
}

export interface Doubt {
  readonly why: string;
  /** The backup that the user may want instead. */
  readonly alternative: NamedBackup | undefined;
  /**
   * Set if a user who asks for `latest` may well want the latest backup despite this doubt, for example to undo a
   * restore.
   */
  readonly mayBeIntended?: boolean;
}

/**
 * Why the newest backup in the cluster's history may not be what the user wants.
 * @param links that backup's chain, starting with the full backup.
 * @param store.copies the backups that other copies of the cluster wrote, newest first.
 */
export function doubtAbout(
  links: readonly NamedBackup[],
  store: {
    readonly ownBackups: readonly ListedBackup[];
    readonly copies: readonly ListedBackup[];
    readonly cluster: ClusterSelector;
  },
): Doubt | undefined {
  const { ownBackups, copies, cluster } = store;
  const history = cluster?.history;
  const latestManifest = links.at(-1)?.manifest;
  if (latestManifest === undefined) return undefined;
  const sizeDrop = links[0]?.manifest.holdsLess;
  const largerBackup = ownBackups.find(
    ({ name }) => name === sizeDrop?.than && !isAnswered(history, shrinkId(sizeDrop)),
  );
  if (largerBackup !== undefined) {
    return { why: `it holds far less than ${largerBackup.name}: ${sizeDrop?.why}`, alternative: largerBackup };
  }
  const rival = findRivalEndpointSave(latestManifest, ownBackups, cluster);
  if (rival !== undefined) {
    return { why: `it is not signed, and ${rival.name} is from another copy of the cluster`, alternative: rival };
  }
  const newerBackup = possibleSuccessors(copies, { head: latestManifest, ownBackups, cluster })[0];
  if (newerBackup !== undefined) {
    return {
      why: `${newerBackup.name} is newer, but the agents that answer did not write it`,
      alternative: newerBackup,
    };
  }
  const laterBackup = cluster && history && findRevertedHead({ ownBackups, copies, cluster, history });
  if (laterBackup !== undefined) {
    const data = laterBackup.manifest.revision > latestManifest.revision ? 'later' : 'other';
    return {
      why: `${laterBackup.name} has ${data} data, so this cluster may have been reverted to an image`,
      alternative: laterBackup,
    };
  }
  const { operation, revision = Infinity } = history?.timeline ?? {};
  if (history === undefined || !isOfEarlierTimeline(latestManifest, history) || latestManifest.revision <= revision) {
    return undefined;
  }
  return {
    why: `operation ${operation} has undone its last writes, by restoring revision ${revision}`,
    alternative: ownBackups.find(({ manifest }) => manifest.revision === revision),
    mayBeIntended: true,
  };
}

/** Set if the revision that the user has asked for stands for two different states. */
export function doubtAboutRevision(
  revision: number,
  chosen: SnapshotManifest,
  ownBackups: readonly ListedBackup[],
): Doubt | undefined {
  const alternative = findOtherUseOfRevision(revision, chosen, ownBackups);
  if (alternative === undefined) return undefined;
  return {
    why: `etcd has reused its revisions after a restore or recovery, so revision ${revision} may also mean ${alternative.name}`,
    alternative,
  };
}

/**
 * A snapshot from --endpoints has no signature or lineage, and a copy of a cluster has the original's UID. Finds a recent
 * backup that shows two copies at work: it has this cluster's name while `latest` doesn't, or another etcd saved it
 * when the etcd of `latest` already existed. After a restore, the old etcd saves nothing more.
 */
function findRivalEndpointSave(
  latest: SnapshotManifest,
  backups: readonly ListedBackup[],
  cluster: ClusterSelector,
): ListedBackup | undefined {
  if (!isEndpointSave(latest)) return undefined;
  const isSameEtcd = ({ manifest }: ListedBackup) => manifest.cluster.etcdClusterId === latest.cluster.etcdClusterId;
  const firstMs = backups.filter(isSameEtcd).reduce((ms, backup) => Math.min(ms, takenMs(backup)), Infinity);
  const hasOwnName = (manifest: SnapshotManifest) => manifest.cluster.name === cluster?.name;
  return backups
    .filter((backup) => !isSameEtcd(backup) && Date.parse(latest.time) - takenMs(backup) < endpointRivalMs)
    .filter((backup) =>
      hasOwnName(backup.manifest) === hasOwnName(latest) ? takenMs(backup) > firstMs : hasOwnName(backup.manifest),
    )
    .sort((a, b) => takenMs(b) - takenMs(a))[0];
}

/**
 * Finds the last of the unexplained backups that the cluster forgot when its machines were reverted to an earlier image.
 * Ignores a backup that the owner has restored.
 */
function findRevertedHead({
  ownBackups,
  copies,
  cluster,
  history,
}: {
  readonly ownBackups: readonly ListedBackup[];
  readonly copies: readonly ListedBackup[];
  readonly cluster: ClusterIdentity;
  readonly history: BackupHistory;
}): ListedBackup | undefined {
  // Revisions alone may not reveal a revert, because the revision may have caught up before the next backup. In that
  // case, an agent has noticed the other backups and set `foundLaterAt`.
  const isLater = (head: ListedBackup) =>
    wasRevertedAfter(head, ownBackups) || Date.parse(history.foundLaterAt ?? '') > takenMs(head);
  return findHeads(withoutSetAside(copies, history).filter(({ manifest }) => isQuorumConfirmed(manifest)))
    .filter((head) => !endedBeforeRebuild(head, cluster, history.rebuilt?.at))
    .find((head) => isLater(head) && history.timeline.revision !== head.manifest.revision);
}

/**
 * The backups outside the known history that may be later backups of this cluster. If the newest known backup (`head`)
 * was taken without a quorum, it may be far behind, so a successor must also follow the last backups taken with a
 * quorum. The agents apply the same rule when they judge the backups.
 */
export function possibleSuccessors<Entry extends ListedBackup>(
  cloneBackups: readonly Entry[],
  context: {
    readonly head: SnapshotManifest | undefined;
    readonly ownBackups: readonly ListedBackup[];
    readonly cluster: ClusterSelector;
  },
): Entry[] {
  const { head, ownBackups, cluster } = context;
  const confirmedHeads =
    head === undefined || isQuorumConfirmed(head)
      ? []
      : findHeads(ownBackups.filter(({ manifest }) => isQuorumConfirmed(manifest)));
  const ownHeads = [head, ...confirmedHeads.map(({ manifest }) => manifest)];
  return withoutSetAside(cloneBackups, cluster?.history).filter(({ manifest }) =>
    ownHeads.every((head) => mayBeSuccessor(manifest, head, cluster)),
  );
}

/**
 * Whether a backup outside the known history may still be a later backup of this cluster. Its node may be down, and the
 * other agents may never have learned of it. Or the machines may have been reverted to an earlier state. We can't tell
 * these cases from a clone's backup.
 * @param head the last backup in the known history, if there is one.
 */
function mayBeSuccessor(
  candidate: SnapshotManifest,
  head: SnapshotManifest | undefined,
  cluster: ClusterSelector,
): boolean {
  if (candidate.lineage === undefined || candidate.cluster.name !== (head?.cluster ?? cluster)?.name) return false;
  if (head?.lineage !== undefined && descendsFrom(candidate.lineage, head.lineage)) return true;
  if (cluster?.silentNodes?.includes(candidate.node) !== true) return false;
  return (
    head === undefined ||
    (candidate.revision > head.revision && (candidate.time > head.time || !isQuorumConfirmed(head)))
  );
}

export function whichLatestRefusal(head: NamedBackup, { why, alternative }: Doubt, storeName: string): Failure {
  return refusalFailure({
    reason: 'which-latest',
    what: `the latest backup may not be the one that you want: ${why}`,
    why: [head, ...(alternative === undefined ? [] : [alternative])].map(describeBackup).join('\n'),
    next: advise`${nothingTouched}; instead of latest, give the name of the backup that you mean; to see all: $ kubectl etcd snapshot list ${storeName}`,
  });
}

function describeBackup({ name, manifest: { cluster, node, time, revision, keys, unleased } }: NamedBackup): string {
  // Also show the number of keys without a lease, because that is the count that we use to detect data loss.
  const unleasedText =
    unleased === undefined || unleased.keys === keys ? '' : `, ${unleased.keys} of them without a lease`;
  return `${name} (${cluster.name}, taken on ${node} at ${time}, revision ${revision}${keys === undefined ? '' : `, ${keys} keys${unleasedText}`})`;
}
