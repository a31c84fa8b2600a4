/** Builds clusters for table-driven tests from one short line per member. */
import { clusterOf, type InspectedNode, withAnswers } from '../../../plugin/cluster/cluster.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { AgentReport, MemberWithStatus, MembersReply } from '../../../core/base/protocol/messages.ts';
import { assessStatus } from '../../../plugin/status/assess.ts';
import type { StatusInspection } from '../../../plugin/status/inspect-status.ts';
import { verdictsOn } from '../../../plugin/status/verdicts.ts';

type StatusNode = Pick<InspectedNode, 'name' | 'addresses' | 'agent'>;

const gib = 1024 ** 3;
export const pluginVersion = '0.1.0';

/**
 * Builds the members from one line each: `cp1 leader`, `cp2 follower`, `cp3 down`, `cp3 no-leader`, `cp3 slow` (reads
 * not confirmed), `cp4 learner`, `cp4 learner down`, `? learner unstarted` or `? unstarted`. Alarms go at the end, as
 * in `cp2 follower NOSPACE`.
 */
export function membersOf(lines: readonly string[]): MembersReply {
  const described = lines.map((line, at) => ({ words: line.split(' '), id: (0xa001 + at).toString(16), at }));
  const leader = described.find(({ words }) => words[1] === 'leader')?.id ?? '0';
  const alarms = described.flatMap(({ words, id }) =>
    words.filter((word) => word === 'NOSPACE' || word === 'CORRUPT').map((alarm) => ({ memberId: id, alarm })),
  );
  const errors = alarms.map(({ memberId, alarm }) => `memberID:${Number.parseInt(memberId, 16)} alarm:${alarm} `);
  return {
    node: 'cp1',
    etcdClusterId: 'c0ffee',
    // Only a member that answers can return the list.
    memberId: described.find(({ words }) => !words.includes('down') && !words.includes('unstarted'))?.id ?? 'a001',
    alarms,
    members: described.map(({ words, id, at }): MemberWithStatus => {
      const has = (word: string) => words.includes(word);
      const member = {
        id,
        name: has('unstarted') ? '' : (words[0] ?? ''),
        learner: has('learner'),
        peerUrls: [`https://10.0.0.${11 + at}:2380`],
        clientUrls: has('unstarted') ? [] : [`https://10.0.0.${11 + at}:2379`],
      };
      if (has('unstarted')) return { ...member, error: 'it was added but never started' };
      if (has('down')) return { ...member, error: 'connection refused' };
      const knows = has('no-leader') ? '0' : leader;
      return {
        ...member,
        endpoint: `https://10.0.0.${11 + at}:2379`,
        status: {
          version: '3.5.16',
          dbSizeBytes: 1.1 * gib,
          dbInUseBytes: 0.7 * gib,
          leader: knows,
          raftTerm: 7,
          raftIndex: 5000 - at,
          raftAppliedIndex: 5000 - 2 * at,
          revision: 48120994 - at,
          learner: has('learner'),
          errors: knows === '0' ? ['etcdserver: no leader', ...errors] : errors,
          ...(has('slow') || has('learner') || knows === '0' ? {} : { readMs: 2 }),
        },
      };
    }),
  };
}

export function nodesNamed(
  names: readonly string[],
  agents: Readonly<Record<string, StatusNode['agent']>> = {},
): StatusNode[] {
  return names.map((name, at) => ({
    name,
    addresses: [`10.0.0.${11 + at}`],
    agent: name in agents ? agents[name] : { pod: `agent-${name}`, ready: true, version: pluginVersion },
  }));
}

export function inspected(
  reply: MembersReply | Failure,
  nodes: readonly StatusNode[],
  reports: readonly (readonly [string, AgentReport | Failure])[] = [],
): StatusInspection {
  const identity = { name: 'prod-eu1', uid: '91fe22b0' };
  const answersOf = (name: string) => ({
    memberList: reply instanceof Failure || reply.node === name ? reply : undefined,
    report: new Map(reports).get(name),
  });
  const ask = (asked: readonly StatusNode[]) =>
    withAnswers(
      clusterOf({ identity, nowMs: 0, pluginVersion, nodes: asked.map((node) => ({ ...node, unread: {} })) }),
      answersOf,
    );
  // Some tables give a list from a node that isn't among `nodes`.
  const cluster = ask(reply instanceof Failure ? nodes : [{ name: reply.node, addresses: [] }]);
  return { ...cluster, nodes: ask(nodes).nodes, reply };
}

export function assessed(inspection: StatusInspection) {
  return assessStatus(inspection, verdictsOn(inspection));
}

/** Adds facts to the nodes, by name. */
export function withFacts(
  inspection: StatusInspection,
  facts: Readonly<Record<string, Partial<InspectedNode>>>,
): StatusInspection {
  return { ...inspection, nodes: inspection.nodes.map((node) => ({ ...node, ...facts[node.name] })) };
}

/** An agent's report: etcd has exited with `lastError`, or is running if that is omitted. */
export function reportOf(node: string, lastError?: string): AgentReport {
  return {
    protocol: 1,
    version: pluginVersion,
    node,
    etcd: {
      host: 'static-pod',
      source: '/etc/kubernetes/manifests/etcd.yaml',
      name: node,
      dataDir: '/var/lib/etcd',
      clientUrl: 'https://127.0.0.1:2379',
      advertisedClientUrls: [],
      peerUrls: [],
      quotaBytes: 2 * gib,
    },
    process: lastError === undefined ? { state: 'running' } : { state: 'exited', restarts: 6, lastError },
  };
}
