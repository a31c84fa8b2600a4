import { nodeByAddress, onlyOne, type NodeAddresses } from '../../core/cluster-view/node-of-member.ts';
import type { AgentReport, MemberAnswer, MembersReply } from '../../core/protocol/messages.ts';

export { nodeByAddress, type NodeAddresses };

/**
 * Maps member IDs to nodes, using the most reliable evidence first: the answering agent's own member, the agents'
 * reports, the node's name, then the host in a URL. Evidence that matches several nodes is ignored.
 */
export function joinMembersToNodes(
  reply: MembersReply,
  nodes: readonly NodeAddresses[],
  agentReports: ReadonlyMap<string, Pick<AgentReport, 'etcd'>>,
): ReadonlyMap<string, string> {
  const joined = new Map<string, string>();
  const names = new Set(nodes.map(({ name }) => name));
  for (const member of reply.members) {
    const node =
      (member.id === reply.memberId && reply.isRemote !== true && names.has(reply.node) ? reply.node : undefined) ??
      byFoundName(member, agentReports) ??
      (names.has(member.name) ? member.name : undefined) ??
      nodeByAddress(member, nodes);
    if (node !== undefined) joined.set(member.id, node);
  }
  return joined;
}

function byFoundName(
  { name }: MemberAnswer,
  reports: ReadonlyMap<string, Pick<AgentReport, 'etcd'>>,
): string | undefined {
  if (name === '') return undefined;
  return onlyOne([...reports].filter(([, { etcd }]) => etcd?.name === name).map(([node]) => node));
}
