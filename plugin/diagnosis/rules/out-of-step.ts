/** Rules for members that answer, but don't keep step with the others. */
import { parseAlarm } from '../../../core/protocol/alarm-text.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { memberDisplayName, faultToleranceText, reachableNodes } from '../../cluster/cluster.ts';
import { stuckMembers } from '../../cluster/lag.ts';
import { repairStep } from '../../repairs/repair.ts';
import type { Rule, Findings } from '../finding.ts';
import { rejoinIfStuckAdvice, votersDownAdvice } from '../first-steps.ts';

/** Members that respond to the agent on their node, but not to other nodes. */
export const memberIsolatedRule: Rule = (inspection) => {
  return inspection.members.flatMap((member): Findings => {
    // A member that formed its own cluster isn't a network problem.
    const own = inspection.answering.find(({ details }) => details.member?.memberId === member.id);
    if (own === undefined) return [];
    const blind = reachableNodes(inspection).flatMap(({ name, memberList }) => {
      if (name === own.name || memberList === undefined) return [];
      const error = memberList.members.find(({ id }) => id === member.id)?.error;
      return error === undefined ? [] : [{ name, error }];
    });
    if (blind.length === 0) return [];
    return {
      severity: 'warning',
      rule: 'member-cut-off',
      what: `etcd on ${own.name} answers on its own node, but cannot be reached from ${blind.map(({ name }) => name).join(', ')}`,
      where: [own.name],
      evidence: blind.map(({ name, error }) => `from ${name} to ${member.clientUrls.join(', ')}: ${error}`),
      // Don't use /health, which --listen-client-http-urls moves to another port.
      commands: [
        {
          on: blind[0]?.name ?? '',
          note: 'look for a firewall, a missing route or a rejected certificate',
          run: quotedCommand`curl -vk ${member.clientUrls[0] ?? ''}`,
        },
      ],
    };
  });
};

/** A follower that responds but never catches up with the leader. */
export const memberLaggingRule: Rule = (inspection) => {
  if (inspection.quorum !== 'kept') return [];
  return stuckMembers(inspection).flatMap(({ id, entries, entriesLater }): Findings => {
    const member = inspection.members.find((each) => each.id === id);
    if (member?.node === undefined) return [];
    return {
      severity: 'warning',
      rule: 'member-stays-behind',
      what: `${member.node} does not catch up with the others`,
      where: [member.node],
      evidence: [
        `${entries} log entries behind the leader, and ${entriesLater} some seconds later; the leader is not sending it a snapshot to catch up`,
        faultToleranceText(inspection),
      ],
      commands: [...votersDownAdvice(inspection.members), repairStep({ kind: 'rejoin', node: member.node })],
    };
  });
};

/** A member that responds but can't serve linearizable reads: its disk is stuck, or its peers can't hear it. */
export const linearizableReadsFailRule: Rule = (inspection) => {
  if (inspection.quorum !== 'kept') return [];
  const behind = new Set(stuckMembers(inspection).map(({ id }) => id));
  const stuck = inspection.members.filter(
    ({ id, learner, status }) =>
      !learner &&
      !behind.has(id) &&
      status !== undefined &&
      status.readMs === undefined &&
      !status.errors.some((error) => parseAlarm(error) !== undefined),
  );
  if (stuck.length === 0) return [];
  const where = stuck.map(memberDisplayName);
  return {
    severity: 'warning',
    rule: 'reads-unconfirmed',
    what: `${where.join(', ')} ${stuck.length === 1 ? 'answers but does' : 'answer but do'} not serve consistent reads`,
    where,
    evidence: stuck.map(
      (member) =>
        `${memberDisplayName(member)}: ${member.status?.leader === '0' ? 'knows no leader' : 'knows a leader'}, and a read that needs quorum timed out after 1.5 s`,
    ),
    commands: [
      { note: 'a leader election may be in progress, so check again in a few seconds', args: ['doctor'] },
      ...where.map((node) => ({ args: ['logs', node] })),
      ...rejoinIfStuckAdvice(where, inspection),
    ],
  };
};
