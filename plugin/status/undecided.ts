/** Output for when it is unclear which members form the cluster: a row for each answering member, and the reason. */
import type { MemberGroup } from '../../core/cluster-view/member-groups.ts';
import type { KnownMember } from '../../core/cluster-view/observation.ts';
import { whyOutsideCluster } from '../../core/cluster-view/outside.ts';
import type { AmbiguousCluster } from '../../core/cluster-view/view.ts';
import { advise } from '../../core/failure.ts';
import { mapMembersToNodes } from '../cluster/join-nodes.ts';
import type { Problem } from '../diagnosis/access.ts';
import type { MemberRow } from './document.ts';
import { memberRows, type MemberContext } from './member-rows.ts';

export function ambiguousClusterRows(
  { others }: AmbiguousCluster,
  context: Omit<MemberContext, 'nodeOf'>,
): MemberRow[] {
  return others.flatMap((group) => rowsOf(group, context));
}

export function ambiguousClusterProblems(view: AmbiguousCluster): Problem[] {
  const nodes = view.others.flatMap((group) => group.nodes);
  const what = whyOutsideCluster(view, nodes.join(', '));
  return what === undefined ? [] : [{ node: null, what, next: advise`$ kubectl etcd doctor` }];
}

function rowsOf({ clusterId, nodes, members: all }: MemberGroup, context: Omit<MemberContext, 'nodeOf'>): MemberRow[] {
  const [node = ''] = nodes;
  const members = all.filter(({ status }) => status !== undefined).map(answerOf);
  // A one-member cluster's member runs on the node that reported it.
  const memberId = members.length === 1 ? (members[0]?.id ?? '') : '';
  const reply = { node, etcdClusterId: clusterId, memberId, members, alarms: [] };
  const nodeOf = mapMembersToNodes(
    reply,
    nodes.map((name) => ({ name, addresses: [] })),
    context.agentReports,
  );
  const status = all.length === 1 ? 'lists itself alone' : `of a cluster of ${all.length}`;
  return memberRows(reply, { ...context, nodeOf }).map((row) => ({ ...row, healthy: false, status }));
}

function answerOf({ learner = false, clientUrls = [], ...member }: KnownMember) {
  return { ...member, learner, clientUrls: [...clientUrls], peerUrls: [...member.peerUrls] };
}
