/**
 * Compares the backups in a store with this cluster's history, and raises the questions that only the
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
  adoptedHistoryId,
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
  currentHistories,
  describeDifferences,
  endedBeforeRebuild,
  firstSinceFork,
  readHistories,
  sharesOrigin,
  takenMs,
  wasRevertedAfter,
  withoutSetAside,
  writtenMs,
  type StoredHistory,
} from '../../../core/data/snapshot/stored-histories.ts';
import { isSameCluster, type ClusterIdentity } from '../../../core/data/snapshot/manifest.ts';
import { isInFuture } from '../../../core/data/snapshot/taken-at.ts';
import { undoesNewKey, withNewerSettings, type Settings } from '../newer-settings.ts';
import type { MemberFacts } from '../read-member.ts';

const maxQuestions = 10;
/** The questions that stop backups or deletions come first, where `maxQuestions` won't cut them off. */
const priorityByKind = { 'set-back': 0, rival: 1, 'other-cluster': 2, 'left-behind': 3 };

export interface SurveyedBackup extends ListedBackup {
  /** Whether the backup has this installation's signature. A clone's backups have it too. */
  readonly isSigned: boolean;
}

export interface ReviewContext {
  readonly cluster: ClusterIdentity;
  /** Undefined if this node's member doesn't answer, or if no backup is in question. */
  readonly member: Pick<MemberFacts, 'etcdClusterId' | 'revision'> | undefined;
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
  /** The entries to add to the history without asking, because the facts or an earlier answer settle the matter. */
  readonly settled: BackupHistory;
  /** Set if all questions are answered, but the store won't show that until the next backup. */
  readonly whyUnrecorded: string | undefined;
  /**
   * If our own backups have forked, the node that should take that backup. Agents that can't reach each other would
   * otherwise all take one at the same time, and fork again.
   */
  readonly recorder?: string;
}

/** Related backups that aren't in this cluster's history. One answer covers them all. */
type UnknownBackups = StoredHistory<SurveyedBackup>;

export function reviewStore(backups: readonly SurveyedBackup[], context: ReviewContext): StoreReview {
  const { cluster, history } = context;
  // Like `latest`, ignore manifests that have no signature at all.
  const signedBackups = backups.filter(({ isSigned, manifest }) => isSigned || manifest.signature !== undefined);
  const knownBackups = findKnownBackups(signedBackups, context);
  const ownBackups = [...knownBackups].filter(
    ({ manifest, isSigned }) => isSigned && isSameCluster(manifest.cluster, cluster),
  );
  const currentHeads = findCurrentHeads(signedBackups);
  const offers = shrinkOffers(ownBackups, history);
  const settled: BackupHistory[] = [];
  const questions: StoreQuestion[] = [];
  const unknownBackups = signedBackups.filter((backup) => !knownBackups.has(backup));
  const copies = unknownBackups.filter(({ isSigned }) => isSigned);
  const unansweredCopies = new Set(withoutSetAside(copies, history));
  for (const group of groupUnknownBackups(unknownBackups)) {
    const { head } = group;
    const isThisCluster = isSameCluster(head.manifest.cluster, cluster);
    const [intended, ours] = [setAsideId(head), isThisCluster ? adoptionId(group.backups) : undefined];
    const previous = context.previousQuestions.find((question) => question.intended === intended);
    const setAside = { ...withAnswer(history, { id: intended }), setAside: writersOf(group.backups) };
    offers.set(intended, setAside);
    if (ours !== undefined) {
      const { adoption, grace } = historyAfterAdoption(group, ownBackups, context);
      offers.set(ours, mergeHistories(adoption, grace));
      // If an earlier release has asked again, the owner may count on these backups to stay.
      if (inheritsAdoption(head, ours, context)) settled.push(previous ? mergeHistories(adoption, grace) : adoption);
    }
    if (isAnswered(history, intended)) {
      // A rebuild inherits only an answer's ID, and earlier releases recorded nothing else.
      settled.push({ ...setAside, answers: [] });
      continue;
    }
    const classification = classify(group, { ownBackups, currentHeads }, { ...context, previous });
    if (classification === undefined) continue;
    // Earlier releases let time settle some questions. An upgrade doesn't reopen those: the backups stay. Only the
    // questions that those releases have saved lack `isAhead`.
    const wasSettled =
      classification.kind !== 'left-behind' && previous?.kind === 'left-behind' && previous.isAhead === undefined;
    if (wasSettled || (head.isSigned && !unansweredCopies.has(head))) {
      settled.push(setAside);
      continue;
    }
    const isFork = currentHeads.size > 1;
    questions.push({
      ...classification,
      ...describeGroup(group, ownBackups, context),
      isFork,
      intended,
      ...omitUndefined({ ours }),
    });
  }
  const isLatestAmbiguous =
    ownBackups.length > 0 && (currentHeads.size > 1 || [...currentHeads].some((head) => !knownBackups.has(head)));
  const isAdopted = answeredBackups(history, 'adopted');
  for (const head of isLatestAmbiguous ? currentHeads : []) {
    // Our next backup will supersede the backups that it descends from. Our other heads must be set aside by ID.
    const willBeSuperseded =
      ownBackups.includes(head) && (head.manifest.lineage?.writer ?? '') in recentAncestors(history);
    if (willBeSuperseded || !knownBackups.has(head)) continue;
    const ids = [setAsideId(head), ...(isAdopted(head) ? [adoptedHistoryId(head)] : [])];
    settled.push(...ids.filter((id) => !isAnswered(history, id)).map((id) => withAnswer(history, { id })));
  }
  const ownHeads = [...currentHeads].filter((head) => ownBackups.includes(head));
  const recorder = ownHeads.length > 1 ? ownHeads.map(({ manifest }) => manifest.node).sort()[0] : undefined;
  const isExplained = questions.every(({ kind }) => kind === 'left-behind');
  const isUnrecorded = (isLatestAmbiguous && isExplained) || endsWithAcceptedShrink(ownBackups, context);
  return {
    questions: questions.sort((a, b) => priorityByKind[a.kind] - priorityByKind[b.kind]).slice(0, maxQuestions),
    offers,
    settled: settled.reduce(mergeHistories, emptyHistory),
    whyUnrecorded: isUnrecorded ? 'the store does not yet show which backup is the latest' : undefined,
    ...omitUndefined({ recorder }),
  };
}

