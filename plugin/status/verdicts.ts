/** Hands the facts of `status` to doctor's rules. */
import { Failure } from '../../core/base/errors/failure.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { mapMembersToNodes } from '../cluster/member-nodes.ts';
import { judgeQuickLook, type Verdict } from '../diagnosis/quick-look.ts';
import type { StatusInspection } from './inspect-status.ts';

export function verdictsOn(inspection: StatusInspection): Verdict[] {
  return judgeQuickLook(withMemberNodes(inspection));
}

/** The model matches members only to the nodes that were asked, and `status` usually asks just one. */
function withMemberNodes({ reply, ...cluster }: StatusInspection): Cluster {
  if (reply instanceof Failure) return cluster;
  const reports = new Map(cluster.nodes.flatMap(({ name, report }) => (report === undefined ? [] : [[name, report]])));
  const nodeById = mapMembersToNodes(reply, cluster.nodes, reports);
  const members = cluster.members.map((member) => ({ ...member, node: nodeById.get(member.id) ?? member.node }));
  return { ...cluster, members };
}
