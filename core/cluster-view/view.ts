/**
 * Decides which members form the cluster. Everything that inspects, saves or changes etcd uses this decision. See
 * DESIGN.md. Pure.
 */
import type { NodeAccount } from './account.ts';
import { quorumView, type QuorumView } from './quorum.ts';
import { hasMajority, sidesOf, type Side } from './sides.ts';

/**
 * - `found`: `cluster` is the cluster; `others` have split off or were removed.
 * - `divided`: there are several clusters, and the user must choose the right one.
 * - `unknown`: no etcd responds, or a single member lists only itself while the real cluster may be on nodes whose
 *   state is unknown.
 */
export type ClusterView = Found | Undecided;

export interface Found extends Common {
  readonly verdict: 'found';
  readonly cluster: Side;
  readonly quorum: QuorumView;
}

export interface Undecided extends Common {
  readonly verdict: 'divided' | 'unknown';
  readonly cluster?: undefined;
  readonly quorum?: undefined;
}

interface Common {
  readonly others: readonly Side[];
  /** The nodes whose etcd state is unknown, and why. */
  readonly unknown: readonly { readonly node: string; readonly why: string }[];
}

export function clusterView(all: readonly NodeAccount[]): ClusterView {
  const accounts = firstHand(all);
  const sides = sidesOf(accounts);
  const unknown = accounts.flatMap(({ node, etcd }) => (etcd.state === 'unknown' ? [{ node, why: etcd.why }] : []));
  const cluster = choose(sides, accounts.some(mayHoldTheCluster));
  if (typeof cluster === 'string') return { verdict: cluster, others: sides, unknown };
  const others = sides.filter((side) => side !== cluster);
  return { verdict: 'found', cluster, others, unknown, quorum: quorumView(cluster, accounts) };
}

/**
 * Ignores second-hand reports (from nodes that run no member) if any member has responded to the agent on its own node.
 */
function firstHand(accounts: readonly NodeAccount[]): readonly NodeAccount[] {
  if (!accounts.some(({ isRemote, etcd }) => isRemote !== true && etcd.state === 'answering')) return accounts;
  return accounts.map((each) => (each.isRemote === true ? { ...each, etcd: { state: 'elsewhere' } } : each));
}

/** Whether a node's etcd belongs to the cluster; undefined if unknown. */
export function isOfCluster({ cluster, others }: ClusterView, node: string): boolean | undefined {
  const isIn = ({ nodes }: Side) => nodes.includes(node);
  if (cluster === undefined) return undefined;
  return isIn(cluster) ? true : others.some(isIn) ? false : undefined;
}

function choose(sides: readonly Side[], mayBeElsewhere: boolean): Side | Undecided['verdict'] {
  const listed = sides.filter(({ members }) => members.length > 0);
  const large = listed.filter(({ members }) => members.length > 1);
  const [most, next] = large.filter(hasMajority).toSorted((one, other) => other.backedBy - one.backedBy);
  if (most !== undefined) return most.backedBy === next?.backedBy ? 'divided' : most;
  // No group has quorum, so pick the group with the most members and the most data. If one has more members and another
  // has more data, the user must choose.
  const [largest] = large.toSorted(
    (one, other) => other.members.length - one.members.length || other.revision - one.revision,
  );
  if (largest !== undefined)
    return listed.some((side) => side !== largest && isRival(side, largest)) ? 'divided' : largest;
  const [only, ...more] = listed;
  if (only === undefined) return 'unknown';
  if (more.length > 0) return 'divided';
  return mayBeElsewhere ? 'unknown' : only;
}

/**
 * Whether another group competes with the largest group, which is the case only if it has more data. The empty cluster
 * of a wiped node has less.
 */
function isRival(side: Side, largest: Side): boolean {
  return side.revision > largest.revision;
}

/**
 * Whether the real cluster may be on this node, which we couldn't inspect. This matters when a member lists only
 * itself, because that member may have been wiped.
 */
function mayHoldTheCluster({ etcd }: NodeAccount): boolean {
  return etcd.state === 'unknown' || ('holds' in etcd && etcd.holds === 'unread');
}
