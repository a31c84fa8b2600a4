/** Decides which snapshots of a store may be deleted, by name or by retention rules, and deletes them. */
import { backupApi } from '../../core/api/routes/backups.ts';
import { verifyByReadingBack } from '../../core/backups/read-back.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, refusalFailure, wrongUsageFailure, Failure } from '../../core/base/errors/failure.ts';
import { planCheckedRetention, type RetentionOptions } from '../../core/backups/retention/plan-retention.ts';
import { damagedBackupText } from '../../core/backups/catalog.ts';
import { isSnapshotSuperseded } from '../../core/data/snapshot/confirmed.ts';
import { setAsideId } from '../../core/data/snapshot/answers.ts';
import { sortByHistory, historyOf, emptyHistory } from '../../core/data/snapshot/lineage.ts';
import {
  type SnapshotManifest,
  isSameCluster,
  type ClusterIdentity,
  type NamedBackup,
} from '../../core/data/snapshot/manifest.ts';
import { fetchBackupStates } from '../cluster/backup-states.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { formatCount } from '../report/format-count.ts';
import type { Progress } from '../report/progress.ts';
import type { Catalog } from '../stores/catalog/catalog.ts';
import { belongsToCluster } from '../stores/catalog/latest.ts';
import { isEndpointSave, loadTrustAnchors } from '../stores/catalog/trust.ts';
import type { StoreContext } from '../stores/store-connections.ts';

export type Entry = Catalog['entries'][number];

/** @throws {Failure} `snapshot-missing`, exit code 2, before anything is deleted. */
export function findSnapshotsByName({ entries }: Catalog, names: readonly string[], storeTitle: string): Entry[] {
  const missingName = names.find((name) => !entries.some(({ entry }) => entry.name === name));
  if (missingName === undefined) return entries.filter(({ entry }) => names.includes(entry.name));
  throw wrongUsageFailure({
    reason: 'snapshot-missing',
    what: `${missingName} is not in ${storeTitle}`,
    next: advise`nothing was deleted; $ kubectl etcd snapshot list ${storeTitle} --all-clusters`,
  });
}

/**
 * Refuses to delete any cluster's newest verified full snapshot.
 * @param isCopy tells whether a backup was made by a clone of this cluster. Such backups aren't protected, and don't
 * count as a newer backup of this cluster.
 * @throws {Failure} `newest-verified`, exit code 5.
 */
export function assertKeepsNewestVerified(
  { entries }: Catalog,
  entriesToDelete: readonly Entry[],
  isCopy: (manifest: SnapshotManifest) => boolean = () => false,
): void {
  const verifiedEntries = entries
    .flatMap(({ entry }) => (entry.kind === 'snapshot' ? entry : []))
    .filter(({ manifest }) => manifest.verified !== undefined && manifest.increment === undefined && !isCopy(manifest));
  for (const entry of verifiedEntries.filter((entry) => entriesToDelete.some((target) => target.entry === entry))) {
    const { cluster } = entry.manifest;
    const orderedEntries = sortByHistory(verifiedEntries.filter(({ manifest }) => belongsToCluster(manifest, cluster)));
    const entryOrderMs = orderedEntries.find((backup) => backup.entry === entry)?.orderMs ?? Infinity;
    const hasNewer = orderedEntries.some(
      ({ entry: other, orderMs }) =>
        other.name !== entry.name && orderMs >= entryOrderMs && !isSnapshotSuperseded(other.manifest, entry.manifest),
    );
    if (hasNewer) continue;
    const hasOlder = orderedEntries.some(
      ({ entry: other }) => !entriesToDelete.some((target) => target.entry === other),
    );
    throw refusalFailure({
      reason: 'newest-verified',
      what: `${entry.name} is the newest verified snapshot of ${cluster.name}`,
      why: hasOlder
        ? 'the verified snapshots that would remain here have older data'
        : 'no verified full snapshot of this cluster would remain here',
      next: advise`nothing was deleted; save another first: $ kubectl etcd snapshot save --store NAME; to delete it anyway, add --even-newest-verified`,
    });
  }
}

export async function deleteCatalogEntries(entriesToDelete: readonly Entry[], signal: AbortSignal): Promise<string[]> {
  const deletedNames: (readonly string[])[] = [];
  for (const [store, entries] of Map.groupBy(entriesToDelete, (entry) => entry.store)) {
    const names = entries.map(({ entry }) => entry.name);
    deletedNames.push(await store.delete(names, signal));
  }
  return deletedNames.flat();
}

/** A snapshot and its retention verdict. */
export interface PruneDecision {
  readonly entry: Catalog['entries'][number];
  readonly stays: boolean;
  readonly because: readonly string[];
  /** Whether the rules were not applied, because the snapshot isn't known to be this cluster's. */
  readonly isForeign: boolean;
}

interface PrunePlan extends Record<'unexplained' | 'leftBehind', readonly NamedBackup[]> {
  readonly decisions: PruneDecision[];
  readonly warnings: string[];
}

/**
 * Applies the retention rules, newest snapshot first. Each node's directory is judged separately; otherwise the only
 * snapshot kept could be on one node, and be lost with it.
 */
