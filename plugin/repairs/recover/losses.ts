/** Names the data that a recovery can't compare with the survivor's. The review names the losses that it can see. Pure. */
import { lastRaftLogEntry } from '../../cluster/survivors/rank.ts';
import { unreadableDataWarnings } from '../../cluster/survivors/unread.ts';
import type { RecoveryInput } from './refusals.ts';

export function recoveryLossWarnings({ here, survivor, seen }: RecoveryInput): string[] {
  // If a disk wasn't read, only a later term shows that the histories have parted.
  const uncompared = here.filter(
    ({ raft, data }) =>
      raft !== undefined &&
      (survivor.nodeState.data?.own === undefined || data?.own === undefined) &&
      lastRaftLogEntry(raft).term > lastRaftLogEntry(survivor.raft).term,
  );
  return [
    ...unreadableDataWarnings(here, seen.view),
    ...uncompared.map(({ node }) => `this loses any writes that ${node} took in a later term than ${survivor.name}`),
  ];
}
