import { backupState, type BackupState, type RestorePoint, type RunRecord } from '../../core/backup/node-state.ts';
import { backupPath, checkQuery } from '../../core/backup/paths.ts';
import { newestRestorable } from '../../core/backup/restorable.ts';
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { Failure } from '../../core/failure.ts';
import { askEach } from '../connect/agent/ask-agents.ts';
import type { Reach } from '../connect/agent/reach.ts';

/** What every node says of backups, and why the others say nothing. */
export interface BackupStates {
  readonly states: readonly BackupState[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

/** Has the agent check its stores first. If they are slow it answers with its last check. */
export const checkedState = `${backupPath.state}?${checkQuery}=2000`;

/** Each agent knows what it has done itself, so all are asked; one that is silent is no failure of the look. */
export async function backupStates(reach: Reach, signal: AbortSignal): Promise<BackupStates> {
  const states: BackupState[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of await askEach(reach, { target: checkedState, schema: backupState }, signal))
    if (answer instanceof Failure) unreached.set(node, answer);
    else states.push(answer);
  return { states, unreached };
}

/** Of all nodes, the newest first. */
export function runsOf(states: readonly BackupState[]): RunRecord[] {
  return states.flatMap(({ runs }) => runs).sort((one, other) => (one.endedAt < other.endedAt ? 1 : -1));
}

/** The newest moment that can be restored, by what all nodes say. */
export function newestVerifiedOf(states: readonly BackupState[]): RestorePoint | undefined {
  return newestRestorable(
    newestRecords(states),
    states,
    states.map(({ newestVerified }) => newestVerified),
  );
}

/** The newest version of each schedule: a node that was away may know an older one. */
export function newestRecords(states: readonly BackupState[]): ScheduleRecord[] {
  const byName = new Map<string, ScheduleRecord>();
  for (const { schedule } of states.flatMap(({ schedules }) => schedules))
    if ((byName.get(schedule.name)?.version ?? 0) < schedule.version) byName.set(schedule.name, schedule);
  return [...byName.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
}