export async function planPrune(
  { entries }: Pick<Catalog, 'entries'>,
  {
    snapshotsInUse,
    owner,
    etcdClusterId,
    isDamaged = () => Promise.resolve(false),
    ...retentionOptions
  }: Omit<RetentionOptions, 'inUse' | 'schedule'> & {
    /** Snapshots that an agent is reading for a restore or drill, as `URL NAME`. */
    readonly snapshotsInUse: ReadonlySet<string>;
    /** Set with --endpoints, where neither a CA nor a history tells this cluster's snapshots from those of a copy. */
    readonly etcdClusterId?: string | undefined;
    /** Checks a snapshot before others are deleted in its favor. */
    readonly isDamaged?: (entry: PruneDecision['entry']) => Promise<boolean>;
  },
): Promise<PrunePlan> {
  const unexplained: NamedBackup[] = [];
  const leftBehind: NamedBackup[] = [];
  const decisions: PruneDecision[] = [];
  const warnings: string[] = [];
  // A copy that was restored from a snapshot has the original's UID, and may have its name too.
  const mayBeOfCopy = ({ entry }: PruneDecision['entry']) => {
    if (etcdClusterId === undefined || entry.kind !== 'snapshot') return false;
    const { cluster } = entry.manifest;
    const isExactMatch =
      cluster.uid === owner.cluster.uid &&
      cluster.name === owner.cluster.name &&
      cluster.etcdClusterId === etcdClusterId;
    return isSameCluster(cluster, owner.cluster) && !isExactMatch;
  };
  for (const entry of entries.filter(mayBeOfCopy)) {
    const because = ['from a copy of this cluster, or from before a restore: neither counted nor deleted'];
    decisions.push({ entry, stays: true, because, isForeign: true });
  }
  const judgedEntries = entries.filter((entry) => !mayBeOfCopy(entry));
  for (const [store, storeEntries] of Map.groupBy(judgedEntries, (entry) => entry.store)) {
    const snapshots = storeEntries.flatMap((catalogEntry) =>
      catalogEntry.entry.kind === 'snapshot' ? [{ ...catalogEntry.entry, catalogEntry }] : [],
    );
    const inUse = (name: string) => snapshotsInUse.has(`${store.url} ${name}`);
    // Plain files are never signed, and nor is anything that the `backup` role saves. In a directory on this machine,
    // file permissions vouch for them instead. They are judged apart, so that they never push out a signed backup.
    // The name must match too, because a staging copy has the original's UID.
    // The same goes for snapshots that were saved with --endpoints, in any store.
    const needsNoSignature = ({ signature, fromEndpoint, cluster: { uid, name } }: SnapshotManifest) =>
      (store.url.startsWith('file:') || fromEndpoint === true) &&
      signature === undefined &&
      uid === owner.cluster.uid &&
      name === owner.cluster.name;
    const groups = Map.groupBy(snapshots, ({ manifest }) => (needsNoSignature(manifest) ? undefined : owner.authority));
    for (const [authority, group] of groups) {
      const groupOptions = { ...retentionOptions, owner: { ...owner, authority }, inUse };
      const plan = await planCheckedRetention(group, groupOptions, ({ catalogEntry }) => isDamaged(catalogEntry));
      const { keep, remove, warning, damaged } = plan;
      unexplained.push(...plan.unexplained);
      leftBehind.push(...plan.leftBehind);
      for (const { name, catalogEntry } of damaged) {
        warnings.push(`not counting ${name}, because ${damagedBackupText}; take a new backup`);
        const because = ['it is damaged: neither counted nor deleted'];
        decisions.push({ entry: catalogEntry, stays: true, because, isForeign: false });
      }
      if (warning !== undefined) warnings.push(store.node === undefined ? warning : `on ${store.node}, ${warning}`);
      for (const { snapshot, because, isForeign = false } of keep) {
        decisions.push({ entry: snapshot.entry.catalogEntry, stays: true, because, isForeign });
      }
      for (const { snapshot, because } of remove) {
        decisions.push({ entry: snapshot.entry.catalogEntry, stays: false, because, isForeign: false });
      }
    }
  }
  warnings.push(...endpointSaveWarnings(decisions, owner.cluster));
  return { decisions: decisions.sort((a, b) => (timeOf(a) < timeOf(b) ? 1 : -1)), warnings, unexplained, leftBehind };
}

/** Says what we took on trust about the snapshots that were saved with --endpoints. */
function endpointSaveWarnings(decisions: readonly PruneDecision[], { name, uid }: ClusterIdentity): string[] {
  const { length } = decisions.filter(
    ({ entry: { entry }, isForeign }) => !isForeign && entry.kind === 'snapshot' && isEndpointSave(entry.manifest),
  );
  if (length === 0) return [];
  const sameNameText =
    uid === undefined ? `; if another etcd has the same cluster ID, its snapshots count as ${name}'s too` : '';
  return [`not verified: who wrote the ${formatCount(length, 'unsigned snapshot')} from --endpoints${sameNameText}`];
}

