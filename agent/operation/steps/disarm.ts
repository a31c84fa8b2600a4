import { MemberClient } from '../../../core/etcd/member-client.ts';
import type { StepDriverWithoutUndo } from './step.ts';

const requestTimeoutMs = 10_000;

/** Clears alarms. A member whose database is still at its quota raises its alarm again on the next write. */
export const disarmAlarmsStep: StepDriverWithoutUndo<'disarm'> = {
  apply: async ({ all = false }, context) => {
    using client = new MemberClient(await context.etcd());
    const alarms = await client.alarms(requestTimeoutMs);
    const { members } = await client.members(requestTimeoutMs);
    // An alarm is obsolete if its member is gone, or if it is the only member and so can't be inconsistent with
    // another.
    const isObsolete = (memberId: string) => members.length === 1 || !members.some(({ id }) => id === memberId);
    for (const { memberId, alarm } of alarms) {
      if (alarm === 'NOSPACE' || (all && isObsolete(memberId))) await client.disarm(memberId, alarm, requestTimeoutMs);
    }
    const remainingAlarms = await client.alarms(requestTimeoutMs);
    return remainingAlarms.length === 0
      ? { disarmed: alarms.length }
      : { warning: `alarms are still raised: ${remainingAlarms.map(({ alarm }) => alarm).join(', ')}` };
  },
};
