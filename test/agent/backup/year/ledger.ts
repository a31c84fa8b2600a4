/** The truth about the store: who wrote each backup, when, and what it holds. Nothing here asks the product. */
import { hash } from 'node:crypto';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import type { SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import { fileOf, type Content } from './busy-member.ts';
import type { CountingBucket, StoredObject } from './counting-bucket.ts';
import type { ScheduledAgents, Settings } from './scheduled-agents.ts';
import type { Machine } from './simulated-agent.ts';
import { dayMs } from './simulated-time.ts';

export interface Backup {
  readonly name: string;
  /** The file and the manifest. */
  readonly objects: readonly StoredObject[];
  readonly manifest: SnapshotManifest;
  readonly content: Content;
  readonly writer: ScheduledAgents;
  /** Identifies the CA that signed it. */
  readonly installedMs: number;
  /** Whether the other agents couldn't be told of it. */
  readonly wasPortClosed: boolean;
  /** The agent that took it, and how far its clock was ahead. */
  readonly by: Pick<Machine, 'agent' | 'aheadMs'>;
  /** The writer's history before this backup. */
  readonly ancestors: readonly Backup[];
  /** The owner's settings at the time of the backup. */
  readonly settings: Settings;
  /** The true time. */
  readonly takenMs: number;
  readonly tick: string | undefined;
}

/** A restore, a rebuild or an adoption. */
export interface Decision {
  readonly atMs: number;
  /** The cluster's backups at that time. */
  readonly before: readonly Backup[];
  /** How far the fastest of the cluster's clocks was ahead. */
  readonly aheadMs: number;
}

export class Ledger {
  /** Oldest first. Includes the deleted ones. */
  readonly backups: Backup[] = [];
  /** The backups of production that a revert has lost, until the owner has decided about them. */
  lost: readonly Backup[] = [];
  /** The backups that had been written when the owner last said that the smaller data was intended. */
  beforeIntended: readonly Backup[] = [];
  /** The backups that the owner has chosen to keep. */
  readonly keptForGood = new Set<Backup>();
  /** For each cluster, the last decision that its agents took part in, and must remember. */
  readonly knownDecisions = new Map<ScheduledAgents, Decision | undefined>();
  /** The same, including restores with another tool, which the agents may miss. */
  readonly lastDecisions = new Map<ScheduledAgents, Decision>();
  /** The backups that each cluster wrote or descends from, oldest first. */
  readonly #histories = new Map<ScheduledAgents, Backup[]>();
  /** The backups that an answer or a rebuild has explained to each cluster. */
  readonly #explained = new Map<ScheduledAgents, ReadonlySet<Backup>>();
  readonly #contents = new Map<string, Content>();
  readonly #bucket: CountingBucket;

  constructor(bucket: CountingBucket) {
    this.#bucket = bucket;
  }

  onRead(content: Content): void {
    this.#contents.set(hash('sha256', fileOf(content)), content);
  }

  /** @returns the backup, if the object is the manifest that completes it. */
  onWrite(object: StoredObject, writer: ScheduledAgents, { agent, aheadMs }: Machine): Backup | undefined {
    if (!object.name.endsWith('.json')) return undefined;
    const name = object.name.slice(0, -'.json'.length);
    const manifest = JSON.parse(object.content().toString()) as SnapshotManifest;
    const { sha256, schedule } = manifest;
    const [file, content] = [this.#bucket.find(name), this.#contents.get(sha256)];
    if (file === undefined || content === undefined) throw new Error(`${name} was not read from etcd`);
    const takenMs = file.modifiedAt.getTime();
    const backup = {
      name,
      objects: [file, object],
      manifest,
      content,
      writer,
      installedMs: writer.installedMs,
      wasPortClosed: writer.isPortClosed,
      ancestors: this.historyOf(writer),
      settings: writer.settings,
      by: { agent, aheadMs },
      takenMs,
      tick: schedule?.tick,
    };
    this.backups.push(backup);
    this.#histories.set(writer, [...this.historyOf(writer), backup]);
    return backup;
  }

  historyOf(cluster: ScheduledAgents): readonly Backup[] {
    return this.#histories.get(cluster) ?? [];
  }

  beginHistory(cluster: ScheduledAgents, inherited: readonly Backup[]): void {
    this.#histories.set(cluster, [...inherited]);
  }

  onDecision(cluster: ScheduledAgents, { isByHand = false } = {}): void {
    const earlier = this.lastDecisions.get(cluster);
    const decision = {
      atMs: Date.now(),
      before: this.historyOf(cluster),
      aheadMs: Math.max(
        0,
        earlier === undefined ? 0 : earlier.atMs + earlier.aheadMs - Date.now(),
        ...cluster.machines.map(({ aheadMs }) => aheadMs),
      ),
    };
    this.lastDecisions.set(cluster, decision);
    if (!isByHand) this.knownDecisions.set(cluster, decision);
  }

  /** Records the owner's decision about a backup and its ancestors. */
  onAnswer(cluster: ScheduledAgents, last: Backup, { isAdopted }: { readonly isAdopted: boolean }): void {
    if (this.lost.includes(last)) this.lost = [];
    this.explain(cluster, [...last.ancestors, last]);
    if (!isAdopted) return [...last.ancestors, last].forEach((backup) => this.keptForGood.add(backup));
    const own = new Set([...this.historyOf(cluster), ...last.ancestors, last]);
    this.beginHistory(
      cluster,
      this.backups.filter((backup) => own.has(backup)),
    );
    this.onDecision(cluster);
  }

  explain(cluster: ScheduledAgents, backups: readonly Backup[]): void {
    this.#explained.set(cluster, new Set([...(this.#explained.get(cluster) ?? []), ...backups]));
  }

  /** The stored backups that a copy of this cluster's agents wrote, and that must stop its deletions. */
  unexplainedFor(cluster: ScheduledAgents): Backup[] {
    const known = new Set([...this.historyOf(cluster), ...(this.#explained.get(cluster) ?? [])]);
    return this.backups.filter(
      (backup) =>
        !known.has(backup) &&
        this.isStored(backup) &&
        backup.installedMs === cluster.installedMs &&
        backup.content.data.uid === cluster.settings.cluster.uid,
    );
  }

  readonly isStored = ({ objects }: Backup): boolean =>
    objects.every((object) => this.#bucket.find(object.name) === object);

  /** The stored backups of a cluster's history that the rules keep, as docs/reference/schedules.md defines them. */
  kept(
    history: readonly Backup[],
    rules: RetentionRules,
    timeOf = ({ takenMs }: Backup) => takenMs,
  ): ReadonlySet<Backup> {
    const stored = history.filter(this.isStored);
    if (Object.keys(rules).length === 0) return new Set(stored);
    const full = stored.filter(({ content }) => content.from === undefined).toReversed();
    const newestOfEach = (count: number | undefined, periodOf: (timeMs: number) => unknown) =>
      [...Map.groupBy(full, (backup) => periodOf(timeOf(backup))).values()]
        .slice(0, count ?? 0)
        .flatMap(([newest]) => newest ?? []);
    const prefix = (length: number) => (timeMs: number) => new Date(timeMs).toISOString().slice(0, length);
    const newestMs = full[0]?.takenMs ?? 0;
    const lastMs = Math.max(...stored.slice(-1).map(timeOf));
    let sumBytes = 0;
    const kept = new Set([
      ...full.slice(0, rules.last ?? 1),
      ...newestOfEach(rules.hourly, prefix(13)),
      ...newestOfEach(rules.daily, prefix(10)),
      // 1 January 1970 was a Thursday.
      ...newestOfEach(rules.weekly, (timeMs) => Math.floor((timeMs / dayMs + 3) / 7)),
      ...newestOfEach(rules.monthly, prefix(7)),
      ...full.filter((backup) => lastMs - timeOf(backup) < (rules.withinSeconds ?? 0) * 1000),
      ...full.filter(({ objects: [file] }) => (sumBytes += file?.sizeBytes ?? 0) <= (rules.totalBytes ?? 0)),
      // The last backup before a clean-up may be the only copy of what was deleted.
      ...full.filter(
        (backup, index) =>
          !this.beforeIntended.includes(backup) &&
          full.slice(0, index).every(({ content }) => content.keys < backup.content.keys / 2),
      ),
    ]);
    // An increment stays for two days, if it leads on from a full backup that stays.
    let last: Content | undefined;
    for (const backup of stored) {
      const { content, takenMs } = backup;
      const isContinued = last !== undefined && continues(last, content);
      // An increment that ends at a full backup's revision belongs to that backup.
      const twin = full.find(
        (backup) => backup.content.data === content.data && backup.content.revision === content.revision,
      );
      if (isContinued && (twin === undefined || kept.has(twin)) && newestMs - takenMs < 2 * dayMs) kept.add(backup);
      if (isContinued || content.from === undefined) last = kept.has(backup) ? content : undefined;
    }
    return kept;
  }
}

/** Whether an increment can be applied to that data. */
export function continues(before: Content, { data, from, revision }: Content): boolean {
  return from !== undefined && from <= before.revision && before.revision <= revision && data.includes(before);
}