async function hasWrongChecksum({ store, entry }: PruneDecision['entry'], signal: AbortSignal): Promise<boolean> {
  if (entry.kind !== 'snapshot') return false;
  const { name, manifest } = entry;
  const alteredReason = 'snapshot-altered-by-store';
  try {
    await verifyByReadingBack({
      store: store.files,
      name,
      expected: manifest.stored ?? manifest,
      alteredReason,
      signal,
    });
    return false;
  } catch (error) {
    if (error instanceof Failure && error.reason === alteredReason) return true;
    throw error;
  }
}

/** Whether the store has files, but none that any rule could ever delete. It would then grow without limit. */
export function holdsOnlyForeignFiles({ entries }: Catalog, decisions: readonly PruneDecision[]): boolean {
  if (decisions.length > 0) return decisions.every(({ isForeign }) => isForeign);
  return entries.some(({ entry }) => entry.kind === 'foreign');
}

export function timeOf({ entry: { entry } }: PruneDecision): string {
  return (entry.kind === 'snapshot' ? entry.manifest.time : entry.modifiedAt) ?? '';
}

/**
 * Like `planPrune`, but asks the agents which snapshots are this cluster's, and which are in use.
 * @param options.answers the IDs from `--accept`. They hold for this run only.
 */
export async function planPruneForCluster(
  catalog: Catalog,
  rules: RetentionOptions['rules'],
  {
    storeContext,
    progress,
    answers,
  }: { readonly storeContext: StoreContext; readonly progress: Progress; readonly answers: readonly string[] },
) {
  const connection = await storeContext.open();
  const { signal } = storeContext.context;
  const [trustAnchors, { states }] = await Promise.all([
    loadTrustAnchors(storeContext),
    fetchBackupStates(connection, signal),
  ]);
  const snapshotsInUse = new Set(states.flatMap((state) => state.reading));
  // The history identifies this cluster's backups. If no agent reports one, use an empty history, so that all backups
  // with a sequence number are kept.
  const recorded = historyOf(states) ?? emptyHistory;
  const history = { ...recorded, answers: [...(recorded.answers ?? []), ...answers.map((id) => ({ id, number: 0 }))] };
  const ownership = { cluster: connection.cluster, ...trustAnchors, history };
  return await planPrune(catalog, {
    rules,
    owner: ownership,
    etcdClusterId: connection.route === 'endpoints' ? connection.etcdClusterId : undefined,
    snapshotsInUse,
    nowMs: Date.now(),
    signal,
    isDamaged: async (catalogEntry) => {
      // Agents mark damaged files in their stores, but nothing watches a directory on this machine.
      if (!catalogEntry.store.url.startsWith('file:')) return false;
      progress.wait(`checking ${catalogEntry.entry.name}`);
      return await hasWrongChecksum(catalogEntry, signal);
    },
  });
}

/** Says why `snapshot prune` deletes nothing, and how to answer. */
export function describeUnexplained(lastBackups: readonly NamedBackup[], store: string): Message {
  const { names, flags } = namesAndAnswers(lastBackups);
  return advise`nothing is deleted, because this cluster's agents have no record of ${names}; see who wrote the backups: $ kubectl etcd snapshot list ${store}; if their writer has stopped, add ${flags} to keep them and prune the others`;
}

/** Says why `snapshot prune` keeps the backups from before a rebuild, and how to answer. */
export function describeLeftBehind(lastBackups: readonly NamedBackup[]): string {
  const { names, flags } = namesAndAnswers(lastBackups);
  return `The backups from before the rebuild stay, because the cluster that wrote ${names} may still need them.\nIf that cluster is gone, add ${flags} to let them expire. Its later backups stay.`;
}

function namesAndAnswers(lastBackups: readonly NamedBackup[]): { readonly names: string; readonly flags: string } {
  return {
    names: lastBackups.map(({ name }) => name).join(', '),
    flags: lastBackups.map((backup) => `--accept ${setAsideId(backup)}`).join(' '),
  };
}

/**
 * A clone would take the original's backups for its own.
 * @param answers the IDs from `--accept`. The agents don't record them, because a CronJob's role may not change anything.
 * @throws {Failure} `machine-changed`, exit code 5, if an agent has an unexplained new machine or address.
 */
export async function assertIsNoClone(
  connection: ClusterConnection,
  answers: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const replies = await askEachAgent(connection, backupApi.state.request({ query: { runCount: 0 } }), signal);
  const changes = [...replies].flatMap(([node, reply]) =>
    reply instanceof Failure || reply.machineChange === undefined ? [] : { node, ...reply.machineChange },
  );
  const unanswered = changes.filter(({ id }) => !answers.includes(id));
  if (unanswered.length === 0) return;
  const nodes = unanswered.map(({ node }) => node);
  throw refusalFailure({
    reason: 'machine-changed',
    what: `nothing is deleted, because ${nodes.join(', ')} may be ${nodes.length === 1 ? 'a clone' : 'clones'}`,
    why: unanswered.map(({ node, differences }) => `${node}: ${differences.join('; ')}`).join('\n'),
    next: `if the backups are this cluster's, and no original needs them, add ${unanswered.map(({ id }) => `--accept ${id}`).join(' ')}`,
  });
}
