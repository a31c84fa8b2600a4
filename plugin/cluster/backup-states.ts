import type { BackupState } from '../../core/backups/node-state.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { historyOf } from '../../core/data/snapshot/lineage.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/** Each node's backup state, or why it could not be reached. */
export interface BackupStates {
  readonly states: readonly BackupState[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

/**
 * How long an agent may spend checking its stores before it answers. After that, it returns the result of its previous
 * check.
 */
export const checkStoresTimeoutMs = 2_000;

/** Asks every agent, because each knows only its own backups. An agent that doesn't answer doesn't fail the call. */
export async function fetchBackupStates(connection: ClusterConnection, signal: AbortSignal): Promise<BackupStates> {
  const states: BackupState[] = [];
  const failuresByNode = new Map<string, Failure>();
  const request = backupApi.state.request({ query: { checkTimeoutMs: checkStoresTimeoutMs } });
  for (const [node, answer] of await askEachAgent(connection, request, signal)) {
    if (answer instanceof Failure) failuresByNode.set(node, answer);
    else states.push(answer);
  }
  return { states, unreached: failuresByNode };
}

/**
 * Merges the agents' records of which backups belong to the cluster, and sends the result to each agent, in case a
 * closed port keeps them from syncing with each other. Skips agents that don't answer. Does nothing if the user's role
 * forbids it.
 */
export async function shareBackupHistory(connection: ClusterConnection, signal: AbortSignal): Promise<void> {
  if (connection.nodes.length < 2) return;
  const replies = await catchFailure(askEachAgent(connection, backupApi.history.request(), signal));
  if (replies instanceof Failure) return;
  const histories = [...replies].flatMap(([node, reply]) => (reply instanceof Failure ? [] : { node, ...reply }));
  const mergedHistory = historyOf(histories);
  if (mergedHistory === undefined) return;
  const nodes = connection.nodes.filter(({ name }) => histories.some(({ node }) => node === name));
  await catchFailure(
    askEachAgent({ ...connection, nodes }, backupApi.mergeHistory.request({ body: mergedHistory }), signal),
  );
}
