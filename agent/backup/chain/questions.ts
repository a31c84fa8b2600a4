/**
 * Compares the lines of backups in a store with this cluster's history, and raises the questions that only the
 * cluster's owner can answer. Pure.
 */
import { hashOfRecipients } from '../../../core/backups/key-use.ts';
import type { StoreQuestion } from '../../../core/backups/node-state.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import {
  answeredBackups,
  backupDigest,
  isAnswered,
  maxAnsweredBackups,
  adoptedLineId,
  adoptionId,
  keepAfterAllId,
  setAsideId,
  shrinkId,
  type Answer,
} from '../../../core/data/snapshot/answers.ts';
import { describeSizeDrop } from '../../../core/data/snapshot/size-drop.ts';
import {
  decisionNow,
  emptyHistory,
  isInHistory,
  isOfEarlierTimeline,
  mergeHistories,
  nextBackupNumber,
  recentAncestors,
  sortByHistory,
  withAncestorsOf,
  type BackupHistory,
  type ListedBackup,
} from '../../../core/data/snapshot/lineage.ts';
import {
  describeDifferences,
  firstSinceFork,
  readLines,
  recentForMs,
  sharesOrigin,
  takenMs,
  wasRevertedAfter,
  writtenMs,
  type Line,
  type StoreLines,
} from '../../../core/data/snapshot/lines.ts';
import { isSameCluster, type ClusterIdentity } from '../../../core/data/snapshot/manifest.ts';
import { isInFuture } from '../../../core/data/snapshot/taken-at.ts';
import { undoesNewKey, withNewerSettings, type Settings } from '../newer-settings.ts';

const maxQuestions = 10;
/**
 * The sort order of questions. `set-back` questions pause retention, so they come first, where `maxQuestions` won't cut
 * them off.
 */
const priorityByKind = { 'set-back': 0, rival: 1, 'other-cluster': 1, 'left-behind': 2 };
/** A clone with the same schedule writes its backup within this time of ours. */
const sameTickWindowMs = 30 * 60_000;

export interface SurveyedBackup extends ListedBackup {
  /** Whether the backup has this installation's signature. A clone's backups have it too. */
  readonly isSigned: boolean;
}

export interface ReviewContext {
  readonly cluster: ClusterIdentity;
  /** According to this node's member. Undefined if the member doesn't answer, or if no backup is in question. */
  readonly etcdClusterId: string | undefined;
  readonly history: BackupHistory;
  readonly schedule: { readonly name: string; readonly settings: Settings; readonly recipients: readonly string[] };
  /** The nodes whose agents don't answer. */
  readonly silentNodes: readonly string[];
  /** When this agent started. */
  readonly startedMs: number;
  readonly nowMs: number;
  /** The previous check's questions. */
  readonly previousQuestions: readonly StoreQuestion[];
}

export interface StoreReview {
  readonly questions: readonly StoreQuestion[];
  /** Maps each ID that the owner may answer with to the entries that it adds to the history. */
  readonly offers: ReadonlyMap<string, BackupHistory>;
  /**
   * The answer IDs that the agent accepts without asking the owner, because its history shows that the backups in
   * question are ours.
   */
  readonly provenIds: readonly string[];
  /** Set if all questions are answered, but the store won't show that until the next backup. */
  readonly whyUnrecorded: string | undefined;
}

/** A group of related backups that aren't in this cluster's history. */
interface UnknownBackups extends Line<SurveyedBackup> {
  /** Whether resolving the snapshot name `latest` would pick or offer one of these backups. */
  readonly isLive: boolean;
}

