/** Member commands that take one request and destroy nothing, so they need no operation. */
import { exitCode, refusalFailure, type ExitCode, type Failure } from '../../../core/failure.ts';
import { memberChangeReply, memberPath } from '../../../core/operation/member-requests.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { filterMembersByNode, readMembership, type MemberOnNode } from '../../repairs/member/membership.ts';
import { inspectAllMembers } from './run-join.ts';

interface OfNode extends Pick<CommandInput, 'context' | 'open'> {
  readonly node: string;
}

/** `member move-leader` */
export async function runMoveLeader(options: OfNode): Promise<ExitCode> {
  const { member, ask } = await found(options);
  if (member.learner) throw refused('not-a-voter', options.node, `${member.name} is a learner and cannot lead`);
  if (!member.isWell)
    throw refused('member-not-well', options.node, `${member.name} is unhealthy and cannot lead`, member.error);
  const changed = await ask(memberPath.leader);
  options.context.terminal.print(
    changed ? `${member.name} is now the leader.\n` : `${member.name} is already the leader.\n`,
  );
  return exitCode.done;
}

/** `member promote` */
export async function runPromote(options: OfNode): Promise<ExitCode> {
  const { member, ask } = await found(options);
  const changed = await ask(memberPath.promote);
  options.context.terminal.print(
    changed ? `${member.name} is now a voting member.\n` : `${member.name} is already a voting member.\n`,
  );
  return exitCode.done;
}

async function found({ node, context, open }: OfNode) {
  const { connection, inspection } = await inspectAllMembers(open, context, { node });
  const { members, through } = readMembership(inspection);
  const [member] = filterMembersByNode(members, node);
  if (member === undefined) throw refused('no-member-here', node, 'no member is listed for this node');
  const ask = async (target: string) => {
    const send = { method: 'POST', json: { id: member.id, name: member.name || node } } as const;
    const request = { target, schema: memberChangeReply, send };
    return (await askAgent(connection, getNodeByName(connection, through.node), request, context.signal)).changed;
  };
  return { member: withNodeName(member, node), ask };
}

function withNodeName(member: MemberOnNode, node: string): MemberOnNode {
  return { ...member, name: member.name || node };
}

function refused(reason: string, node: string, what: string, why?: string): Failure {
  return refusalFailure({ reason, node, what, why, next: 'kubectl etcd member list' });
}
