/** Member commands that take one request and destroy nothing, so they need no operation. */
import { memberApi } from '../../../core/api/routes/members.ts';
import { advise, exitCode, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import {
  type Propose,
  defineRepair,
  type RepairSources,
  type Draft,
  type ActionDraft,
} from '../../operation/propose.ts';
import { connectToInspect } from '../drafts.ts';
import { filterMembersByNode, readMembership, inspectMembers } from './membership.ts';

export interface RoleRequest {
  readonly node: string;
}

/** `member move-leader` */
export const proposeMoveLeader: Propose<RoleRequest> = defineRepair(draftMoveLeader);

async function draftMoveLeader({ node }: RoleRequest, sources: RepairSources): Promise<Draft> {
  const { member, draftRoleChange } = await findMember(node, sources);
  if (member.learner) throw refusal('not-a-voter', node, `${member.name} is a learner and cannot lead`);
  if (!member.isHealthy) {
    throw refusal('member-not-well', node, `${member.name} is unhealthy and cannot lead`, member.error);
  }
  return draftRoleChange('the leader', memberApi.makeLeader);
}

/** `member promote` */
export const proposePromote: Propose<RoleRequest> = defineRepair(async ({ node }, sources) => {
  const { member, draftRoleChange } = await findMember(node, sources);
  // etcd would promote a dead learner, if little has been written since it stopped.
  if (member.learner && !member.isHealthy) {
    throw refusal('member-not-well', node, `${member.name} is unhealthy and cannot vote`, member.error);
  }
  return draftRoleChange('a voting member', memberApi.promote);
});

async function findMember(node: string, sources: RepairSources) {
  const connection = await connectToInspect(sources);
  getNodeByName(connection, node);
  const inspection = await inspectMembers(connection, { ...sources, keepsAllData: true });
  const { members, viaNode } = readMembership(inspection);
  const [member] = filterMembersByNode(members, node);
  if (member === undefined) throw refusal('no-member-here', node, 'no member is listed for this node');
  const name = member.name || node;
  const draftRoleChange = (role: string, endpoint: (typeof memberApi)['makeLeader' | 'promote']): ActionDraft => ({
    is: 'action',
    lines: `Make ${name} ${role}\n`,
    change: { done: `${name} is ${role}`, connection, unreachableNodes: inspection.unreachableNodes },
    run: async ({ context: { terminal, signal } }) => {
      const request = endpoint.request({ body: { id: member.id, name } });
      const { changed } = await askAgent(connection, getNodeByName(connection, viaNode.node), request, signal);
      terminal.print(`${name} is ${changed ? 'now' : 'already'} ${role}.\n`);
      return exitCode.done;
    },
  });
  return { member: { ...member, name }, draftRoleChange };
}

function refusal(reason: Reason, node: string, what: string, why?: string): Failure {
  return refusalFailure({ reason, node, what, why, next: advise`$ kubectl etcd member list` });
}
