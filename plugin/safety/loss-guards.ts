/** Guards that compare the data that a plan gives up with the data that stays. */
import { haveDiverged, isFromNewerCluster, mayShareRaftHistory } from '../../core/cluster/view/compare-data.ts';
import {
  describeAlteredValues,
  findNodeObservation,
  findUnreplicatedWrites,
  listMemberDataCopies,
  writesMissingFromCluster,
} from '../../core/cluster/view/hazards.ts';
import { memberGroupOfNode } from '../../core/cluster/view/view.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { findFencedWrites } from './fenced-writes.ts';
import { type Guard, type GuardContext, isRestore } from './guard.ts';

function lossWarning({ text, isProven = false }: { readonly text: string; readonly isProven?: boolean }) {
  return { level: 'warn', warning: `this loses ${text}`, loses: text, isOnlyLoss: true, isProven } as const;
}

/**
 * Objects if the node has writes that the cluster lacks. If the node has diverged, confirming the plan is enough. If
 * the cluster itself has lost those writes, the user must consent explicitly.
 */
export const writesKeptByCluster: Guard = (state, { view, nodesWithEffect }) => {
  const { node, places, fencedBy } = state;
  const fencedWrites = findFencedWrites(state);
  if (fencedWrites !== undefined) return lossWarning(fencedWrites);
  const group = memberGroupOfNode(nodesWithEffect('change-members')[0] ?? '', view);
  const lostWrites = group && writesMissingFromCluster(node, view, group);
  if (lostWrites !== undefined) {
    return { ...lossWarning(lostWrites), copy: lostWrites.copy, level: lostWrites.isAhead ? 'consent' : 'warn' };
  }
  // Warn if the data couldn't be read. Fenced nodes are exempt, because they are checked against the plan that left
  // them out.
  if (places?.hasMember !== true || fencedBy !== undefined || findNodeObservation(node, view)?.data !== undefined) {
    return [];
  }
  return { level: 'warn', warning: `the data on ${node} could not be read, and is set aside without a comparison` };
};

export const writesKeptBySource: Guard = ({ node: sourceNode }, { nodeStates, view, nodesWithEffect }) => {
  const nodesWithReadableData = nodeStates.filter(({ data }) => data !== undefined).map(({ node }) => node);
  const copies = listMemberDataCopies(view).filter(({ node }) => nodesWithReadableData.includes(node));
  const sourceCopy = copies.find(({ node }) => node === sourceNode);
  if (sourceCopy === undefined) return [];
  // A salvage fills its gaps from the other members, and reports what it can't read. Another member's data therefore
  // counts as lost only if it conflicts with the source's data, because a salvage can't merge two histories.
  const donorNodes =
    nodesWithEffect('salvage-from').length > 0 ? (memberGroupOfNode(sourceNode, view)?.holders ?? []) : [];
  const setAsideCopies = nodeStates.flatMap(
    ({ node, data }) => data?.setAside.map((copy) => ({ ...copy, node })) ?? [],
  );
  const extraWritesOf = (others: typeof copies) =>
    others.flatMap((copy) => (copy.newestRevision > 1 ? (findUnreplicatedWrites(copy, [sourceCopy]) ?? []) : []));
  return [
    ...extraWritesOf(copies.filter((copy) => !donorNodes.includes(copy.node) || haveDiverged(sourceCopy, copy))),
    // The plan doesn't touch the folders that somebody has moved aside, so they need no flag.
    ...extraWritesOf(
      setAsideCopies.filter((copy) => mayShareRaftHistory(copy, sourceCopy) || isFromNewerCluster(sourceCopy, copy)),
    ).map(({ text }) => ({ text })),
  ].map(lossWarning);
};

/**
 * Warns if any disk couldn't be read, because the comparison is then incomplete. Fenced nodes don't count: they report
 * no data because their manifest is gone, and a rejoin checks them against the plan that left them out.
 */
