/** Checks that a new member's node, name and peer URLs aren't taken. Pure. */
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/failure.ts';
import { filterMembersByNode, nameOf, type MemberOnNode } from './membership.ts';
import { currentEtcdConfigPath, type RejoiningNode } from './rejoining-node.ts';

export function memberExists(target: string, members: readonly MemberOnNode[]): Failure[] {
  return filterMembersByNode(members, target).map((member) =>
    refusalFailure({
      reason: 'member-exists',
      node: target,
      what: `this node already has a member, ${nameOf(member)}`,
      why: member.isWell ? 'it is healthy' : (member.error ?? 'it is unhealthy'),
      next: advise`${nothingTouched}; to repair it: $ kubectl etcd member rejoin ${target}`,
    }),
  );
}

/** --initial-cluster identifies members by name, so names must be unique. */
export function nameTaken(rejoining: RejoiningNode, others: readonly MemberOnNode[]): Failure[] {
  const { name: node, etcd } = rejoining;
  return others
    .filter(({ name }) => name !== '' && name === etcd.name)
    .map((other) =>
      refusalFailure({
        reason: 'member-name-taken',
        node,
        what: `its etcd would be named ${etcd.name}, and a member already has that name`,
        why: other.node === undefined ? undefined : `that member runs on ${other.node}`,
        next: advise`${nothingTouched}; give the new member another name in ${currentEtcdConfigPath(rejoining)}`,
      }),
    );
}

/**
 * Two members can't share a peer URL.
 * @param isDrafted the node's configuration will be generated, so the command's flags can change the URL.
 */
export function urlTaken(rejoining: RejoiningNode, others: readonly MemberOnNode[], isDrafted: boolean): Failure[] {
  const { name: node, etcd } = rejoining;
  return others
    .filter(({ peerUrls }) => peerUrls.some((url) => etcd.peerUrls.includes(url)))
    .map((other) =>
      refusalFailure({
        reason: 'peer-url-taken',
        node,
        what: `its member would use ${etcd.peerUrls.join(', ')}, which ${nameOf(other)} already uses`,
        next: isDrafted
          ? advise`${nothingTouched}; set its addresses: --peer-url https://ADDRESS:2380 --client-url https://ADDRESS:2379`
          : advise`${nothingTouched}; give it its own addresses in ${currentEtcdConfigPath(rejoining)}`,
      }),
    );
}
