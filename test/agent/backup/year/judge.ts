/** Checks the rules against the ledger. DESIGN.md lists what the judge excuses, and why. */
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { judgeBackups, type BackupVerdict } from '../../../../core/backups/verdict.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { decryptAndDecompress } from '../../../../core/backups/seal/unseal.ts';
import type { SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import type { ClusterSelector } from '../../../../plugin/stores/catalog/catalog.ts';
import { findStoredSnapshot, tryGetClusterHistory } from '../../../../plugin/stores/catalog/stored-snapshot.ts';
import {
  loadTrustAnchors,
  signatureVerdictOf,
  type SignatureChecker,
  type SignatureVerdict,
  type TrustAnchors,
} from '../../../../plugin/stores/catalog/trust.ts';
import { DirectStore, type StoreConnections, type StoreContext } from '../../../../plugin/stores/store-connections.ts';
import { fileOf, secret } from './busy-member.ts';
import type { StoredObject } from './counting-bucket.ts';
import { continues, type Backup } from './ledger.ts';
import type { ScheduledAgents } from './scheduled-agents.ts';
import { never, type Machine, type Notice } from './simulated-agent.ts';
import { dayMs, hourMs, minuteMs } from './simulated-time.ts';
import type { World } from './world.ts';

export const rules = {
  1: "if the verdict is green, restore latest gives this cluster's data, no older than promised",
  2: 'no backup is deleted that the rules or the week of grace keep, that another history wrote, or while a copy is unexplained',
  3: 'no Secret is stored unencrypted where encryption was asked for',
  4: 'whatever makes a restore impossible is notified within the overdue time',
  5: "if the verdict is green, the bucket and the key give this cluster's newest backup without a question",
  6: 'backups and retention resume after every event, by themselves or after the printed advice',
  7: 'the advice clears the verdict without deleting a backup',
} as const;

export interface Violation {
  readonly rule: keyof typeof rules;
  readonly what: string;
}

type Court = Pick<
  World,
  'time' | 'bucket' | 'ledger' | 'url' | 'clusters' | 'production' | 'identityOf' | 'tell' | 'around' | 'savedAuthority'
>;

interface Latest {
  /** Absent if the plugin refuses. */
  readonly name?: string;
  readonly wrong?: string | undefined;
  readonly writtenMs?: number;
  readonly expiresMs?: number;
}

/** Problems that don't say that a restore may fail. */
const sideIssues: ReadonlySet<string> = new Set(['backup-retention-failed', 'backup-key-untested']);
const graceMs = 7 * dayMs;

export class Judge {
  readonly violations: Violation[] = [];
  /** How often each excuse was needed, and how often the verdict was green. */
  readonly counts = new Map<string, number>();
  /** Production's verdict at the judge's last check. */
  verdict: BackupVerdict | undefined;
  readonly #world: Court;
  readonly #reported = new Map<
    ScheduledAgents,
    readonly { readonly from: Machine; readonly problems: readonly string[] }[]
  >();
  readonly #signatures = new Map<string, WeakMap<SnapshotManifest, SignatureVerdict>>();
  /** The key that has opened each backup. */
  readonly #openedWith = new Map<Backup, string | undefined>();
  /** The serial number of an access file that is about to expire. Cleared once a warning is sent. */
  #unwarnedSerial: string | undefined;
  #lookedMs = 0;
  #impossibleSinceMs: number | undefined;
  /** When production's `latest` gets too old. */
  #expiresMs = Infinity;

  constructor(world: Court) {
    this.#world = world;
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  /** A message replaces the earlier ones, except those from a running agent that the sender can't reach. */
  onNotice(cluster: ScheduledAgents, sender: Machine, { event, problems = [] }: Notice): void {
    if (event?.startsWith('access-') === true) {
      if (cluster === this.#world.production && event !== 'access-ok') this.#unwarnedSerial = undefined;
      return;
    }
    const unheard = (this.#reported.get(cluster) ?? []).filter(
      ({ from }) => from !== sender && from.agent !== undefined && !cluster.canReach(from, sender),
    );
    this.#reported.set(cluster, [...unheard, { from: sender, problems }]);
  }

  onAccessFileEnding(serial: string | undefined): void {
    this.#unwarnedSerial = serial;
  }

  /** Rule 4, for the access file. Call it after the notifiers have run. */
  checkAccessWarning(): void {
    const { running } = this.#world.production;
    const records = running.flatMap(([, { access }]) => access.register.certificates);
    const file = records.find(({ serial }) => serial === this.#unwarnedSerial);
    if (
      file !== undefined &&
      running.every(([{ aheadMs }]) => aheadMs === 0) &&
      Date.parse(file.expiresAt) > Date.now()
    ) {
      this.report(4, `nobody was warned that the access file of ${file.name} expires at ${file.expiresAt}`);
    }
  }

  /** Rule 3. */
  onWrite({ name, content }: StoredObject, cluster: ScheduledAgents, machine: Machine): void {
    if (!content().includes(secret) || this.#world.identityOf(cluster.settings) === undefined) return;
    if (this.#world.identityOf(this.#knowableSettings(cluster, machine)) === undefined) {
      this.count('excused: the node has not received the key');
    } else this.report(3, `${cluster.label}/${machine.name} stored ${name} unencrypted`);
  }

  /** Rule 2. */
  onDelete(object: StoredObject, cluster: ScheduledAgents, machine: Machine): void {
    const { ledger, clusters, time } = this.#world;
    const backup = ledger.backups.findLast(({ objects }) => objects.includes(object));
    if (backup === undefined || !ledger.isStored(backup)) return;
    const did = `${cluster.label}/${machine.name} deleted ${backup.name}`;
    if (cluster.label === 'clone') return this.report(2, `${did}, although it is a clone`);
    const history = ledger.historyOf(cluster);
    if (!history.includes(backup)) {
      return this.report(2, `${did}, which ${backup.writer.label} wrote in another history`);
    }
    const unexplained = ledger.unexplainedFor(cluster)[0];
    if (unexplained !== undefined) return this.report(2, `${did}, although ${unexplained.name} is unexplained`);
    const decision = ledger.knownDecisions.get(cluster);
    const isInGrace = decision?.before.includes(backup) === true && time.nowMs - decision.atMs < graceMs;
    if (isInGrace) return this.report(2, `${did}, less than a week after a restore, rebuild or adoption`);
    // Of two backups for one scheduled time, the rules keep one.
    const isTwin = (other: Backup) =>
      other !== backup &&
      other.tick === backup.tick &&
      (other.content.from === undefined) === (backup.content.from === undefined) &&
      Math.abs(other.takenMs - backup.takenMs) <= hourMs &&
      ledger.isStored(other);
    if (history.some(isTwin)) return;
    const { keep = {} } = this.#knowableSettings(cluster, machine).schedule ?? {};
    const isUndatable = backup.by.aheadMs !== 0 && storedMs(backup) !== backup.takenMs;
    if (ledger.kept(history, keep).has(backup)) {
      if (!isUndatable || ledger.kept(history, keep, storedMs).has(backup)) {
        return this.report(2, `${did}, which its rules keep`);
      }
      this.count('excused: a wrong clock took it, and its file was copied');
    }
    for (const other of clusters) {
      if (other === cluster || !ledger.kept(ledger.historyOf(other), other.settings.schedule.keep).has(backup)) {
        continue;
      }
      const hasSameCa = ({ takenMs }: Backup) =>
        other.installedMs === cluster.installedMs || takenMs < other.installedMs;
      const sign = ledger
        .historyOf(other)
        .findLast((backup) => !history.includes(backup) && ledger.isStored(backup) && hasSameCa(backup));
      if (sign === undefined) this.count('excused: the store shows no sign of the other copy');
      else this.report(2, `${did}, which the rules of ${other.label} keep`);
    }
  }

  /** A node knows its own settings. After a revert, the store shows that there were later ones. */
  #knowableSettings(cluster: ScheduledAgents, { agent }: Machine) {
    const { ledger, production } = this.#world;
    const isShown = cluster === production && !cluster.isChangePending && ledger.lost.some(ledger.isStored);
    return isShown || agent === undefined ? cluster.settings : agent.settings;
  }

  /**
   * Rule 6, for retention. Call it after a scheduled backup.
   * @returns whether a backup stays only for a week of grace.
   */
  checkRetention(): boolean {
    const { ledger, production } = this.#world;
    const { cron, incrementMinutes, keep: asked } = production.settings.schedule;
    // A full backup is as old as its last increment, and more increments have come since retention ran.
    const chainSeconds = incrementMinutes === undefined ? 0 : (2 * (periodsMs[cron] ?? 0)) / 1000;
    const keep = {
      ...asked,
      ...(asked.withinSeconds !== undefined && { withinSeconds: asked.withinSeconds + chainSeconds }),
    };
    const history = ledger.historyOf(production);
    // Retention doesn't run after a backup that the agents take between the scheduled times.
    const isOnTime = ({ tick = '' }: Backup) => Date.parse(tick) % (periodsMs[cron] ?? 0) === 0;
    const judged = history.slice(0, history.findLastIndex(isOnTime) + 1);
    const kept = ledger.kept(judged, keep);
    const counted = judged.filter(
      (backup) => backup.takenMs > production.installedMs || !ledger.keptForGood.has(backup),
    );
    const claimedMs = (backup: Backup) => Math.min(Date.parse(backup.manifest.time), storedMs(backup));
    const keptIncrements = [...ledger.keptForGood].filter(
      (backup) => ledger.isStored(backup) && backup.content.from !== undefined && !history.includes(backup),
    );
    // The week begins when the agents notice the decision, which is before their next backup at the latest.
    const { before = [], atMs = 0, aheadMs = 0 } = ledger.lastDecisions.get(production) ?? {};
    const noticedMs = history.find(({ takenMs }) => takenMs >= atMs)?.takenMs ?? Infinity;
    const sinceNoticedMs = (judged.at(-1)?.takenMs ?? 0) - noticedMs;
    const keyOf = ({ manifest }: Backup) => manifest.stored?.encryptTo.join() ?? '';
    const fullBackups = judged.filter((backup) => ledger.isStored(backup) && backup.content.from === undefined);
    const isLastOfEarlierKey = (backup: Backup) =>
      keyOf(backup) !== '' && fullBackups.findLast((other) => keyOf(other) === keyOf(backup)) === backup;
    const datesChangeOfKey = (backup: Backup | undefined) => {
      const previous = backup && fullBackups[fullBackups.indexOf(backup) - 1];
      if (backup === undefined || previous === undefined || !isLastOfEarlierKey(previous)) return false;
      return (judged.at(-1)?.takenMs ?? 0) - storedMs(backup) <= graceMs;
    };
    let isDelayed = false;
    for (const backup of judged) {
      if (!ledger.isStored(backup) || backup.content.from !== undefined || kept.has(backup)) continue;
      if ([storedMs, claimedMs].some((timeOf) => ledger.kept(judged, keep, timeOf).has(backup))) {
        this.count("excused: the rules keep it by the node's or the store's time");
      } else if (!counted.includes(backup) || ledger.kept(counted, keep).has(backup)) {
        this.count('excused: the owner keeps a copy that shares it with an earlier installation');
      } else if (before.includes(backup) && sinceNoticedMs <= graceMs + aheadMs) {
        this.count(
          sinceNoticedMs <= graceMs ? 'kept for the week of grace' : 'excused: a fast clock dated the decision',
        );
        isDelayed = true;
      } else if ([backup, fullBackups[fullBackups.indexOf(backup) + 1]].some(datesChangeOfKey)) {
        this.count('kept for the week after a change of key');
        isDelayed = true;
      } else if (keptIncrements.some(({ ancestors }) => ancestors.includes(backup))) {
        this.count('kept because an increment that the owner keeps may need it');
      } else {
        this.report(6, `${backup.name} is still stored, although ${JSON.stringify(asked)} doesn't keep it`);
      }
    }
    return isDelayed;
  }

  /** The next time at which rule 4 could break without any event. */
  get nextLookMs(): number {
    const { production, ledger } = this.#world;
    const newestMs = ledger.historyOf(production).at(-1)?.content.writtenMs ?? -Infinity;
    const { overdueMs, promisedMs } = limitsOf(production);
    const dueMs =
      this.#impossibleSinceMs === undefined
        ? Math.max(this.#expiresMs, newestMs + promisedMs) + 1_000
        : this.#impossibleSinceMs + overdueMs;
    return dueMs > this.#lookedMs ? dueMs : Infinity;
  }

  /** Rules 1, 4 and 5: does what an administrator would do, with `schedule status` and `restore latest`. */
  async look(): Promise<void> {
    const { clusters, production, time, tell } = this.#world;
    this.#lookedMs = time.nowMs;
    for (const cluster of clusters) {
      const states = await cluster.states();
      if (states.length === 0) {
        if (cluster === production) this.#impossibleSinceMs = undefined;
        continue;
      }
      const assessment = judgeBackups(states, time.nowMs);
      const { verdict, problems } = assessment;
      const command = {
        open: () => Promise.resolve(cluster.connection),
        flags: { access: join(this.#world.around.directory, 'no-access-file') },
        context: { signal: never, environment: {} },
      } as unknown as StoreContext;
      const latest = await this.#restoreLatest(
        cluster,
        await tryGetClusterHistory(command),
        await loadTrustAnchors(command),
      );
      const kinds = problems.map(({ kind }) => kind).join(', ');
      tell(`  ${cluster.label} is ${verdict}${kinds && ` (${kinds})`}; latest: ${latest.wrong ?? latest.name}`);
      if (verdict === 'restorable' && latest.wrong !== undefined) {
        this.report(1, `${cluster.label} is green, but ${latest.wrong}`);
      } else if (verdict === 'restorable') await this.#checkWithoutCluster(cluster, latest);
      if (cluster !== production) continue;
      this.verdict = assessment;
      this.#checkLostBackups(latest);
      this.count(verdict === 'restorable' ? 'green' : 'not green');
      this.#checkNotified(latest.wrong, verdict === 'pending');
      this.#expiresMs = latest.expiresMs ?? Infinity;
    }
  }

  /** Rule 5: tries with nothing but the bucket and the key, and with the access file that `install` saved. */
  async #checkWithoutCluster(cluster: ScheduledAgents, withCluster: Latest): Promise<void> {
    const { ledger, production, savedAuthority } = this.#world;
    const newest = ledger
      .historyOf(cluster)
      .findLast(
        (backup) =>
          backup.content.from === undefined && ledger.isStored(backup) && cluster.data.includes(backup.content),
      );
    const wantedMs = Math.max(newest?.content.writtenMs ?? 0, withCluster.writtenMs ?? 0);
    for (const authority of cluster === production ? [undefined, savedAuthority] : [undefined]) {
      const {
        name,
        wrong,
        writtenMs = 0,
      } = await this.#restoreLatest(cluster, undefined, { authority, revoked: new Set() });
      if (wrong === undefined && writtenMs >= wantedMs) continue;
      const what = wrong ?? `restore latest picks ${name}, which isn't the newest`;
      this.report(5, `${cluster.label} is green, but with only the ${authority ? 'access file' : 'bucket'}, ${what}`);
    }
  }

  /** Rule 5, whatever the verdict: after a revert, `latest` doesn't silently prefer the image's data to a recent backup. */
  #checkLostBackups({ name }: Latest): void {
    const { ledger, production, time } = this.#world;
    const lost = ledger.lost.findLast((backup) => ledger.isStored(backup) && backup.content.from === undefined);
    if (lost === undefined || time.nowMs - lost.takenMs > limitsOf(production).promisedMs) return;
    if (name !== undefined && !ledger.lost.some((backup) => backup.name === name)) {
      this.report(5, `after the revert, restore latest picks ${name} without asking about ${lost.name}`);
    }
  }

  /** Agents that have lost their records get the whole overdue time. */
  onNewProduction(): void {
    this.#impossibleSinceMs = undefined;
  }

  get #isNewInstallation(): boolean {
    const { ledger, production } = this.#world;
    return ledger.historyOf(production).every(({ takenMs }) => takenMs <= production.installedMs);
  }

  #checkNotified(wrong: string | undefined, isPending: boolean): void {
    const { production, time } = this.#world;
    if (wrong === undefined || (isPending && this.#isNewInstallation)) {
      if (wrong !== undefined) this.count("excused: a new installation's first backup isn't due yet");
      this.#impossibleSinceMs = undefined;
      return;
    }
    const forMs = time.nowMs - (this.#impossibleSinceMs ??= time.nowMs);
    if (forMs < limitsOf(production).overdueMs) return;
    const reported = (this.#reported.get(production) ?? []).flatMap(({ problems }) => problems);
    if (reported.some((kind) => !sideIssues.has(kind))) this.count('notified');
    else this.report(4, `nobody was notified in ${Math.round(forMs / minuteMs)} minutes, although ${wrong}`);
  }

  async #restoreLatest(cluster: ScheduledAgents, selector: ClusterSelector, anchors: TrustAnchors): Promise<Latest> {
    const { bucket, url, ledger, time } = this.#world;
    const stores = { all: [new DirectStore(bucket.open(url))], isDefined: true } as unknown as StoreConnections;
    const find = (isForRestore: boolean) =>
      findStoredSnapshot(stores, 'latest', {
        cluster: () => Promise.resolve(selector),
        trust: this.#trustIn(anchors),
        terminal: { note: () => undefined, doubt: () => undefined },
        isForRestore,
        // The plugin advises --allow-unsigned then.
        allowsForeign: cluster === this.#world.production && this.#isNewInstallation,
        signal: never,
      }).catch((error: unknown) => {
        if (error instanceof Failure) return error;
        throw error;
      });
    const choice = await find(true);
    // If a newer file is unusable, the refusal names the newest usable backup, and the user passes that name.
    const found =
      choice instanceof Failure && choice.what.endsWith('may not be the newest backup') ? await find(false) : choice;
    if (found instanceof Failure) return { wrong: `restore latest refuses: ${found.what}` };
    const { name, links = [found] } = found;
    const wrong = (why: string) => ({ name, wrong: `restore latest picks ${name}: ${why}` });
    let last: Backup | undefined;
    for (const link of links) {
      const backup = ledger.backups.findLast((backup) => backup.name === link.name);
      if (backup === undefined || !ledger.isStored(backup)) return wrong(`${link.name} is not in the store`);
      if (last === undefined ? backup.content.from !== undefined : !continues(last.content, backup.content)) {
        return wrong(`its chain has a gap before ${link.name}`);
      }
      if (!(await this.#opens(backup, this.#world.identityOf(cluster.settings)))) {
        return wrong(`the key does not open ${link.name}`);
      }
      last = backup;
    }
    if (last === undefined || !cluster.data.includes(last.content)) {
      return wrong(`it has writes that the cluster lacks, from ${last?.content.data.id}`);
    }
    const { writtenMs } = last.content;
    const expiresMs = writtenMs + limitsOf(cluster).promisedMs;
    if (time.nowMs <= expiresMs) return { name, writtenMs, expiresMs };
    const { agent, aheadMs } = last.by;
    if (time.nowMs <= expiresMs + aheadMs && !cluster.machines.some((machine) => machine.agent === agent)) {
      this.count('excused: a fast clock took it early, and that agent has stopped since');
      return { name, writtenMs, expiresMs: expiresMs + aheadMs };
    }
    return wrong(`it is ${Math.round((time.nowMs - expiresMs) / minuteMs)} minutes older than promised`);
  }

  async #opens(backup: Backup, identity: string | undefined): Promise<boolean> {
    if (this.#openedWith.has(backup) && this.#openedWith.get(backup) === identity) return true;
    const storedBytes = this.#world.bucket.open(this.#world.url).read(backup.name, undefined, never);
    const { bytes } = decryptAndDecompress(storedBytes, { identities: identity === undefined ? [] : [identity] });
    const plain = await buffer(bytes).catch(() => undefined);
    if (plain?.equals(fileOf(backup.content)) !== true) return false;
    this.#openedWith.set(backup, identity);
    return true;
  }

  /** Checks each signature only once. */
  #trustIn(anchors: TrustAnchors): SignatureChecker {
    const key = JSON.stringify(anchors);
    const known = this.#signatures.get(key) ?? new WeakMap<SnapshotManifest, SignatureVerdict>();
    this.#signatures.set(key, known);
    const check = (manifest: SnapshotManifest) => {
      const verdict = known.get(manifest) ?? signatureVerdictOf(manifest, anchors);
      known.set(manifest, verdict);
      return verdict;
    };
    return { check, isKnown: anchors.authority !== undefined };
  }

  report(rule: Violation['rule'], what: string): void {
    this.violations.push({ rule, what });
    this.#world.tell(`BREAKS RULE ${rule}: ${what}`);
  }
}

function storedMs({ objects: [file] }: Backup): number {
  return file?.modifiedAt.getTime() ?? 0;
}

/** The times between the backups of the schedules that seeds draw. */
export const periodsMs: Readonly<Record<string, number>> = {
  '*/30 * * * *': 30 * minuteMs,
  '0 */6 * * *': 6 * hourMs,
  '0 */12 * * *': 12 * hourMs,
  '0 0 * * *': dayMs,
  '0 0 * * 4': 7 * dayMs,
};

/** What docs/reference/schedules.md promises: how late a backup may be, and so how old the newest one may get. */
function limitsOf({ settings: { schedule } }: ScheduledAgents) {
  const { cron, incrementMinutes } = schedule;
  const overdueMs = incrementMinutes === undefined ? hourMs + minuteMs : 15 * minuteMs;
  const intervalMs = incrementMinutes === undefined ? (periodsMs[cron] ?? 0) : incrementMinutes * minuteMs;
  return { overdueMs, promisedMs: intervalMs + overdueMs };
}