export function reviewStore(backups: readonly SurveyedBackup[], context: ReviewContext): StoreReview {
  const { cluster, history, silentNodes } = context;
  const { all, live } = readLinesWithAndWithoutCa(backups);
  const knownBackups = findKnownBackups(backups, context);
  const ownBackups = [...knownBackups].filter(
    ({ manifest, isSigned }) => isSigned && isSameCluster(manifest.cluster, cluster),
  );
  const offers = shrinkOffers(ownBackups, history);
  const provenIds: string[] = [];
  const questions: StoreQuestion[] = [];
  const groups = groupUnknownBackups({ all, live }, knownBackups, ownBackups);
  for (const group of groups) {
    const { head } = group;
    const { node, time, lineage } = head.manifest;
    const adoptableBackups = group.backups.slice(0, maxAnsweredBackups);
    // A rebuild inherits the IDs of an adoption, but not its list of backups, which would then never expire. Ask again
    // with new IDs. The old ones must not count, because this may be a rehearsal.
    const wasAdopted = [adoptedLineId(head), adoptionId(adoptableBackups)].some((id) => isAnswered(history, id));
    const forgottenAt = wasAdopted ? history.rebuilt?.at : undefined;
    const setAsideAnswerId = forgottenAt === undefined ? setAsideId(head) : keepAfterAllId(head);
    const classification = classify(group, ownBackups, context);
    const isSilent = head.isSigned && silentNodes.includes(node);
    const isThisCluster = isSameCluster(head.manifest.cluster, cluster);
    const isRival = classification?.kind === 'rival' && !isSilent;
    const doubts = isThisCluster ? doubtsAboutAdoption(head, { ownBackups, isRival }, context) : {};
    const adoptAnswerId =
      isThisCluster && doubts.adoptableAt === undefined ? adoptionId(adoptableBackups, forgottenAt) : undefined;
    offers.set(setAsideAnswerId, withAnswer(history, { id: setAsideAnswerId }));
    if (adoptAnswerId !== undefined) {
      offers.set(
        adoptAnswerId,
        historyAfterAdoption(
          context,
          { backups: adoptableBackups, own: ownBackups },
          { ours: adoptAnswerId, intended: setAsideId(head), line: adoptedLineId(head) },
        ),
      );
    }
    if (classification === undefined || isAnswered(history, setAsideAnswerId)) continue;
    questions.push({
      ...classification,
      ...doubts,
      name: head.name,
      node,
      time,
      cluster: head.manifest.cluster.name,
      count: adoptableBackups.length,
      isSigned: head.isSigned,
      isSilent,
      isFork: live.length > 1,
      intended: setAsideAnswerId,
      ...omitUndefined({ ours: adoptAnswerId, writer: lineage?.writer, number: lineage?.number }),
    });
  }
  const isLatestAmbiguous =
    ownBackups.length > 0 && (live.length > 1 || live.some(({ head }) => !knownBackups.has(head)));
  for (const { head } of isLatestAmbiguous ? live : []) {
    // Our next backup will supersede the lines that it descends from, so they need no action. Our other lines must be
    // set aside explicitly, by ID.
    const willBeSuperseded =
      ownBackups.includes(head) && (head.manifest.lineage?.writer ?? '') in recentAncestors(history);
    if (willBeSuperseded || !knownBackups.has(head)) continue;
    provenIds.push(setAsideId(head));
    offers.set(setAsideId(head), withAnswer(history, { id: setAsideId(head) }));
  }
  const isSettled = questions.every(({ kind }) => kind === 'left-behind');
  const isUnrecorded = (isLatestAmbiguous && isSettled) || endsWithAcceptedShrink(ownBackups, context);
  return {
    questions: questions.sort((a, b) => priorityByKind[a.kind] - priorityByKind[b.kind]).slice(0, maxQuestions),
    offers,
    provenIds,
    whyUnrecorded: isUnrecorded ? 'the store does not yet show which backup is the latest' : undefined,
  };
}

/**
 * Groups the backups into lines as `latest` would, both with and without verifying signatures against our CA. A line is
 * live if either view says so. Otherwise a forged manifest could hide a line by claiming to replace it. Like `latest`,
 * ignores manifests that have no signature at all.
 */
function readLinesWithAndWithoutCa(backups: readonly SurveyedBackup[]): StoreLines<SurveyedBackup> {
  const signedBackups = backups.filter(({ isSigned, manifest }) => isSigned || manifest.signature !== undefined);
  const linesWithoutCa = readLines(signedBackups);
  if (signedBackups.every(({ isSigned }) => isSigned)) return linesWithoutCa;
  const linesWithCa = readLines(
    signedBackups.filter(({ isSigned }) => isSigned),
    { isSigned: true },
  );
  const hiddenLines = linesWithCa.all.filter(({ head }) => !linesWithoutCa.all.some((line) => line.head === head));
  const liveHeads = new Set([...linesWithCa.live, ...linesWithoutCa.live].map(({ head }) => head));
  const allLines = [...hiddenLines, ...linesWithoutCa.all];
  return { all: allLines, live: allLines.filter(({ head }) => liveHeads.has(head)) };
}

