import type { HostNode } from '../host/fs/root.ts';
import { changedMs } from './component-state.ts';
import type { ComponentObservation } from './observe.ts';

/**
 * Kubernetes has countless ways to reject a setting, but few to say that its surroundings failed. Those may have
 * recovered since.
 */
const blamesSurroundings =
  /\bdial |connect|\blisten |deadline|timed out|i\/o timeout|canceled|EOF$|rpc error|etcdserver|leader ?elect|PostStartHook|forbidden|unauthorized|unable to handle|no space|read-only|input\/output|no such (?:file|host)|denied|too many open|memory|expired|not yet valid|swap on|cgroup|routes?\b|runtime error/i;

/** systemd retries within this time, so an older change has been tried. */
const retriedWithinMs = 15_000;

/** Whether a Kubernetes program has rejected its settings, and would get the same ones at its next start. */
export async function wouldFailAgain(
  component: Pick<ComponentObservation, 'role' | 'state' | 'startedAt' | 'startError' | 'definition' | 'reads'>,
  host: HostNode,
): Promise<boolean> {
  const { role, state, startedAt, startError: error, definition, reads } = component;
  if (!role.startsWith('kube') || state !== 'exiting' || error === undefined || blamesSurroundings.test(error))
    return false;
  const triedMs = startedAt === undefined ? Date.now() - retriedWithinMs : Date.parse(startedAt);
  const changes = await Promise.all([...definition, ...reads].map((file) => changedMs(file, host)));
  return changes.every((atMs = 0) => atMs < triedMs);
}
