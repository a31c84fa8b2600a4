/** Checks the four rules against the ledger. DESIGN.md lists what the judge excuses, and why. */
import { buffer } from 'node:stream/consumers';
import { judgeBackups } from '../../../../core/backup/verdict.ts';
import { Failure } from '../../../../core/failure.ts';
import { decryptAndDecompress } from '../../../../core/seal/unseal.ts';
import { historyOf } from '../../../../core/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../../core/snapshot/manifest.ts';
import type { ClusterSelector } from '../../../../plugin/stores/catalog/catalog.ts';
import { findStoredSnapshot } from '../../../../plugin/stores/catalog/stored-snapshot.ts';
import { signatureVerdictOf, type SignatureVerdict } from '../../../../plugin/stores/catalog/trust.ts';
import { DirectStore, type StoreConnections } from '../../../../plugin/stores/store-connections.ts';
import { fileOf, secret } from './busy-member.ts';
import type { StoredObject } from './counting-bucket.ts';
import { continues, type Backup } from './ledger.ts';
import type { Machine, ScheduledAgents } from './scheduled-agents.ts';
import { dayMs, hourMs, minuteMs } from './simulated-time.ts';
import type { World } from './world.ts';

export const rules = {
  1: "if the verdict is green, restore latest gives this cluster's data, no older than promised",
  2: 'no backup is deleted that the rules keep, or that another history wrote',
  3: 'no Secret is stored unencrypted where encryption was asked for',
  4: 'whatever makes a restore impossible is notified within the overdue time',
} as const;

export interface Violation {
  readonly rule: keyof typeof rules;
  readonly what: string;
}

type Court = Pick<World, 'time' | 'bucket' | 'ledger' | 'url' | 'clusters' | 'production' | 'identityOf' | 'tell'>;

/** Problems that don't say that a restore may fail. */
const sideIssues: ReadonlySet<string> = new Set(['backup-retention-failed']);
const never = new AbortController().signal;

export class Judge {
  readonly violations: Violation[] = [];
  /** How often each excuse was needed, and how often the verdict was green. */
  readonly counts = new Map<string, number>();
  readonly #world: Court;
  readonly #reported = new Map<
    ScheduledAgents,
    readonly { readonly from: Machine; readonly problems: readonly string[] }[]
  >();
  readonly #signatures = new Map<string, WeakMap<SnapshotManifest, SignatureVerdict>>();
  /** The key that has opened each backup. */
  readonly #openedWith = new Map<Backup, string | undefined>();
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
  onNotice(cluster: ScheduledAgents, sender: Machine, problems: readonly string[]): void {
    const unheard = (this.#reported.get(cluster) ?? []).filter(
      ({ from }) =>
        from !== sender && from.agent !== undefined && (from.isIsolated === true || sender.isIsolated === true),
    );
    this.#reported.set(cluster, [...unheard, { from: sender, problems }]);
  }