export const dataWasRead: Guard = ({ places }, { nodeStates }) => {
  const unreadNodes = nodeStates
    .filter(({ etcd, noData, fencedBy }) => etcd !== undefined && noData !== undefined && fencedBy === undefined)
    .map(({ node }) => node);
  if (unreadNodes.length === 0 || places?.hasMember === false) return [];
  return lossWarning({
    text: `any writes that are only in data that could not be checked, on ${unreadNodes.join(', ')}`,
  });
};

export const sourceUndamaged: Guard = ({ node, data, damage }, { nodesWithEffect }) => {
  const alteredValues = data?.own && describeAlteredValues({ ...data.own, node });
  if (alteredValues !== undefined) {
    const deadFlags = nodesWithEffect('declare-dead').map((deadNode) => `--dead=${deadNode}`);
    const salvageCommand = quotedCommand`kubectl etcd salvage --node ${node} ${['--restore', ...deadFlags]}`;
    const warning = `this keeps ${alteredValues}; to correct that from the write-ahead log, run this instead: ${salvageCommand}`;
    return { level: 'warn', warning, loses: `the original content of ${alteredValues}` };
  }
  if (damage === undefined) return [];
  const warning = `the database on ${node} is damaged (${damage.why}); consider kubectl etcd restore latest instead`;
  return { level: 'warn', warning };
};

/**
 * Compares the members' hashes. Equal logs and revisions don't prove equal values, because a disk may have corrupted a
 * value. Undefined unless the hashes differ.
 */
function findDifferentValues(node: string, { nodes, view }: GuardContext) {
  const nodeHash = nodes.find(({ name }) => name === node)?.hash;
  if (nodeHash === undefined) return undefined;
  const comparableNodes = nodes.filter(
    ({ name, hash }) =>
      hash?.revision === nodeHash.revision &&
      hash.compactRevision === nodeHash.compactRevision &&
      memberGroupOfNode(name, view) === memberGroupOfNode(node, view),
  );
  const nodeGroupsByHash = [...Map.groupBy(comparableNodes, ({ hash }) => hash?.hash).values()].map((group) =>
    group.map(({ name }) => name),
  );
  if (nodeGroupsByHash.length < 2) return undefined;
  return {
    what: `the members' values differ (${nodeGroupsByHash.map((names) => names.join(', ')).join(' against ')}, by their hashes)`,
    isOnlyCopy: nodeGroupsByHash.some((names) => names.length === 1 && names.includes(node)),
    majority: nodeGroupsByHash.find((names) => names.length * 2 > comparableNodes.length),
  };
}

/**
 * Warns if the members hold different values, and the plan discards this node's data. If a majority disagrees with the
 * node, discarding its data is the intended repair, and doesn't count as a loss.
 */
export const valuesKeptByCluster: Guard = ({ node }, context) => {
  const difference = findDifferentValues(node, context);
  if (difference === undefined || difference.majority?.includes(node) === false) return [];
  const warning = `${difference.what}, and this sets aside those on ${node}, which may be the correct ones`;
  return { level: 'warn', warning, ...(difference.isOnlyCopy && { loses: `the values that only ${node} has` }) };
};

export const valuesKeptBySource: Guard = ({ node }, context) => {
  const difference = findDifferentValues(node, context);
  if (difference === undefined || difference.majority?.includes(node) === true) return [];
  const warning = `${difference.what}, and this keeps only those on ${node}, which may be corrupt`;
  return { level: 'warn', warning, loses: `the values that differ from those on ${node}` };
};

export const valuesKeptBySnapshot: Guard = ({ node }, context) => {
  const difference = isRestore(context) ? findDifferentValues(node, context) : undefined;
  if (difference === undefined) return [];
  const warning = `${difference.what}, and were not compared with the snapshot's, so this may replace the only correct copy of a value`;
  return { level: 'warn', warning };
};
