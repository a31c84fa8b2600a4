import { storePath } from '../../core/backup/paths.ts';
import { damageRecheckReply, type StoreReference } from '../../core/backup/store-messages.ts';
import { Failure } from '../../core/failure.ts';
import type { Reason } from '../../core/reasons.ts';
import { storesAt } from '../../core/store/same-place.ts';
import { UnreadableChainFileFailure } from '../../core/unpack/unreadable-link.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import { loadKnownStores } from './known-stores.ts';
import type { StoreContext } from './store-connections.ts';

/** A wrong key or a missing file is no reason to make the user wait while the agents read. */
const damageReasons = new Set<Reason>(['seal-damaged', 'snapshot-altered']);

/** Generous, because an agent reads the file twice. */
const readsWithinMs = 10 * 60_000;

/**
 * If `thrown` says that a stored file is damaged, asks the agents to recheck and mark it. Otherwise no node would find
 * out, and they would keep extending its chain. Failures are ignored, since the command reports the damage itself.
 * @param store undefined for a directory on this machine.
 */
export async function reportDamageToAgents(
  thrown: unknown,
  store: StoreReference | undefined,
  parts: StoreContext,
): Promise<void> {
  if (store === undefined || !(thrown instanceof UnreadableChainFileFailure) || !damageReasons.has(thrown.reason))
    return;
  const { signal } = parts.context;
  try {
    // Schedules use only named stores.
    const named = 'name' in store ? store : storesAt(store.definition, (await loadKnownStores(parts)).stores)[0];
    if (named === undefined) return;
    const send = { method: 'POST', json: { store: { name: named.name }, name: thrown.file } } as const;
    const request = { target: storePath.recheck, schema: damageRecheckReply, send, withinMs: readsWithinMs };
    await askEachAgent({ ...(await parts.open()), onUnknownRequest: () => undefined }, request, signal);
  } catch (failure) {
    signal.throwIfAborted();
    if (!(failure instanceof Failure)) throw failure;
  }
}
