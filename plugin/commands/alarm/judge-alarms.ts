/** Lists the raised alarms and whether their cause is gone. Pure. */
import type { Message } from '../../../core/advice.ts';
import { advise } from '../../../core/failure.ts';
import { parseAlarms, type RaisedAlarm } from '../../../core/protocol/alarm-text.ts';
import { isDatabaseNearQuota, memberDisplayName, type MemberObservation, type Cluster } from '../../cluster/cluster.ts';
import { dataHashMismatchRule } from '../../diagnosis/rules/same-data.ts';
import { formatSize } from '../../report/units.ts';

/** Scripts rely on this format, so fields may be added but never changed or removed. */
export interface AlarmAssessment extends RaisedAlarm {
  /** Null if the member is on no known node, or has left. */
  readonly node: string | null;
  /** Why the alarm still applies, or why it can be cleared. */
  readonly why: string;
  /** Whether its cause is known to be gone. */
  readonly isOver: boolean;
  /** The command that fixes the cause; null if the cause is gone. */
  readonly next: Message | null;
}

export function assessAlarms(inspection: Cluster): AlarmAssessment[] {
  return parseAlarms(inspection.members.flatMap(({ status }) => status?.errors ?? [])).map(
    (raised): AlarmAssessment => {
      const member = inspection.members.find(({ id }) => id === raised.memberId);
      const node = member === undefined ? null : memberDisplayName(member);
      return { ...raised, node, ...judge(raised, member, inspection) };
    },
  );
}

type Judgement = Pick<AlarmAssessment, 'why' | 'isOver' | 'next'>;

function judge({ alarm }: RaisedAlarm, member: MemberObservation | undefined, seen: Cluster): Judgement {
  switch (alarm) {
    case 'NOSPACE':
      return member === undefined ? over('its member has left the cluster') : noSpace(member, seen);
    case 'CORRUPT':
      return corrupt(member, seen);
    default:
      return { why: 'this version does not know this alarm', isOver: false, next: advise`$ etcdctl alarm list` };
  }
}

/**
 * Judges a NOSPACE alarm. It still applies while the member is near its quota, because the next write would raise it
 * again.
 */
function noSpace(member: MemberObservation, { answering }: Cluster): Judgement {
  const on = answering.find(({ details }) => details.member?.memberId === member.id);
  const next = advise`$ kubectl etcd defrag`;
  if (on?.details.etcd === undefined)
    return { why: 'its database has reached its quota; its current size is unknown', isOver: false, next };
  const sizes = `${formatSize(on.details.member?.status.dbSizeBytes ?? 0)} of ${formatSize(on.details.etcd.quotaBytes)}`;
  return !isDatabaseNearQuota(on)
    ? over(`the database is well below its quota again: ${sizes}`)
    : { why: `the database has reached its quota: ${sizes}`, isOver: false, next };
}

/** Judges a CORRUPT alarm. The data is proven identical only if all members have the same hash at the same revision. */
function corrupt(member: MemberObservation | undefined, inspection: Cluster): Judgement {
  const { members, answering } = inspection;
  if (members.length === 1) return over('there is no other member to compare it with');
  const hashes = answering.flatMap(({ hash }) => (hash === undefined ? [] : [hash]));
  const different = dataHashMismatchRule(inspection).length > 0;
  const compared = new Set(hashes.map(({ revision, compactRevision }) => `${revision} ${compactRevision}`));
  if (!different && hashes.length === members.length && compared.size === 1)
    return over(`all members hold the same data at revision ${hashes[0]?.revision ?? ''}`);
  const node = member?.node;
  return {
    why: different ? "the members' data differs" : 'cannot tell whether the members have the same data',
    isOver: false,
    next:
      different && node !== undefined ? advise`$ kubectl etcd member rejoin ${node}` : advise`$ kubectl etcd doctor`,
  };
}

function over(why: string): Judgement {
  return { why, isOver: true, next: null };
}
