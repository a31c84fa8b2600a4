/** Finds members that don't hold the same keys. Pure. */
import { findRevisionMismatch } from '../../core/cluster-view/same-data.ts';
import { memberDisplayName, type Cluster } from './cluster.ts';

export interface DataDifference {
  /** A revision that all these members have, and at which they differ. */
  readonly revision?: number | undefined;
  readonly held: readonly { readonly name: string; readonly value: number }[];
  readonly evidence: readonly string[];
}

/** Hashes are comparable only at the same revision and compaction point. */
export function findHashDifferences(cluster: Cluster): DataDifference[] {
  const hashes = cluster.answering.flatMap(({ name, hash }) => (hash === undefined ? [] : [{ name, ...hash }]));
  const groups = Map.groupBy(hashes, ({ revision, compactRevision }) => `${revision} ${compactRevision}`);
  return [...groups.values()].flatMap((group) =>
    unlessEqual({
      revision: group[0]?.revision,
      held: group.map(({ name, hash }) => ({ name, value: hash })),
      evidence: group.map(
        ({ name, hash, revision, compactRevision }) =>
          `${name}: hash ${hash} at revision ${revision}, ${compactRevision < 0 ? 'never compacted' : `compacted to ${compactRevision}`}`,
      ),
    }),
  );
}

/** Members at the same raft index but different revisions, as after restoring each from a different snapshot. */
export function findRevisionDifferences(cluster: Cluster): DataDifference[] {
  const seen = cluster.answering.flatMap(({ details: { member }, memberList }) => [
    ...(member === undefined ? [] : [{ id: member.memberId, status: member.status }]),
    ...(memberList?.members ?? []).flatMap(({ id, status }) => (status === undefined ? [] : [{ id, status }])),
  ]);
  const found = findRevisionMismatch(seen);
  if (found === undefined) return [];
  const held = found.members.flatMap(({ id, revision }) => {
    const member = cluster.members.find((each) => each.id === id);
    return member === undefined ? [] : [{ name: memberDisplayName(member), value: revision }];
  });
  return unlessEqual({
    held,
    evidence: held.map(({ name, value }) => `${name}: revision ${value} after applying entry ${found.appliedIndex}`),
  });
}

function unlessEqual(compared: DataDifference): DataDifference[] {
  return new Set(compared.held.map(({ value }) => value)).size > 1 ? [compared] : [];
}
