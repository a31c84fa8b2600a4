/** Decides which members a schedule defragments, if any. Pure. */
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { etcdVersionHasBehavior } from '../../core/etcd-versions.ts';
import {
  defragPhases,
  isWorthDefragmenting,
  sortLeaderLast,
  whyTooDamagedToDefrag,
  type NodeDamage,
} from '../../core/operation/defrag.ts';
import type { Plan } from '../../core/operation/plan.ts';
import type { MembersReply } from '../../core/protocol/messages.ts';

export interface ScheduledDefragSpec {
  readonly id: string;
  readonly now: Date;
  readonly schedule: Pick<ScheduleRecord, 'name' | 'defrag'>;
  readonly cluster: Plan['cluster'];
  /** All active nodes, including this one. Each registers the operation, which blocks any other. */
  readonly nodes: readonly string[];
  /** The node that runs the steps. */
  readonly node: string;
  readonly memberList: MembersReply;
  /** The result of each node's last page check, including this node's. */
  readonly checked: readonly NodeDamage[];
}

/** Prefix of the plan's `by`, which lets an agent recognise its own operation after a restart. */
export const scheduleRequesterPrefix = 'schedule ';

/**
 * Plans one member at a time, the leader last. Stricter than `kubectl etcd defrag`, because nobody is there to confirm
 * a risk: every member must be healthy and undamaged, and no alarm may be raised.
 * @returns a reason if it isn't safe now; undefined if there is too little to reclaim.
 */
export function planScheduledDefrag(spec: ScheduledDefragSpec): Plan | string | undefined {
  const { id, now, schedule, cluster, nodes, node, memberList, checked } = spec;
  const { members, alarms } = memberList;
  const ailing = members.find(({ learner, status }) => (learner ? status === undefined : status?.readMs === undefined));
  if (ailing !== undefined) return `member ${ailing.name || ailing.id} is unhealthy`;
  if (alarms[0] !== undefined) return `alarm ${alarms[0].alarm} is raised`;
  const known = members.flatMap(({ id: memberId, name, learner, clientUrls: [url], status }) =>
    learner || url === undefined || status === undefined
      ? []
      : [{ name, url, status, leads: status.leader === memberId }],
  );
  const least = (schedule.defrag?.freePercent ?? 100) / 100;
  const worthwhile = sortLeaderLast(
    known.filter(({ status }) => isWorthDefragmenting(status.dbSizeBytes, status.dbInUseBytes, least)),
  );
  if (worthwhile.length === 0) return undefined;
  const damage = whyTooDamagedToDefrag(checked);
  if (damage !== undefined) return damage;
  const risky = worthwhile.find(({ status }) => etcdVersionHasBehavior(status.version, 'appliesTwiceAfterDefrag'));
  if (risky !== undefined)
    return `etcd ${risky.status.version} may corrupt its data if it stops during the defragmentation`;
  const endpoints = known.map(({ name, url }) => ({ name, url }));
  const turns = worthwhile.map(({ name, url }) => ({
    node,
    member: { name, url },
    what: `rewrite the file of ${name} to release its free space, once all other members are healthy`.slice(0, 300),
    others: endpoints.filter((each) => each.url !== url),
  }));
  return {
    format: 1,
    id,
    kind: 'defrag',
    by: `${scheduleRequesterPrefix}${schedule.name}`,
    createdAt: now.toISOString(),
    cluster,
    title: `defragment ${worthwhile.map(({ name }) => name).join(', ')}`.slice(0, 300),
    nodes: [...nodes].sort(),
    phases: defragPhases(turns, endpoints),
  };
}
