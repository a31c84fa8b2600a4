import { setImmediate } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { StoreQuestion } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import { whyNotSigned, type SnapshotOwner } from '../../../core/backups/retention/ownership.ts';
import { isAnswered, shrinkId } from '../../../core/data/snapshot/answers.ts';
import type { CatalogEntry } from '../../../core/backups/catalog.ts';
import { isEncryptedToRecipients } from '../../../core/data/snapshot/increment/chain.ts';
import { emptyHistory, isInHistory, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import type { ListedFiles } from '../../../core/backups/list-files.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { sharesOrigin } from '../../../core/data/snapshot/stored-histories.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import type { InstallationClient } from '../../access/installation.ts';
import type { BackupHistoryKeeper } from '../history.ts';
import type { MachineRecord } from '../machine-record.ts';
import { withNewerSettings, type Settings } from '../newer-settings.ts';
import type { BackupStoreManager } from '../node-stores.ts';
import type { PeerBackupState } from '../peer-states.ts';
import type { MemberFacts } from '../read-member.ts';
import type { BackupRunHistory } from '../records.ts';
import type { StoredSnapshot } from '../retain.ts';
import { reviewStore, type ReviewContext, type StoreReview, type SurveyedBackup } from './questions.ts';
import { StoreSurvey } from './survey.ts';

const minuteMs = 60_000;

/** The parts of BackupService that the checks use. */
export interface BackupCheckContext {
  readonly node: string;
  readonly stores: BackupStoreManager;
  readonly records: BackupRunHistory;
  readonly dependencies: {
    readonly stateDirectory: string;
    readonly installation: InstallationClient;
    readonly log: (line: string) => void;
  };
  readonly history: BackupHistoryKeeper;
  readonly machine: MachineRecord;
  readonly schedules: readonly ScheduleRecord[];
  readonly load: () => Promise<void>;
  readonly owner: () => SnapshotOwner;
  readonly peers: (signal: AbortSignal) => Promise<readonly PeerBackupState[]>;
  readonly member: () => Promise<MemberFacts | undefined>;
  readonly needsKeys: (schedule: ScheduleRecord) => boolean;
  readonly isConfirmed: () => Promise<boolean>;
  readonly isOutsideCluster: (signal: AbortSignal) => Promise<boolean>;
  readonly hasDataOf: (manifest: SnapshotManifest, signal: AbortSignal) => Promise<boolean>;
}

/** What the check of a schedule's chain has seen so far. */
interface CheckInProgress {
  readonly schedule: ScheduleRecord;
  readonly settings: Settings;
  readonly recipients: readonly string[];
  readonly store: Store;
  /** The result of `listIfSmall`. */
  readonly files: ListedFiles | undefined;
  readonly recent: readonly CatalogEntry[];
  readonly hasNewerSettings: boolean;
  /** The previous check's questions. Undefined if this is the first. */
  readonly previousQuestions: readonly StoreQuestion[] | undefined;
  readonly answers: readonly string[];
}

/** Works out which of a store's backups belong to this cluster. Runs as part of each chain check. */
export class OwnerChecker {
  readonly #backups: BackupCheckContext;
  readonly #surveys = new Map<string, StoreSurvey>();
  /** When this agent started, by the monotonic clock, which stops while the machine is suspended. */
  readonly #startedMs = performance.now();
  /**
   * Caches the results of `isSigned`, because verifying hundreds of signatures takes a second. Keyed by the manifest
   * objects that the catalog caches.
   */
  readonly #signatureCache = new WeakMap<SnapshotManifest, { readonly trustKey: string; readonly isSigned: boolean }>();
  /** Backups that we have already compared with the data of this node's member. */
  readonly #comparedManifests = new WeakSet<SnapshotManifest>();
  /** For each schedule, the unknown backups under this node's name that its first check has found. */
  readonly #unknownAtStart = new Map<string, ReadonlySet<string>>();

  constructor(backups: BackupCheckContext) {
    this.#backups = backups;
  }

  listIfSmall(schedule: ScheduleRecord, store: Store, signal: AbortSignal): Promise<ListedFiles | undefined> {
    return this.#surveyOf(schedule, store).listIfSmall(store, signal);
  }

  /**
   * Adds backups to the history if the other agents, the member's data or the owner's answers show that they are ours.
   * @returns the remaining questions, and the nodes that didn't respond.
   */
  async check(check: CheckInProgress, signal: AbortSignal): Promise<StoreReview & Pick<ReviewContext, 'silentNodes'>> {
    const { node, history, dependencies } = this.#backups;
    const { schedule, settings, recipients, store, previousQuestions = [] } = check;
    const maxAgeMs = await this.#surveyIntervalMs(check);
    const storedBackups = await this.#surveyOf(schedule, store).read(store, { ...check, maxAgeMs }, signal);
    const backups = await this.#withSignatures(storedBackups);
    // If a signed backup isn't in our history, ask the other agents. One of them may have written it while it couldn't
    // reach this agent.
    const isUnknown = ({ isSigned, manifest }: SurveyedBackup) => isSigned && !isInHistory(manifest, history.current);
    const peers = check.hasNewerSettings || backups.some(isUnknown) ? await this.#backups.peers(signal) : [];
    const respondingNodes = new Set([node, ...peers.map((other) => other.node)]);
    const silentNodes = dependencies.installation.nodes().filter((nodeName) => !respondingNodes.has(nodeName));
    const unknownBackups = backups.filter(isUnknown);
    const forgottenBackups = await this.#mayHaveForgotten(unknownBackups, settings);
    const unclaimedBackups = unknownBackups.filter(({ manifest }) => !respondingNodes.has(manifest.node));
    await this.#adoptIfDataMatches(
      [...unclaimedBackups, ...forgottenBackups],
      { schedule: schedule.name, recipients },
      signal,
    );
    const isInQuestion = ({ isSigned, manifest }: SurveyedBackup) =>
      !isSigned || !isInHistory(manifest, history.current);
    const member = backups.some(isInQuestion) ? await this.#backups.member() : undefined;
    const context = { schedule: { name: schedule.name, settings, recipients }, member, silentNodes, previousQuestions };
    return { ...(await this.#review(backups, context, check.answers)), silentNodes };
  }

  /**
   * The backups that this node may have taken while it couldn't save its history, before the agent restarted. A clone of
   * an idle etcd has our data too, so nothing may point to a clone.
   */
  async #mayHaveForgotten(unknownBackups: readonly SurveyedBackup[], settings: Settings): Promise<SurveyedBackup[]> {
    const { node, machine, history } = this.#backups;
    const backups = unknownBackups.filter(({ manifest }) => manifest.node === node);
    const namesAtStart = this.#unknownAtStart.get(settings.schedule.name) ?? new Set(backups.map(({ name }) => name));
    this.#unknownAtStart.set(settings.schedule.name, namesAtStart);
    const isPossible = ({ name, manifest }: SurveyedBackup) =>
      namesAtStart.has(name) && sharesOrigin(manifest, history.current);
    if (backups.length === 0 || !backups.every(isPossible)) return [];
    if (withNewerSettings(backups, settings).length > 0) return [];
    // After a reboot, etcd may start later than the agent.
    return (await this.#backups.member()) !== undefined && (await machine.check()) === undefined ? backups : [];
  }

  /**
   * Adds a node's newest backup and its ancestors to our history, if our member has the same writes. This covers a node
   * that has forgotten its backups, and one whose agents' port is blocked while etcd's members still replicate.
   */
  async #adoptIfDataMatches(
    unclaimedBackups: readonly SurveyedBackup[],
    { schedule, recipients }: { readonly schedule: string; readonly recipients: readonly string[] },
    signal: AbortSignal,
  ): Promise<void> {
    for (const nodeBackups of Map.groupBy(unclaimedBackups, ({ manifest }) => manifest.node).values()) {
      const manifest = sortByHistory(nodeBackups)[0]?.entry.manifest;
      if (manifest?.lineage === undefined || this.#comparedManifests.has(manifest)) continue;
      // Don't adopt a backup that is encrypted to other keys. Either its node or ours has missed a key change, and each
      // would keep replacing the other's backups.
      if (manifest.schedule?.name === schedule && !isEncryptedToRecipients(manifest, recipients)) continue;
      if (await this.#backups.hasDataOf(manifest, signal)) {
        await this.#backups.history.merge({ ...emptyHistory, writers: manifest.lineage.ancestors });
      }
      this.#comparedManifests.add(manifest);
    }
  }

  #surveyOf({ name }: ScheduleRecord, { url }: Store): StoreSurvey {
    const cached = this.#surveys.get(name);
    const survey = cached?.url === url ? cached : new StoreSurvey(url);
    this.#surveys.set(name, survey);
    return survey;
  }

  /** How often to list a large store. Undefined means daily, the default for a store that grows without retention. */
  async #surveyIntervalMs({
    schedule,
    recent,
    previousQuestions,
    answers,
  }: CheckInProgress): Promise<number | undefined> {
    const { records, history } = this.#backups;
    const entries = await this.#withSignatures(recent.filter((entry) => entry.kind === 'snapshot'));
    const sizeDrops = [...entries.map(({ manifest }) => manifest), ...records.all].flatMap(
      ({ holdsLess }) => holdsLess ?? [],
    );
    const unusedAnswers = answers.filter((id) => !isAnswered(history.current, id));
    if (unusedAnswers.length > 0 && sizeDrops.some((sizeDrop) => unusedAnswers.includes(shrinkId(sizeDrop)))) return 0;
    if (previousQuestions?.some(({ kind }) => kind !== 'left-behind') === true) return 5 * minuteMs;
    const hasUnknownBackups = entries.some(
      ({ isSigned, manifest }) => !isSigned || !isInHistory(manifest, history.current),
    );
    return hasUnknownBackups || previousQuestions?.length !== 0 || Object.keys(schedule.keep).length > 0
      ? 60 * minuteMs
      : undefined;
  }

  /** Records the answers that match a question, and returns the remaining questions. */
  async #review(
    backups: readonly SurveyedBackup[],
    context: Pick<ReviewContext, 'schedule' | 'member' | 'silentNodes' | 'previousQuestions'>,
    answers: readonly string[],
  ): Promise<StoreReview> {
    const { history, dependencies } = this.#backups;
    const log = (line: string) => dependencies.log(`schedule ${context.schedule.name}: ${line}`);
    const startedMs = Date.now() - (performance.now() - this.#startedMs);
    const runReview = () =>
      reviewStore(backups, { ...context, ...this.#backups.owner(), startedMs, nowMs: Date.now() });
    const [firstReview, answersBefore] = [runReview(), history.current.answers];
    for (const [id, historyUpdate] of firstReview.offers) {
      if (!answers.includes(id) || isAnswered(history.current, id)) continue;
      await history.merge(historyUpdate);
      log(`accepted ${id}`);
    }
    await history.merge(firstReview.settled);
    const result = isDeepStrictEqual(history.current.answers, answersBefore) ? firstReview : runReview();
    for (const { kind, name } of result.questions) {
      if (
        kind !== 'set-back' ||
        context.previousQuestions.some((question) => question.kind === kind && question.name === name)
      ) {
        continue;
      }
      log(`this node and its settings seem to have been reverted: the agent has no record of ${name}`);
      await history.recordLaterData();
    }
    return result;
  }

  async #withSignatures(entries: readonly StoredSnapshot[]): Promise<SurveyedBackup[]> {
    const owner = this.#backups.owner();
    const backups: SurveyedBackup[] = [];
    for (const entry of entries) backups.push({ ...entry, isSigned: await this.isSigned(entry, owner) });
    return backups;
  }

  /** Whether the backup has this installation's signature. A clone's backups have it too. */
  async isSigned({ name, manifest }: StoredSnapshot, owner: SnapshotOwner): Promise<boolean> {
    const trustKey = [owner.authority, ...owner.revoked].join();
    const cached = this.#signatureCache.get(manifest);
    if (cached?.trustKey === trustKey) return cached.isSigned;
    const isSigned = whyNotSigned(name, manifest, owner) === undefined;
    this.#signatureCache.set(manifest, { trustKey, isSigned });
    // Yield to the event loop between signature checks, because this thread also handles etcd's streams.
    await setImmediate();
    return isSigned;
  }
}