/** The backups that our history accounts for, so that the owner needn't be asked about them. */
function findKnownBackups(backups: readonly SurveyedBackup[], context: ReviewContext): ReadonlySet<SurveyedBackup> {
  let { history } = context;
  const isAdopted = answeredBackups(history, 'adopted');
  const numberOf = ({ manifest }: SurveyedBackup) => manifest.lineage?.number ?? 0;
  const knownBackups = new Set<SurveyedBackup>();
  for (const backup of backups.toSorted((a, b) => numberOf(b) - numberOf(a))) {
    const { manifest } = backup;
    const isWrittenHere = backup.isSigned && isInHistory(manifest, history);
    if (isWrittenHere) history = withAncestorsOf(manifest, history);
    const isKnown = isSameCluster(manifest.cluster, context.cluster)
      ? isWrittenHere || isAdopted(backup)
      : // Another cluster's backup is known if we wrote it before a restore replaced that cluster's data.
        isWrittenHere && isOfEarlierTimeline(manifest, history);
    if (isKnown) knownBackups.add(backup);
  }
  return knownBackups;
}

/** One group for each line that isn't ours, and one for the unknown backups within our own lines. */
function groupUnknownBackups(
  { all, live }: StoreLines<SurveyedBackup>,
  knownBackups: ReadonlySet<SurveyedBackup>,
  ownBackups: readonly SurveyedBackup[],
): UnknownBackups[] {
  const ungrouped = new Set(all.flatMap(({ backups }) => backups).filter((backup) => !knownBackups.has(backup)));
  const groups = all
    .filter(({ head }) => !knownBackups.has(head))
    .map((line) => {
      const backups = line.backups.slice(line.backups.indexOf(line.head)).filter((backup) => ungrouped.delete(backup));
      return { head: line.head, backups, isLive: live.includes(line) };
    });
  // Group the remaining unknown backups. They have no sequence number, were taken without a quorum, or were signed by a
  // CA that has since been replaced.
  const lastOwnFullBackupMs = Math.max(
    ...ownBackups.filter(({ manifest }) => manifest.increment === undefined).map(writtenMs),
  );
  for (const line of all) {
    const backups = line.backups.filter((backup) => ungrouped.delete(backup));
    const [head] = backups;
    if (head !== undefined) {
      groups.push({
        head,
        backups,
        isLive: takenMs(head) > lastOwnFullBackupMs - (head.isSigned ? sameTickWindowMs : 0),
      });
    }
  }
  return groups;
}

type Classification = Pick<StoreQuestion, 'kind' | 'hasNewerSettings' | 'newerKey'>;

function classify(
  group: UnknownBackups,
  ownBackups: readonly SurveyedBackup[],
  context: ReviewContext,
): Classification | undefined {
  const { head, isLive } = group;
  const { cluster, history } = context;
  // Report another cluster's backups only once we have backups of our own that they could be mistaken for.
  if (!isSameCluster(head.manifest.cluster, cluster)) {
    return isLive && ownBackups.length > 0 ? { kind: 'other-cluster' } : undefined;
  }
  const isBeforeRebuild = takenMs(head) < Date.parse(history.rebuilt?.at ?? '');
  if (isBeforeRebuild && (!isLive || firstSinceFork(ownBackups, head) === undefined)) return { kind: 'left-behind' };
  const revert = detectRevert(group, ownBackups, context);
  // If the other line has newer settings, report the revert even when that line is no longer live, because our settings
  // are still outdated.
  if (revert !== undefined && (isLive || revert.hasNewerSettings === true)) return revert;
  const isRelated = head.isSigned && sharesOrigin(head.manifest, history);
  return { kind: isLive && (ownBackups.length > 0 || isRelated) ? 'rival' : 'left-behind' };
}

/**
 * Detects whether the unknown backups are our own, from before this machine was reverted to an earlier state. A clone's
 * first backups also continue our history, but they appear while this agent runs, whereas a reverted machine finds its
 * backups at startup. Keeps the first classification, because restarts and new backups hide this difference.
 */
