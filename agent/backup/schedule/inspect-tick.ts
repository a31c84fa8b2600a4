import type { BackupState, RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { whyOutsideCluster } from '../../../core/cluster-view/outside.ts';
import { isQuorumConfirmed } from '../../../core/snapshot/confirmed.ts';
import { headOf } from '../../../core/snapshot/lineage.ts';
import type { BackupService } from '../backups.ts';
import { seriesOf } from '../history.ts';
import { findScheduledSnapshot, type StoredSnapshot } from '../retain.ts';
import { fetchClusterView } from '../view-cluster.ts';
import type { ObservedTaskState } from './decide.ts';

export const runInspectionTimeoutMs = 60_000;

export interface ObservedBackupState extends ObservedTaskState {
  /** The store's snapshot for this tick. */
  readonly found: StoredSnapshot | undefined;
}

interface Tick {
  readonly schedule: ScheduleRecord;
  readonly kind: 'backup' | 'drill' | 'increment';
  readonly tickMs: number;
}

/**
 * Asks the store, the other agents and their members about a tick, just before acting on it.
 * @throws {Failure} store errors.
 */
export async function inspectScheduledRun(
  backups: BackupService,
  { schedule, kind, tickMs }: Tick,
  signal: AbortSignal,
): Promise<ObservedBackupState> {
  const { node, parts } = backups;
  const within = AbortSignal.any([signal, AbortSignal.timeout(runInspectionTimeoutMs)]);
  const asked = backups.peers(within);
  const [others, view, role, confirmed, found] = await Promise.all([
    asked,
    fetchClusterView(parts, within),
    backups.role(),
    kind === 'drill' || backups.isConfirmed(),
    kind === 'drill'
      ? undefined
      : asked.then((peers) => storedOf(backups, { schedule, kind, tickMs }, peers.length, within)),
  ]);
  const tick = new Date(tickMs).toISOString();
  const isThis = (each: Partial<Pick<RunRecord, 'kind' | 'schedule' | 'tick'>>) =>
    each.kind === kind && each.schedule === schedule.name && each.tick === tick;
  // A snapshot from a member that is cut off is better than nothing, but a healthy member should still take a new one.
  const isEnough = (isUnconfirmed: boolean) => !isUnconfirmed || !confirmed;
  const isDone = (run: RunRecord) => isThis(run) && run.result === 'done' && isEnough(run.unconfirmed === true);
  const runsOf = ({ runs, increments = [] }: BackupState) => (kind === 'increment' ? increments : runs);
  const isDamaged = (await parts.etcd.damage?.current()) !== undefined;
  const able = others.filter(({ state }) => state.damage === undefined && state.openOperation === undefined);
  // A damaged member defers to every healthy one. This includes increments, because the node that takes them also takes
  // the full backup for a new chain.
  const isRemote = role === undefined && (await backups.isRemote());
  // With external etcd, only API server nodes have the PKI. All other work is cheaper on a member's node.
  const needsPki = kind === 'backup' && schedule.withPki === true;
  const withPki = needsPki ? able.filter(({ state }) => state.isRemote === true) : [];
  const better =
    isDamaged || isRemote
      ? able.filter(({ state }) => state.role !== undefined)
      : able.filter(({ state }) => state.role === 'follower' && role !== 'follower' && kind !== 'drill');
  return {
    tickMs,
    found,
    unconfirmed: !confirmed,
    outside: whyOutsideCluster(view, node),
    stored: found !== undefined && isEnough(!isQuorumConfirmed(found.manifest)),
    doneBy: others.filter(({ state }) => runsOf(state).some(isDone)).map((other) => other.node),
    failures: others.flatMap(({ state }) => runsOf(state).filter((run) => isThis(run) && run.result === 'failed'))
      .length,
    underWay: others.flatMap((other) =>
      other.state.underWay.filter(isThis).map((run) => ({ node: other.node, sinceMs: Date.parse(run.startedAt) })),
    ),
    betterPlaced: (needsPki && isRemote ? [] : withPki.length > 0 ? withPki : better).map((other) => other.node),
  };
}

/** @param answers how many other agents have just said which backups are ours. */
async function storedOf(
  backups: BackupService,
  { schedule, kind, tickMs }: Tick,
  answers: number,
  signal: AbortSignal,
) {
  // A check also recognizes the backups of the agents that haven't answered.
  if (answers < backups.parts.installation.nodes().length - 1) await backups.checks.check(schedule, signal);
  await using opened = await backups.stores.open({ name: schedule.store }, signal);
  const own = backups.owner();
  const isIncrement = kind === 'increment';
  return await findScheduledSnapshot({
    store: opened.store,
    own,
    schedule: schedule.name,
    isIncrement,
    tickMs,
    head: headOf(own.history, seriesOf(opened.store, backups.node, schedule.name, isIncrement)),
    signal,
  });
}
