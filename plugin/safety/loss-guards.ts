/** Guards that compare the data that a plan gives up with the data that stays. */
import { isFromNewerCluster, mayShareRaftHistory, wouldOverwrite } from '../../core/cluster-view/compare-data.ts';
import {
  describeAlteredValues,
  findNodeObservation,
  findUnreplicatedWrites,
  listMemberDataCopies,
  writesMissingFromCluster,
} from '../../core/cluster-view/hazards.ts';
import { memberGroupOfNode } from '../../core/cluster-view/view.ts';
import { quotedCommand } from '../../core/shell.ts';
import { type Guard, type GuardContext, isRestore } from './guard.ts';

function loss(loses: string) {
  return { level: 'warn', warning: `this loses ${loses}`, loses } as const;
}

/** Confirming a plan covers the writes of a node that has strayed, but not those that the cluster itself has lost. */
export const writesKeptByCluster: Guard = ({ node, places, fencedBy }, { view, nodesThat }) => {
  const group = memberGroupOfNode(nodesThat('change-members')[0] ?? '', view);
  const lost = group && writesMissingFromCluster(node, view, group);
  if (lost !== undefined) return { ...loss(lost.text), copy: lost.copy, level: lost.isAhead ? 'consent' : 'warn' };
  // A fenced node is compared with the plan that left it out.
  if (places?.hasMember !== true || fencedBy !== undefined || findNodeObservation(node, view)?.data !== undefined)
    return [];
  return { level: 'warn', warning: `the data on ${node} could not be read, and is set aside without a comparison` };
};

export const writesKeptBySource: Guard = ({ node: source }, { nodeStates, view, nodesThat }) => {
  const read = nodeStates.filter(({ data }) => data !== undefined).map(({ node }) => node);
  const copies = listMemberDataCopies(view).filter(({ node }) => read.includes(node));
  const kept = copies.find(({ node }) => node === source);
  if (kept === undefined) return [];
  // A salvage fills its gaps from the other members, and reports what it can't read. It can't merge two histories.
  const donors = nodesThat('salvage-from').length > 0 ? (memberGroupOfNode(source, view)?.holders ?? []) : [];
  const movedAside = nodeStates.flatMap(({ node, data }) => data?.setAside.map((copy) => ({ ...copy, node })) ?? []);
  return [
    ...copies.filter((copy) => !donors.includes(copy.node) || wouldOverwrite(kept, copy)),
    ...movedAside.filter((copy) => mayShareRaftHistory(copy, kept) || isFromNewerCluster(kept, copy)),
  ]
    .filter(({ newestRevision }) => newestRevision > 1)
    .flatMap((copy) => findUnreplicatedWrites(copy, [kept])?.text ?? [])
    .map(loss);
};

/**
 * A comparison needs both sides, so any disk that couldn't be read leaves it open. A fenced node is on neither side: its
 * manifest is gone, so it reports no data, and its rejoin compares it with the plan that left it out.
 */
export const dataWasRead: Guard = ({ places }, { nodeStates }) => {
  const unread = nodeStates
    .filter(({ etcd, noData, fencedBy }) => etcd !== undefined && noData !== undefined && fencedBy === undefined)
    .map(({ node }) => node);
  if (unread.length === 0 || places?.hasMember === false) return [];
  return loss(`any writes that are only in data that could not be checked, on ${unread.join(', ')}`);
};

export const sourceUndamaged: Guard = ({ node, data, damage }, { nodesThat }) => {
  const altered = data?.own && describeAlteredValues({ ...data.own, node });
  if (altered !== undefined) {
    const dead = nodesThat('declare-dead').map((each) => `--dead=${each}`);
    const salvage = quotedCommand`kubectl etcd salvage --node ${node} ${['--restore', ...dead]}`;
    const warning = `this keeps ${altered}; to correct that from the write-ahead log, run this instead: ${salvage}`;
    return { level: 'warn', warning, loses: `the original content of ${altered}` };
  }
  if (damage === undefined) return [];
  const warning = `the database on ${node} is damaged (${damage.why}); consider kubectl etcd restore latest instead`;
  return { level: 'warn', warning };
};

/** Equal logs and revisions don't show equal values: a disk may have changed one. Undefined unless hashes differ. */
function findDifferentValues(node: string, { nodes, view }: GuardContext) {
  const own = nodes.find(({ name }) => name === node)?.hash;
  if (own === undefined) return undefined;
  const comparable = nodes.filter(
    ({ name, hash }) =>
      hash?.revision === own.revision &&
      hash.compactRevision === own.compactRevision &&
      memberGroupOfNode(name, view) === memberGroupOfNode(node, view),
  );
  const versions = [...Map.groupBy(comparable, ({ hash }) => hash?.hash).values()].map((same) =>
    same.map(({ name }) => name),
  );
  if (versions.length < 2) return undefined;
  return {
    what: `the members' values differ (${versions.map((names) => names.join(', ')).join(' against ')}, by their hashes)`,
    isOnlyCopy: versions.some((names) => names.length === 1 && names.includes(node)),
    majority: versions.find((names) => names.length * 2 > comparable.length),
  };
}

/** Discarding data that a majority contradicts is the cure, and no loss. */
export const valuesKeptByCluster: Guard = ({ node }, context) => {
  const found = findDifferentValues(node, context);
  if (found === undefined || found.majority?.includes(node) === false) return [];
  const warning = `${found.what}, and this sets aside those on ${node}, which may be the correct ones`;
  return { level: 'warn', warning, ...(found.isOnlyCopy && { loses: `the values that only ${node} has` }) };
};

export const valuesKeptBySource: Guard = ({ node }, context) => {
  const found = findDifferentValues(node, context);
  if (found === undefined || found.majority?.includes(node) === true) return [];
  const warning = `${found.what}, and this keeps only those on ${node}, which may be corrupt`;
  return { level: 'warn', warning, loses: `the values that differ from those on ${node}` };
};

export const valuesKeptBySnapshot: Guard = ({ node }, context) => {
  const found = isRestore(context) ? findDifferentValues(node, context) : undefined;
  if (found === undefined) return [];
  const warning = `${found.what}, and were not compared with the snapshot's, so this may replace the only correct copy of a value`;
  return { level: 'warn', warning };
};