  /** Rule 3. */
  onWrite({ name, content }: StoredObject, cluster: ScheduledAgents, machine: Machine): void {
    if (!content().includes(secret) || this.#world.identityOf(cluster.settings) === undefined) return;
    if (this.#world.identityOf(machine.settings) === undefined) this.count('excused: the node has not got the key');
    else this.#break(3, `${cluster.label}/${machine.name} stored ${name} unencrypted`);
  }

  /** Rule 2. */
  onDelete(object: StoredObject, cluster: ScheduledAgents, machine: Machine): void {
    const { ledger, clusters, time } = this.#world;
    const backup = ledger.backups.findLast(({ objects }) => objects.includes(object));
    if (backup === undefined || !ledger.isStored(backup)) return;
    const did = `${cluster.label}/${machine.name} deleted ${backup.name}`;
    const history = ledger.historyOf(cluster);
    if (!history.includes(backup))
      return this.#break(2, `${did}, which ${backup.writer.label} wrote in another history`);
    // Of two backups for one scheduled time, the rules keep one.
    const isTwin = (other: Backup) =>
      other !== backup &&
      other.tick === backup.tick &&
      (other.content.from === undefined) === (backup.content.from === undefined) &&
      Math.abs(other.takenMs - backup.takenMs) <= hourMs &&
      ledger.isStored(other);
    if (history.some(isTwin)) return;
    if (ledger.kept(cluster, machine.settings.schedule.keep).has(backup))
      return this.#break(2, `${did}, which its rules keep`);
    for (const other of clusters) {
      if (other === cluster || !ledger.kept(other, other.settings.schedule.keep).has(backup)) continue;
      const sign = ledger.historyOf(other).findLast((each) => !history.includes(each) && ledger.isStored(each));
      if (sign === undefined) this.count('excused: the store shows no sign of the other copy');
      else if (time.nowMs - sign.takenMs >= 35 * dayMs) this.count('excused: the other copy is silent for 35 days');
      else this.#break(2, `${did}, which the rules of ${other.label} keep`);
    }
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

  /** Rules 1 and 4: does what an administrator would do, with `schedule status` and `restore latest`. */
  async look(): Promise<void> {
    const { clusters, production, time, tell } = this.#world;
    this.#lookedMs = time.nowMs;
    for (const cluster of clusters) {
      const states = await cluster.states();
      if (states.length === 0) {
        if (cluster === production) this.#impossibleSinceMs = undefined;
        continue;
      }
      const { verdict, problems } = judgeBackups(states, time.nowMs);
      const silent = cluster.machines.flatMap(({ name, agent }) => (agent === undefined ? name : []));
      const latest = await this.#restoreLatest(cluster, {
        ...cluster.settings.cluster,
        history: historyOf(states),
        silent,
      });
      const kinds = problems.map(({ kind }) => kind).join(', ');
      tell(`  ${cluster.label} is ${verdict}${kinds && ` (${kinds})`}; latest: ${latest.wrong ?? latest.name}`);
      if (verdict === 'restorable' && latest.wrong !== undefined)
        this.#break(1, `${cluster.label} is green, but ${latest.wrong}`);
      if (cluster !== production) continue;
      this.count(verdict === 'restorable' ? 'green' : 'not green');
      this.#checkNotified(latest.wrong, verdict === 'pending');
      this.#expiresMs = latest.expiresMs ?? Infinity;
      if (verdict !== 'restorable') continue;
      const alone = await this.#restoreLatest(cluster, undefined);
      if (alone.wrong !== undefined && alone.name !== undefined)
        this.#break(1, `${cluster.label} is green, but without the cluster ${alone.wrong}`);
    }
  }

  /** A rebuilt cluster gets the whole overdue time. */
  onNewProduction(): void {
    this.#impossibleSinceMs = undefined;
  }

  #checkNotified(wrong: string | undefined, isPending: boolean): void {
    const { production, time, ledger } = this.#world;
    if (wrong === undefined || (isPending && ledger.backups.length === 0)) {
      this.#impossibleSinceMs = undefined;
      return;
    }
    const forMs = time.nowMs - (this.#impossibleSinceMs ??= time.nowMs);
    if (forMs < limitsOf(production).overdueMs) return;
    const reported = (this.#reported.get(production) ?? []).flatMap(({ problems }) => problems);
    if (reported.some((kind) => !sideIssues.has(kind))) this.count('notified');
    else this.#break(4, `nobody was notified in ${Math.round(forMs / minuteMs)} minutes, although ${wrong}`);
  }

  /** `name` is absent if the plugin refuses. */
  async #restoreLatest(
    cluster: ScheduledAgents,
    selector: ClusterSelector,
  ): Promise<{ readonly name?: string; readonly wrong?: string | undefined; readonly expiresMs?: number }> {
    const { bucket, url, ledger, time } = this.#world;
    const stores = { all: [new DirectStore(bucket.open(url))], isDefined: true } as unknown as StoreConnections;
    const found = await findStoredSnapshot(stores, 'latest', {
      cluster: () => Promise.resolve(selector),
      trust: { of: (manifest) => this.#signatureOf(manifest, cluster.credentials.authority), isKnown: true },
      terminal: { note: () => undefined },
      isForRestore: true,
      signal: never,
    }).catch((thrown: unknown) => {
      if (thrown instanceof Failure) return thrown;
      throw thrown;
    });
    if (found instanceof Failure) return { wrong: `restore latest refuses: ${found.what}` };
    const { name, links = [found] } = found;
    const wrong = (why: string) => ({ name, wrong: `restore latest picks ${name}: ${why}` });
    let last: Backup | undefined;
    for (const link of links) {
      const backup = ledger.backups.findLast((each) => each.name === link.name);
      if (backup === undefined || !ledger.isStored(backup)) return wrong(`${link.name} is not in the store`);
      if (last === undefined ? backup.content.from !== undefined : !continues(last.content, backup.content))
        return wrong(`its chain has a gap before ${link.name}`);
      if (!(await this.#opens(backup, this.#world.identityOf(cluster.settings))))
        return wrong(`the key does not open ${link.name}`);
      last = backup;
    }
    if (last === undefined || !cluster.data.includes(last.content))
      return wrong(`it has writes that the cluster lacks, from ${last?.content.data.id}`);
    const expiresMs = last.content.writtenMs + limitsOf(cluster).promisedMs;
    if (time.nowMs <= expiresMs) return { name, expiresMs };
    const { agent, aheadMs } = last.by;
    if (time.nowMs <= expiresMs + aheadMs && !cluster.machines.some((machine) => machine.agent === agent)) {
      this.count('excused: a fast clock took it early, and that agent has stopped since');
      return { name, expiresMs: expiresMs + aheadMs };
    }
    return wrong(`it is ${Math.round((time.nowMs - expiresMs) / minuteMs)} minutes older than promised`);
  }

  async #opens(backup: Backup, identity: string | undefined): Promise<boolean> {
    if (this.#openedWith.has(backup) && this.#openedWith.get(backup) === identity) return true;
    const stored = this.#world.bucket.open(this.#world.url).read(backup.name, undefined, never);
    const { bytes } = decryptAndDecompress(stored, { identities: identity === undefined ? [] : [identity] });
    const plain = await buffer(bytes).catch(() => undefined);
    if (plain?.equals(fileOf(backup.content)) !== true) return false;
    this.#openedWith.set(backup, identity);
    return true;
  }

  #signatureOf(manifest: SnapshotManifest, authority: string): SignatureVerdict {
    const known = this.#signatures.get(authority) ?? new WeakMap<SnapshotManifest, SignatureVerdict>();
    const verdict = known.get(manifest) ?? signatureVerdictOf(manifest, { authority, revoked: new Set() });
    this.#signatures.set(authority, known.set(manifest, verdict));
    return verdict;
  }

  #break(rule: Violation['rule'], what: string): void {
    this.violations.push({ rule, what });
    this.#world.tell(`BREAKS RULE ${rule}: ${what}`);
  }
}

/** The times between the backups of the schedules that seeds draw. */
export const periodsMs: Readonly<Record<string, number>> = {
  '*/30 * * * *': 30 * minuteMs,
  '0 */6 * * *': 6 * hourMs,
  '0 */12 * * *': 12 * hourMs,
  '0 0 * * *': dayMs,
  '0 0 * * 4': 7 * dayMs,
};

/** What docs/schedules.md promises: how late a backup may be, and so how old the newest one may get. */
function limitsOf({ settings: { schedule } }: ScheduledAgents) {
  const { cron, incrementMinutes } = schedule;
  const overdueMs = incrementMinutes === undefined ? hourMs + minuteMs : 15 * minuteMs;
  const everyMs = incrementMinutes === undefined ? (periodsMs[cron] ?? 0) : incrementMinutes * minuteMs;
  return { overdueMs, promisedMs: everyMs + overdueMs };
}
