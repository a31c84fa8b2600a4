/** Names the data that a recovery leaves behind. Pure. */
import { describeAlteredValues, findUnreplicatedWrites } from '../../../core/cluster-view/hazards.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { lastRaftLogEntry } from './rank.ts';
import type { RecoveryInput } from './refusals.ts';
import { unreadableDataWarnings } from './unread.ts';

/** Warns about corrupt values, data that couldn't be compared with the survivor's, and writes that only other nodes have. */
export function recoveryLossWarnings({
  here,
  survivor,
  leftOut,
}: Pick<RecoveryInput, 'here' | 'survivor' | 'leftOut'>): string[] {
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
  const dead = leftOut.filter(({ declaredDead }) => declaredDead).map(({ node }) => `--dead=${node}`);
  const salvage = quotedCommand`kubectl etcd salvage --node ${survivor.name} ${['--restore', ...dead]}`;
  return [
    ...kept
      .flatMap((copy) => describeAlteredValues(copy) ?? [])
      .map((text) => `this keeps ${text}; to correct that from the write-ahead log, run this instead: ${salvage}`),
    ...unreadableDataWarnings(here),
    ...lost.map(({ text }) => `this loses ${text}`),
    ...uncompared.map(({ node }) => `this loses any writes that ${node} took in a later term than ${survivor.name}`),
  ];
}