function detectRevert(
  { head, backups }: UnknownBackups,
  ownBackups: readonly SurveyedBackup[],
  { history, schedule, silentNodes, startedMs, nowMs, previousQuestions }: ReviewContext,
): Classification | undefined {
  if (!head.isSigned || head.manifest.lineage === undefined) return undefined;
  const recipientsHash = hashOfRecipients(schedule.recipients);
  const previousQuestion = previousQuestions.find(
    ({ intended, isSilent }) => intended === setAsideId(head) && isSilent !== true,
  );
  if (previousQuestion !== undefined) {
    const { kind, hasNewerSettings, newerKey } = previousQuestion;
    if (kind !== 'set-back') return undefined;
    return {
      kind,
      ...omitUndefined({ hasNewerSettings, newerKey: newerKey?.replaces === recipientsHash ? newerKey : undefined }),
    };
  }
  // A future-dated backup doesn't count as new: a machine that is reverted along with its memory starts with its clock
  // at the time of the image.
  const wasTakenSinceStartup = takenMs(head) >= startedMs && !isInFuture(takenMs(head), nowMs);
  if (wasTakenSinceStartup || silentNodes.includes(head.manifest.node)) return undefined;
  const scheduleBackups = backups.filter(
    ({ manifest, isSigned }) => isSigned && manifest.schedule?.name === schedule.name,
  );
  const [newerBackup] = withNewerSettings(scheduleBackups.slice(0, 1), schedule.settings);
  const isContinued =
    firstSinceFork(ownBackups, head) === undefined &&
    (newerBackup !== undefined || sharesOrigin(head.manifest, history));
  if (!isContinued && !wasRevertedAfter(head, ownBackups)) return undefined;
  if (newerBackup === undefined) return { kind: 'set-back' };
  const newerKey = { recipients: newerBackup.manifest.stored?.encryptTo ?? [], replaces: recipientsHash };
  return {
    kind: 'set-back',
    hasNewerSettings: true,
    ...(undoesNewKey(newerBackup, schedule.recipients) && { newerKey }),
  };
}

/**
 * Says how the cluster that wrote `head` differs from this one, and withholds adoption while that cluster may still be
 * running. A copy has this cluster's UID, and often its name. But a copy that was seeded from a snapshot has another
 * etcd cluster ID, and a clone of the disks shows itself as a rival.
 */
function doubtsAboutAdoption(
  head: SurveyedBackup,
  { ownBackups, isRival }: { readonly ownBackups: readonly SurveyedBackup[]; readonly isRival: boolean },
  { cluster, etcdClusterId, nowMs }: ReviewContext,
): Pick<StoreQuestion, 'differences' | 'adoptableAt'> {
  const newestOwn = newestFullFirst(ownBackups)[0]?.manifest;
  const differences = describeDifferences(head.manifest, {
    name: cluster.name,
    etcdClusterId: etcdClusterId ?? newestOwn?.cluster.etcdClusterId,
    members: newestOwn?.members.map(({ name }) => name) ?? [],
  });
  const isSameEtcd = head.manifest.cluster.etcdClusterId === (etcdClusterId ?? newestOwn?.cluster.etcdClusterId);
  const recentUntilMs = writtenMs(head) + recentForMs(head);
  const mayBeRunning = (isRival || !isSameEtcd) && nowMs < recentUntilMs;
  return {
    ...(differences.length > 0 && { differences }),
    ...(mayBeRunning && { adoptableAt: new Date(recentUntilMs).toISOString() }),
  };
}

/**
 * The history entries that adopt `backups`. Only signed manifests may add to the history's writers, because an unsigned
 * one could name the writers of a running clone.
 */
function historyAfterAdoption(
  { history, nowMs }: ReviewContext,
  { backups, own: ownBackups }: Readonly<Record<'backups' | 'own', readonly SurveyedBackup[]>>,
  ids: Readonly<Record<'ours' | 'intended' | 'line', string>>,
): BackupHistory {
  const writers: BackupHistory['writers'] = {};
  const adoptedDigests: string[] = [];
  for (const backup of backups) {
    const { lineage } = backup.manifest;
    if (!backup.isSigned || lineage === undefined) adoptedDigests.push(backupDigest(backup));
    else writers[lineage.writer] = Math.max(lineage.number, writers[lineage.writer] ?? 0);
  }
  const releasedDigests = releasedByAdoption(backups, ownBackups).map(backupDigest);
  const setAsideUpdate = withAnswer(history, { id: ids.intended });
  return [
    { ...setAsideUpdate, writers },
    withAnswer(history, { id: ids.ours, adopted: adoptedDigests, released: releasedDigests }),
    adoptedDigests.length === 0 ? emptyHistory : withAnswer(history, { id: ids.line }),
    decisionNow(history, nowMs),
    decisionNow({ writers }, nowMs),
  ].reduce(mergeHistories);
}

