/** Names the data that a recovery leaves behind. Pure. */
import { findUnreplicatedWrites } from '../../../core/cluster-view/hazards.ts';
import type { RecoveryInput } from './refusals.ts';
import { unreadableDataWarnings } from './unread.ts';

/** Warns about data that couldn't be compared with the survivor's, and about writes that only other nodes have. */
export function recoveryLossWarnings({ here, survivor }: Pick<RecoveryInput, 'here' | 'survivor'>): string[] {
  const readable = here.flatMap(({ node, raft, data }) =>
    raft === undefined || data?.own === undefined ? [] : { ...data.own, node },
  );
  const kept = readable.filter(({ node }) => node === survivor.name);
  const lost = readable.flatMap((copy) => findUnreplicatedWrites(copy, kept) ?? []);
  return [...unreadableDataWarnings(here), ...lost.map(({ text }) => `this loses ${text}`)];
}
