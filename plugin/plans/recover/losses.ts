/** Names the data that a recovery leaves behind. Pure. */
import { findUnreplicatedWrites } from '../../../core/cluster-view/hazards.ts';
import { lastRaftLogEntry } from './rank.ts';
import type { RecoveryInput } from './refusals.ts';
import { unreadableDataWarnings } from './unread.ts';

/** Warns about data that couldn't be compared with the survivor's, and about writes that only other nodes have. */
export function recoveryLossWarnings({ here, survivor }: Pick<RecoveryInput, 'here' | 'survivor'>): string[] {
  const readable = here.flatMap(({ node, raft, data }) =>
    raft === undefined || data?.own === undefined ? [] : { ...data.own, node },
  );
  const kept = readable.filter(({ node }) => node === survivor.name);
  const lost = readable.flatMap((copy) => findUnreplicatedWrites(copy, kept) ?? []);
  // If a disk wasn't read, only a later term shows that the histories have parted.
  const uncompared = here.filter(
    ({ raft, data }) =>
      raft !== undefined &&
      (kept.length === 0 || data?.own === undefined) &&
      lastRaftLogEntry(raft).term > lastRaftLogEntry(survivor.raft).term,
  );
  return [
    ...unreadableDataWarnings(here),
    ...lost.map(({ text }) => `this loses ${text}`),
    ...uncompared.map(({ node }) => `this loses any writes that ${node} took in a later term than ${survivor.name}`),
  ];
}