/**
 * The backups that `latest` would pick or offer without a cluster, both with and without our CA. Otherwise a forged
 * manifest could hide a history by claiming to replace it.
 */
function findCurrentHeads(backups: readonly SurveyedBackup[]): ReadonlySet<SurveyedBackup> {
  const ourSigned = backups.filter(({ isSigned }) => isSigned);
  const withCa = ourSigned.length === backups.length ? [] : readHistories(ourSigned, { isSigned: true });
  return new Set([readHistories(backups), withCa].flatMap(currentHistories).map(({ head }) => head));
}

/** The backups that our history accounts for, so that the owner needn't be asked about them. */
function findKnownBackups(backups: readonly SurveyedBackup[], context: ReviewContext): ReadonlySet<SurveyedBackup> {
  const history = withAncestorsOf(
    backups.filter(({ isSigned }) => isSigned),
    context.history,
  );
  const isAdopted = answeredBackups(history, 'adopted');
  const isKnown = (backup: SurveyedBackup) => {
    const isWrittenHere = backup.isSigned && isInHistory(backup.manifest, history);
    if (isSameCluster(backup.manifest.cluster, context.cluster)) return isWrittenHere || isAdopted(backup);
    // Another cluster's backup is known if we wrote it before a restore replaced that cluster's data.
    return isWrittenHere && isOfEarlierTimeline(backup.manifest, history);
  };
  return new Set(backups.filter(isKnown));
}

/** Backups with our signature are grouped apart, so that an answer about a forged manifest doesn't cover them. */
function groupUnknownBackups(unknownBackups: readonly SurveyedBackup[]): UnknownBackups[] {
  const ungrouped = new Set(unknownBackups);
  return [...Map.groupBy(unknownBackups, ({ isSigned }) => isSigned).values()]
    .flatMap((backups) => readHistories(backups))
    .flatMap(({ head, backups }) => {
      // Backups after the head have no number, or were taken without a quorum. An answer about the head can't cover them.
      const index = backups.indexOf(head);
      return [backups.slice(index), backups.slice(0, index)];
    })
    .map((backups) => backups.filter((backup) => ungrouped.delete(backup)).slice(0, maxAnsweredBackups))
    .flatMap((backups) => (backups[0] === undefined ? [] : { head: backups[0], backups }));
}

type Classification = Pick<StoreQuestion, 'kind' | 'hasNewerSettings' | 'newerKey'>;
/** Adds what the previous check has asked about the same backups. */
type GroupContext = ReviewContext & { readonly previous: StoreQuestion | undefined };

/** `left-behind` if the backups are explained, and only take up space. Undefined if they aren't our business. */
function classify(
  group: UnknownBackups,
  {
    ownBackups,
    currentHeads,
  }: { readonly ownBackups: readonly SurveyedBackup[]; readonly currentHeads: ReadonlySet<SurveyedBackup> },
  context: GroupContext,
): Classification | undefined {
  const { head } = group;
  const { cluster, history, previous } = context;
  if (!isSameCluster(head.manifest.cluster, cluster)) {
    // Ask about another cluster's last backup, once we have backups of our own that it could be mistaken for.
    const isLast =
      [...currentHeads].find(({ manifest }) => isSameCluster(manifest.cluster, head.manifest.cluster)) === head;
    return isLast && ownBackups.length > 0 ? { kind: 'other-cluster' } : undefined;
  }
  if (endedBeforeRebuild(head, cluster, history.rebuilt?.at)) return { kind: 'left-behind' };
  if (head.isSigned) return detectRevert(group, ownBackups, context) ?? { kind: 'rival' };
  // Backups under another CA are explained if we wrote them before our CA was replaced, or if their successor has
  // answered for them, and as long as `latest` can't pick one.
  const isAccountedFor =
    !currentHeads.has(head) ||
    (ownBackups.length === 0 && head.manifest.lineage !== undefined && isInHistory(head.manifest, history));
  const isNewest = ownBackups.length > 0 && ownBackups.every((backup) => takenMs(head) > writtenMs(backup));
  // A snapshot without a number has no successor that could answer for it, and our next backup is no answer.
  const isStillAsked = head.manifest.lineage === undefined && previous?.kind === 'rival';
  return { kind: isAccountedFor && !isNewest && !isStillAsked ? 'left-behind' : 'rival' };
}

