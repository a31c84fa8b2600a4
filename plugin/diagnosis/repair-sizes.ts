/**
 * Repairs have sizes, and a larger one needs the facts that rule the smaller ones out. Every step of advice and every
 * remedy passes through here, whichever rule proposed it. Pure.
 */
import { otherwise, withCondition } from '../../core/base/errors/advice.ts';
import { hostOf } from '../../core/base/network/url.ts';
import { type Cluster, reachableNodes, type ReachableNode } from '../cluster/cluster.ts';
import { justifiedBy } from '../repairs/justification.ts';
import { findProofOfMove, findWrongAddresses, outdatedPeerUrls } from '../repairs/readdress/address-evidence.ts';
import type { JustifiedRepair, Repair, RepairStep } from '../repairs/repair.ts';
import { canRegainQuorum } from './quorum-evidence.ts';
import { recreatesCluster } from './weigh-remedy.ts';

/** From the smallest to the largest. `upkeep` changes no member's files, or continues what was already confirmed. */
const sizes = ['upkeep', 'restart', 'edit', 'certificates', 'member', 'addresses', 'new-cluster'] as const;
type Size = (typeof sizes)[number];

const sizeByKind: Readonly<Record<Repair['kind'], Size>> = {
  save: 'upkeep',
  'move-leader': 'upkeep',
  defrag: 'upkeep',
  disarm: 'upkeep',
  fence: 'upkeep',
  publish: 'upkeep',
  'renew-kubeconfig': 'upkeep',
  'renew-workers': 'upkeep',
  resume: 'upkeep',
  rollback: 'upkeep',
  start: 'restart',
  'config-repair': 'edit',
  'config-set': 'edit',
  renew: 'certificates',
  add: 'member',
  rejoin: 'member',
  remove: 'member',
  replace: 'member',
  readdress: 'addresses',
  rebuild: 'new-cluster',
  recover: 'new-cluster',
  restore: 'new-cluster',
  salvage: 'new-cluster',
};

/** Either the facts that leave no smaller repair, or the condition on which a person may still choose this one. */
type Verdict = { readonly seen: readonly string[] } | { readonly when: string };

function judge(repair: JustifiedRepair, cluster: Cluster): Verdict {
  const size = recreatesCluster(repair, cluster) ? 'new-cluster' : sizeByKind[repair.kind];
  if (sizes.indexOf(size) <= sizes.indexOf('edit')) return { seen: [] };

  // Every larger repair builds on the nodes' configuration, and would spread a mistake in it.
  const misconfigured = nodesChangedBy(repair, cluster).flatMap((node) => findWrongAddresses(node, cluster) ?? []);
  if (misconfigured.length > 0) {
    return {
      when: `if still needed once etcd's addresses on ${misconfigured.map(({ node }) => node).join(', ')} are right`,
    };
  }
  if (repair.kind === 'readdress') return judgeReaddress(size, cluster);
  // A fault in the data justifies a new cluster even if there is a quorum. A machine that doesn't answer does not.
  const isNeedless = size === 'new-cluster' && repair.because?.kind === 'machine-silent' && canRegainQuorum(cluster);
  return isNeedless ? { when: 'only if the other members cannot be started' } : { seen: [] };
}

function nodesChangedBy(repair: Repair, cluster: Cluster): ReachableNode[] {
  const nodes = reachableNodes(cluster).filter(({ name }) => cluster.deadNodes?.includes(name) !== true);
  if (repair.kind === 'remove') return nodes.filter(({ name }) => name === repair.member);
  if (repair.kind === 'renew') return nodes.filter(({ name }) => name === (repair.only ?? name));
  return sizeByKind[repair.kind] === 'member' && 'node' in repair
    ? nodes.filter(({ name }) => name === repair.node)
    : nodes;
}

/** `readdress` changes every node whose addresses disagree, so each of them needs a proof. */
function judgeReaddress(size: Size, cluster: Cluster): Verdict {
  const nodes = reachableNodes(cluster).filter(
    (node) =>
      node.details.fencedBy === undefined &&
      (node.details.lostAddresses?.isListenedOn === true || outdatedPeerUrls(node, cluster) !== undefined),
  );
  const proofs = nodes.map(
    (node) => findProofOfMove(node, cluster) ?? (size === 'addresses' ? findClosedPort(node, cluster) : undefined),
  );
  const unproven = nodes.filter((_, index) => proofs[index] === undefined).map(({ name }) => name);
  if (unproven.length > 0) return { when: `only if you mean to change etcd's address on ${unproven.join(', ')}` };
  const seen = proofs.filter((proof) => proof !== undefined);
  if (size !== 'new-cluster') return { seen };
  const movedNodes = nodes.map(({ name }) => name);
  if (movedNodes.length === 0 || canRegainQuorum(cluster, movedNodes)) return { when: 'once quorum is back' };
  return { seen: [...seen, `without ${movedNodes.join(', ')}, too few members can start to update the member list`] };
}

/** If only the port or the scheme differs, no address changes: one entry of the member list is corrected. */
function findClosedPort(node: ReachableNode, cluster: Cluster): string | undefined {
  const configuredHosts = node.details.etcd?.peerUrls.map(hostOf) ?? [];
  const listedUrls = outdatedPeerUrls(node, cluster) ?? [];
  const isDead = (url: string) => node.data?.peers.some((probe) => probe.url === url && probe.result !== 'answers');
  return listedUrls.length > 0 && listedUrls.every((url) => configuredHosts.includes(hostOf(url)) && isDead(url))
    ? `${node.name} does not answer at ${listedUrls.join(', ')}, its URL in etcd's member list`
    : undefined;
}

function withFacts<Item extends JustifiedRepair | RepairStep>(item: Item, seen: readonly string[]): Item {
  return seen.length === 0 ? item : { ...item, because: justifiedBy('address-gone', ...seen) };
}

/** The remedy, with the facts that rule out a smaller one. Empty if a smaller one may do. */
export function unlessOversized<Item extends JustifiedRepair>(remedy: Item, cluster: Cluster): Item[] {
  const verdict = judge(remedy, cluster);
  return 'when' in verdict ? [] : [withFacts(remedy, verdict.seen)];
}

/** The same for a step of advice. A repair that `--fix` holds back stays in the report, with its condition. */
export function withConditionIfOversized(step: RepairStep, cluster: Cluster): RepairStep {
  if (step.repair === undefined || (step.when ?? otherwise) !== otherwise) return step;
  const verdict = judge(step.repair, cluster);
  return 'when' in verdict ? withCondition(verdict.when, step) : withFacts(step, verdict.seen);
}