/**
 * The adopted backups to exempt from the retention rule that keeps a backup if all later ones hold less data. Exempts
 * those that merely have higher revisions, as after a revert, and those whose size drop is no longer reported by their
 * own line.
 */
function releasedByAdoption(
  adoptedBackups: readonly SurveyedBackup[],
  ownBackups: readonly SurveyedBackup[],
): SurveyedBackup[] {
  const fullBackups = newestFullFirst(adoptedBackups);
  const [newestAdoptedManifest, newestOwnManifest] = [
    fullBackups[0]?.manifest,
    newestFullFirst(ownBackups)[0]?.manifest,
  ];
  return fullBackups.filter(({ manifest }) => {
    if (
      newestAdoptedManifest !== undefined &&
      newestAdoptedManifest.holdsLess === undefined &&
      describeSizeDrop(newestAdoptedManifest, manifest) !== undefined
    ) {
      return true;
    }
    if (newestOwnManifest === undefined || manifest.revision <= newestOwnManifest.revision) return false;
    return describeSizeDrop({ ...newestOwnManifest, revision: manifest.revision }, manifest) === undefined;
  });
}

/**
 * The answers with which the owner can accept a drop in data size. Accepting lets retention delete the larger backup
 * and earlier ones of similar size, but not the backups from before an earlier drop.
 */
function shrinkOffers(ownBackups: readonly SurveyedBackup[], history: BackupHistory): Map<string, BackupHistory> {
  const offers = new Map<string, BackupHistory>();
  for (const sizeDrop of ownBackups.flatMap(({ manifest }) => manifest.holdsLess ?? [])) {
    const id = shrinkId(sizeDrop);
    if (offers.has(id) || isAnswered(history, id)) continue;
    const fullBackups = newestFullFirst(ownBackups);
    const largerBackup = fullBackups.find(({ name }) => name === sizeDrop.than);
    if (largerBackup === undefined) continue;
    // The data may have shrunk in several steps since the larger backup.
    const firstLossIndex = fullBackups.findLastIndex(
      ({ manifest: { holdsLess } }) => holdsLess && shrinkId(holdsLess) === id,
    );
    const intermediateBackups = fullBackups.slice(firstLossIndex + 1, fullBackups.indexOf(largerBackup));
    const similarBackups = fullBackups
      .slice(fullBackups.indexOf(largerBackup))
      .filter((backup) => !describeSizeDrop(largerBackup.manifest, backup.manifest));
    // Release nothing if the data has shrunk further since this answer's ID was shown. The new loss is reported only
    // while the larger backup exists.
    const lastLoss =
      fullBackups.find(({ manifest }) => manifest.holdsLess?.than === sizeDrop.than)?.manifest.holdsLess ?? sizeDrop;
    const releasedBackups = shrinkId(lastLoss) === id ? [...intermediateBackups, ...similarBackups] : [];
    offers.set(id, withAnswer(history, { id, released: releasedBackups.map(backupDigest) }));
  }
  return offers;
}

function endsWithAcceptedShrink(ownBackups: readonly SurveyedBackup[], { history, schedule }: ReviewContext): boolean {
  if (history.answers === undefined) return false;
  const fullBackups = newestFullFirst(ownBackups);
  return [fullBackups[0], fullBackups.find(({ manifest }) => manifest.schedule?.name === schedule.name)]
    .flatMap((backup) => backup?.manifest.holdsLess ?? [])
    .some((sizeDrop) => isAnswered(history, shrinkId(sizeDrop)));
}

function newestFullFirst(ownBackups: readonly SurveyedBackup[]): SurveyedBackup[] {
  return sortByHistory(ownBackups.filter(({ manifest }) => manifest.increment === undefined)).map(({ entry }) => entry);
}

function withAnswer(history: BackupHistory, answer: Omit<Answer, 'number'>): BackupHistory {
  return { ...emptyHistory, answers: [{ ...answer, number: nextBackupNumber(history) }] };
}
