import { mayHaveEtcdMachines } from '../../../core/cluster-view/etcd-machines.ts';
import { nodeByAddress, type NodeAddresses } from '../../../core/cluster-view/node-of-member.ts';
import { Failure } from '../../../core/failure.ts';
import type { AgentReport, MembersReply } from '../../../core/protocol/messages.ts';

interface ControlPlaneAnswers {
  readonly nodes: readonly NodeAddresses[];
  readonly reports: readonly (Pick<AgentReport, 'etcd' | 'noEtcd'> | Failure)[];
  readonly lists: readonly (Pick<MembersReply, 'members'> | Failure)[];
}

/**
 * Picks the nodes that have left the cluster. Where etcd may run outside Kubernetes, a machine stays until a member list
 * shows that it has no member. Pure.
 * @param unlisted the enrolled nodes that Kubernetes doesn't list as control-plane nodes.
 */
export function departedNodes<Node extends NodeAddresses>(
  unlisted: readonly Node[],
  { nodes, reports, lists }: ControlPlaneAnswers,
): readonly Node[] {
  const mayBeOutside = reports.flatMap((report) => (report instanceof Failure ? [] : [mayHaveEtcdMachines(report)]));
  if (mayBeOutside.length > 0 && !mayBeOutside.includes(true)) return unlisted;
  const members = lists.flatMap((list) => (list instanceof Failure ? [] : list.members));
  const hasMachine = (member: (typeof members)[number]) =>
    [...nodes, ...unlisted].some((node) => node.name === member.name || nodeByAddress(member, [node]) !== undefined);
  // A member that goes by a DNS alias could be on any of them.
  if (members.length === 0 || !members.every(hasMachine)) return [];
  const withMember = new Set(members.flatMap((member) => [member.name, nodeByAddress(member, unlisted)]));
  return unlisted.filter(({ name }) => !withMember.has(name));
}