/**
 * Detects whether the unknown backups are our own, from before this machine was reverted to an earlier state. A clone's
 * first backups also continue our history, but they appear while this agent runs, whereas a reverted machine finds its
 * backups at startup. Keeps the first classification, because restarts and new backups hide this difference.
 */
function detectRevert(
  { head, backups }: UnknownBackups,
  ownBackups: readonly SurveyedBackup[],
  { history, schedule, silentNodes, startedMs, nowMs, previous }: GroupContext,
): Classification | undefined {
  if (head.manifest.lineage === undefined) return undefined;
  const recipientsHash = hashOfRecipients(schedule.recipients);
  if (previous !== undefined && previous.isSilent !== true) {
    const { kind, hasNewerSettings, newerKey } = previous;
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
  const scheduleBackups = backups.filter(({ manifest }) => manifest.schedule?.name === schedule.name);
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

/** What the owner needs in order to answer. A copy has this cluster's UID, and often its name. */
function describeGroup(
  { head: { name, manifest, isSigned }, backups }: UnknownBackups,
  ownBackups: readonly SurveyedBackup[],
  { cluster, member, silentNodes }: ReviewContext,
): Omit<StoreQuestion, 'kind'> {
  const { node, time, lineage, revision } = manifest;
  const newestOwn = newestFullFirst(ownBackups)[0]?.manifest;
  const differences = describeDifferences(manifest, {
    name: cluster.name,
    etcdClusterId: member?.etcdClusterId ?? newestOwn?.cluster.etcdClusterId,
    members: newestOwn?.members.map(({ name }) => name) ?? [],
  });
  return {
    name,
    node,
    time,
    cluster: manifest.cluster.name,
    count: backups.length,
    isSigned,
    isSilent: isSigned && silentNodes.includes(node),
    isAhead: revision > (member?.revision ?? newestOwn?.revision ?? 0),
    ...(differences.length > 0 && isSameCluster(manifest.cluster, cluster) && { differences }),
    ...omitUndefined({ writer: lineage?.writer, number: lineage?.number }),
  };
}

/** Only signed manifests count, because an unsigned one could name the writers of a running clone. */
function writersOf(backups: readonly SurveyedBackup[]): BackupHistory['writers'] {
  const writers: BackupHistory['writers'] = {};
  for (const lineage of backups.flatMap(({ isSigned, manifest }) => (isSigned ? (manifest.lineage ?? []) : []))) {
    writers[lineage.writer] = Math.max(lineage.number, writers[lineage.writer] ?? 0);
  }
  return writers;
}

/** The history entries that adopt the backups, and those that start the week of grace. */
function historyAfterAdoption(
  { head, backups }: UnknownBackups,
  ownBackups: readonly SurveyedBackup[],
  { history, nowMs }: ReviewContext,
): Record<'adoption' | 'grace', BackupHistory> {
  const writers = writersOf(backups);
  const adopted = backups.filter(({ isSigned, manifest }) => !isSigned || !manifest.lineage).map(backupDigest);
  const released = releasedByAdoption(backups, ownBackups).map(backupDigest);
  const adoption = [
    { ...withAnswer(history, { id: setAsideId(head) }), writers },
    withAnswer(history, { id: adoptionId(backups), adopted, released }),
    adopted.length === 0 ? emptyHistory : withAnswer(history, { id: adoptedHistoryId(head) }),
  ].reduce(mergeHistories);
  return { adoption, grace: mergeHistories(decisionNow(history, nowMs), decisionNow({ writers }, nowMs)) };
}

/** A rebuild inherits the IDs of an adoption. The list of its backups is too long for a manifest, so we restore it. */
function inheritsAdoption(head: SurveyedBackup, id: string, { history }: ReviewContext): boolean {
  return (
    takenMs(head) < Date.parse(history.rebuilt?.at ?? '') &&
    (isAnswered(history, id) || isAnswered(history, adoptedHistoryId(head))) &&
    !isAnswered(history, keepAfterAllId(head))
  );
}

/**
 * The adopted backups to exempt from the retention rule that keeps a backup if all later ones hold less data. Exempts
 * those that merely have higher revisions, as after a revert, and those whose size drop is no longer reported by their
 * own history.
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
