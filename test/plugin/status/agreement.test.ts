/** `status` and `doctor` look at the same random clusters, each with the facts that it asks for. */
import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { Failure } from '../../../core/base/errors/failure.ts';
import { parseAlarms } from '../../../core/base/protocol/alarm-text.ts';
import type { MemberStatus } from '../../../core/base/protocol/messages.ts';
import { type Cluster, clusterOf, type InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { memberListOf } from '../../../plugin/cluster/inspect-cluster.ts';
import { diagnose } from '../../../plugin/diagnosis/diagnose.ts';
import { noQuorumRules } from '../../../plugin/diagnosis/parts.ts';
import { assessStatus } from '../../../plugin/status/assess.ts';
import type { StatusInspection } from '../../../plugin/status/inspect-status.ts';
import { verdictsOn } from '../../../plugin/status/verdicts.ts';
import { agentSilent, type Change, exits, inDays, inspected, member } from '../diagnosis/inspections.ts';

const withStatus = (status: Partial<MemberStatus>) => (at: number) => ({
  member: member(at, undefined, { raftAppliedIndex: 5000, ...status }),
});
const fine = withStatus({});
const changes: Readonly<Record<string, (at: number) => Change>> = {
  fine,
  stopped: () => exits('killed'),
  off: () => agentSilent,
  leaderless: withStatus({ leader: '0', readMs: undefined }),
  slow: withStatus({ readMs: undefined }),
  full: withStatus({ errors: ['memberID:40961 alarm:NOSPACE '] }),
  corrupt: withStatus({ errors: ['memberID:40962 alarm:CORRUPT '] }),
  locked: withStatus({ wantsUser: 'user name is empty' }),
  diverged: withStatus({ revision: 700 }),
  setBack: (at) => ({
    ...fine(at),
    setBack: { foundAt: inDays(0), had: { at: inDays(0), term: 7, index: 5000 }, missing: 'something' },
  }),
  busy: (at) => ({ ...fine(at), openOperation: { id: 'j-2345', title: 'rejoin', by: 'anna', undoing: false } }),
};

/** What `status` would learn about the cluster: member lists, reports and self-checks, but no details. */
function quickLookAt(cluster: Cluster): StatusInspection {
  const silence = new Failure({ reason: 'etcd-silent', what: 'etcd does not answer' });
  const agent = { pod: 'agent', ready: true };
  const nodes = cluster.nodes.map(({ name, addresses, details, memberList }): InspectedNode => {
    if (details === undefined) {
      return { name, addresses, agent, unread: { memberList: agentSilent, report: agentSilent } };
    }
    const { etcd, process, openOperation, setBack } = details;
    const errors = memberList?.members.flatMap(({ status }) => status?.errors ?? []) ?? [];
    return {
      name,
      addresses,
      agent,
      memberList: memberList && { ...memberList, alarms: parseAlarms(errors) },
      report: { node: name, protocol: 1, version: cluster.pluginVersion, etcd, process, openOperation },
      selfCheck: { setBack },
      unread: memberList === undefined ? { memberList: silence } : {},
    };
  });
  const quickLook = clusterOf({ ...cluster, nodes });
  const reply = memberListOf(quickLook);
  const laterMemberList = cluster.members.some(({ status }) => status?.revision === 700) ? reply : undefined;
  return { ...quickLook, laterMemberList, reply: reply ?? silence };
}

const kind = fc.oneof(fc.constant('fine'), fc.constantFrom(...Object.keys(changes)));

test('status and doctor never disagree', () => {
  fc.assert(
    fc.property(fc.tuple(kind, kind, kind), (kinds) => {
      const cluster = inspected(kinds.map((name, at) => changes[name]?.(at)));
      const inspection = quickLookAt(cluster);
      const verdicts = verdictsOn(inspection);

      const { diagnosis, exit: doctorExit } = diagnose(cluster);
      const rules = diagnosis.findings.map(({ rule }) => rule);
      expect(rules).toEqual(expect.arrayContaining(verdicts.map(({ rule }) => rule)));

      const { document, exit } = assessStatus(inspection, verdicts);
      expect(exit === 4 || exit === 1).toBe(rules.some((rule) => [...noQuorumRules].includes(rule)));
      expect(document.problems.length === 0).toBe(doctorExit === 0);
      // Scripts rely on exit code 0 for these two.
      const isTolerated = (rule: string) => rule === 'member-set-back' || rule === 'operation-open';
      expect(exit === 0).toBe(
        diagnosis.findings.every(({ rule, severity }) => severity === 'info' || isTolerated(rule)),
      );
    }),
    { numRuns: 300 },
  );
});
