import { backupState, type BackupState, type RestorePoint, type RunRecord } from '../../core/backup/node-state.ts';
import { backupPath, chainCheckQueryParam } from '../../core/backup/paths.ts';
import { newestRestorePoint } from '../../core/backup/restorable.ts';
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { Failure } from '../../core/failure.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/reach.ts';

/** Each node's backup state, or why it could not be reached. */
export interface BackupStates {
  readonly states: readonly BackupState[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

/**
 * A request that makes the agent check its stores first. If they are slow, it returns the result of its previous check.
 */
export const backupStateWithChecksPath = `${backupPath.state}?${chainCheckQueryParam}=2000`;

/** Asks every agent, because each knows only its own backups. An agent that doesn't answer doesn't fail the call. */
export async function fetchBackupStates(reach: ClusterConnection, signal: AbortSignal): Promise<BackupStates> {
  const states: BackupState[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of await askEachAgent(
    reach,
    { target: backupStateWithChecksPath, schema: backupState },
    signal,
  ))
    if (answer instanceof Failure) unreached.set(node, answer);
    else states.push(answer);
  return { states, unreached };
}

/** The runs of all nodes, newest first. */
export function listBackupRuns(states: readonly BackupState[]): RunRecord[] {
  return states.flatMap(({ runs }) => runs).sort((one, other) => (one.endedAt < other.endedAt ? 1 : -1));
}

/** The newest restorable point across all nodes. */
export function newestVerifiedRestorePoint(states: readonly BackupState[]): RestorePoint | undefined {
  return newestRestorePoint(
    newestScheduleRecords(states),
    states,
    states.map(({ newestVerified }) => newestVerified),
  );
}

/** The newest version of each schedule. A node that was offline may have an older one. */
export function newestScheduleRecords(states: readonly BackupState[]): ScheduleRecord[] {
  const byName = new Map<string, ScheduleRecord>();
  for (const { schedule } of states.flatMap(({ schedules }) => schedules))
    if ((byName.get(schedule.name)?.version ?? 0) < schedule.version) byName.set(schedule.name, schedule);
  return [...byName.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
}
