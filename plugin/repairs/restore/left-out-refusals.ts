/** Refuses to leave out nodes that could keep running with the old data. Pure. */
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import { votersIn, type OldMemberList } from './old-members.ts';

/** Whether the members that aren't restored, dead, fenced or bare could form a quorum. */
function mayFormQuorum(
  members: readonly string[],
  { nodes, nonVoting }: { readonly nodes: ReadonlySet<string>; readonly nonVoting: ReadonlySet<string> },
): boolean {
  const leftOutMembers = members.filter((member) => !nodes.has(member) && !nonVoting.has(member));
  return leftOutMembers.length >= quorumSize(members.length);
}

/** Refuses if the left-out members could form a quorum in any of the member lists. */
export function quorumRefusals(
  memberLists: readonly OldMemberList[],
  selection: { readonly nodes: ReadonlySet<string>; readonly nonVoting: ReadonlySet<string> },
): Failure[] {
  const memberList = memberLists.find((list) => mayFormQuorum(votersIn(list), selection));
  if (memberList === undefined) return [];
  const members = votersIn(memberList);
  const sourcePrefix = memberList.source === undefined ? '' : `according to ${memberList.source}, `;
  const leftOutMembers = members
    .filter((member) => !selection.nodes.has(member) && !selection.nonVoting.has(member))
    .sort();
  return [
    refusalFailure({
      reason: 'left-out-quorum',
      what: `${leftOutMembers.join(', ')} would be left out, and could continue as the old cluster`,
      why: `${sourcePrefix}${leftOutMembers.length} of the old cluster's ${members.length} members are enough for a quorum, so it could keep running beside the restored cluster`,
      next: advise`power them off, and declare each of them dead: --dead ${leftOutMembers.join(',')}; or switch ${leftOutMembers.join(', ')} on, or reconnect them, to include them`,
    }),
  ];
}

/** Refuses to leave out a node whose agent answers, unless the node is unable to run etcd. */
export function agentAnswersRefusal(nodeState: NodeState | undefined, isDeclaredDead: boolean): Failure | undefined {
  if (nodeState === undefined) return undefined;
  const { node, fencedBy, noEtcd } = nodeState;
  if (isDeclaredDead) {
    return refusalFailure({
      reason: 'dead-node-answers',
      node,
      what: 'this node is listed in --dead, but its agent answers',
      next:
        fencedBy === undefined
          ? 'power it off, or remove it from --dead'
          : `remove it from --dead: it is fenced by ${fencedBy}`,
    });
  }
  // The node is fenced, or has no etcd configured.
  if (fencedBy !== undefined || noEtcd?.reason === 'etcd-not-found') return undefined;
  return refusalFailure({
    reason: 'left-out-node-answers',
    node,
    what:
      nodeState.status === undefined
        ? 'this node would be left out, but its agent answers: its etcd may start again at any time'
        : 'this node would be left out, but its etcd is running',
    why: 'its etcd would keep running with the old data',
    next: advise`add the node to --nodes, if its agent answers; or power it off, and name it in --dead`,
  });
}

/**
 * The refusal for a node whose agent is silent but whose etcd answers. This applies even if the user has declared the
 * node dead.
 */
export function etcdAnswersRefusal({ endpoint }: MemberWithStatus, node: string, isDeclaredDead: boolean): Failure {
  return refusalFailure({
    reason: isDeclaredDead ? 'dead-node-answers' : 'left-out-node-answers',
    node,
    what: `this node ${isDeclaredDead ? 'is listed in --dead' : 'would be left out'}, but its etcd answers${endpoint === undefined ? '' : ` at ${endpoint}`}`,
    why: 'its etcd would keep running with the old data',
    next: advise`power it off; or bring its agent back to include it`,
  });
}
