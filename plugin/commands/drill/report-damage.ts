import { UnreadableLink } from '../../../core/backup/import/unreadable-link.ts';
import { storePath } from '../../../core/backup/paths.ts';
import { recheckReply, type StoreChoice } from '../../../core/backup/store-messages.ts';
import { Failure } from '../../../core/failure.ts';
import { askEach } from '../../connect/agent/ask-agents.ts';
import type { Reach } from '../../connect/agent/reach.ts';

/** An agent reads the file twice. */
const readsWithinMs = 10 * 60_000;

/**
 * If a drill fails while this machine is fetching the backup, no node finds out. So ask the agents to recheck the file,
 * or they would keep extending its chain. Their errors are ignored, since the drill's own failure is the result.
 */
export async function reportDamage(
  thrown: unknown,
  { reach, store, signal }: { readonly reach: Reach; readonly store: StoreChoice; readonly signal: AbortSignal },
): Promise<void> {
  const link = thrown instanceof Failure && thrown.cause instanceof UnreadableLink ? thrown.cause : undefined;
  // Schedules use only named stores.
  if (link === undefined || !('name' in store)) return;
  const send = { method: 'POST', json: { store, name: link.file } } as const;
  await askEach(reach, { target: storePath.recheck, schema: recheckReply, send, withinMs: readsWithinMs }, signal);
}
