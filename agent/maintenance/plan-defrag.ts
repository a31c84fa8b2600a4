/** Which members a schedule defragments, and when it leaves them alone. Pure. */
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { etcdIs } from '../../core/etcd-versions.ts';
import type { Phase, Plan } from '../../core/operation/plan.ts';
import type { MembersReply } from '../../core/protocol/messages.ts';

/** Less than this is not worth an interruption, however large its share is. */
const worthwhileBytes = 16 * 1024 ** 2;

export interface DefragWish {
  readonly id: string;
  readonly now: Date;
  readonly schedule: Pick<ScheduleRecord, 'name' | 'defrag'>;
  readonly cluster: Plan['cluster'];
  /** All that may do something for the cluster, this one included: each keeps the operation, and begins no other. */
  readonly nodes: readonly string[];
  /** That does it. */
  readonly node: string;
  readonly survey: MembersReply;
}

/** Who asks, in the words of the operation's plan: by that an agent knows its own after it was started anew. */
export const byPrefix = 'schedule ';

/** One member after the other, the leader last. @returns a sentence where a member is not well; undefined where too little is free. */
export function planScheduledDefrag(wish: DefragWish): Plan | string | undefined {
  const { id, now, schedule, cluster, nodes, node, survey } = wish;
  const { members, alarms } = survey;
  const ailing = members.find(({ learner, status }) => (learner ? status === undefined : status?.readMs === undefined));
  if (ailing !== undefined) return `member ${ailing.name || ailing.id} is unhealthy`;
  if (alarms[0] !== undefined) return `alarm ${alarms[0].alarm} is raised`;
  const known = members.flatMap(({ id: memberId, name, learner, clientUrls: [url], status }) =>
    learner || url === undefined || status === undefined ? [] : [{ memberId, name, url, status }],
  );
  const least = (schedule.defrag?.freePercent ?? 100) / 100;
  const worthwhile = known
    .filter(({ status: { dbSizeBytes, dbInUseBytes } }) => {
      const freeBytes = dbSizeBytes - dbInUseBytes;
      return freeBytes >= worthwhileBytes && freeBytes >= least * dbSizeBytes;
    })
    .sort((one, other) => Number(one.status.leader === one.memberId) - Number(other.status.leader === other.memberId));
  if (worthwhile.length === 0) return undefined;
  const risky = worthwhile.find(({ status }) => etcdIs(status.version, 'appliesTwiceAfterDefrag'));
  if (risky !== undefined)
    return `etcd ${risky.status.version} may corrupt its data if it stops during the defragmentation`;
  const endpoints = known.map(({ name, url }) => ({ name, url }));
  const phases = worthwhile.map(({ name, url }, at): Phase => {
    const others = endpoints.filter((each) => each.url !== url);
    const step = { id: `defragment-${at + 1}.${node}`, node };
    return {
      name: `defragment-${at + 1}`,
      what: `rewrite the file of ${name} without free space, once all others are healthy`.slice(0, 300),
      touches: true,
      steps: [
        { ...step, id: `${step.id}.settle`, does: { kind: 'settle', endpoints } },
        { ...step, id: `${step.id}.defragment`, does: { kind: 'defragment', endpoints: [{ name, url }] } },
      ],
      assumes: others.length === 0 ? [] : [{ node, assumes: { that: 'serving', endpoints: others } }],
    };
  });
  return {
    format: 1,
    id,
    kind: 'defrag',
    by: `${byPrefix}${schedule.name}`,
    createdAt: now.toISOString(),
    cluster,
    title: `defragment ${worthwhile.map(({ name }) => name).join(', ')}`.slice(0, 300),
    nodes: [...nodes].sort(),
    phases,
  };
}
