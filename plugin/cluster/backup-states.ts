import { backupState, type BackupState } from '../../core/backup/node-state.ts';
import { backupPath, chainCheckQueryParam } from '../../core/backup/paths.ts';
import { Failure } from '../../core/failure.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/** Each node's backup state, or why it could not be reached. */
export interface BackupStates {
  readonly states: readonly BackupState[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

/** An agent checks its stores first. If that takes longer than this, it returns the result of its previous check. */
export const checkStoresWithinMs = 2_000;

/** Asks every agent, because each knows only its own backups. An agent that doesn't answer doesn't fail the call. */
export async function fetchBackupStates(connection: ClusterConnection, signal: AbortSignal): Promise<BackupStates> {
  const states: BackupState[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of await askEachAgent(
    connection,
    { target: `${backupPath.state}?${chainCheckQueryParam}=${checkStoresWithinMs}`, schema: backupState },
    signal,
  ))
    if (answer instanceof Failure) unreached.set(node, answer);
    else states.push(answer);
  return { states, unreached };
}
