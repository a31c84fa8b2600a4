/** Builds and prints plans for the tests of `member add` and `member replace`. */
import { expect } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { MemberHostState } from '../../../../core/cluster/operation/member-host.ts';
import type { Plan } from '../../../../core/cluster/operation/plan.ts';
import { checkRejoin } from '../../../../plugin/repairs/member/check-rejoin.ts';
import { planJoin } from '../../../../plugin/repairs/member/plan-join.ts';
import { findLeavingMember } from '../../../../plugin/repairs/member/plan-replace.ts';
import type { NodeSetup } from '../../../../plugin/repairs/member/plan-setup.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { inspectionOf, type ClusterSetup } from './inspections.ts';
import type { Cluster } from '../../../../plugin/cluster/cluster.ts';

export const complete: NodeSetup = { pairs: [], replacements: [] };
const files = { certFile: '/etc/kubernetes/pki/etcd/peer.crt', keyFile: '/etc/kubernetes/pki/etcd/peer.key' };
const profile = { commonName: 'cp3', organizations: [], dnsNames: [], ipAddresses: [], usages: [] };
export const bare: NodeSetup = {
  draft: 'the manifest',
  fetch: { kind: 'fetch-authority', from: 'cp1', authorities: [] },
  pairs: [{ ...files, authority: files, profile }],
  replacements: [{ ...files, hadCert: false, hadKey: false }],
};

export interface Case extends ClusterSetup {
  readonly setup?: NodeSetup;
  readonly parked?: MemberHostState['parked'];
}

/** An inspection in which every manifest lists `count` members. */
export function truthful(cluster: ClusterSetup, count: number, initial = { state: 'existing' }): Cluster {
  const inspection = inspectionOf(cluster);
  const cluster_ = Array.from({ length: count }, (_, at) => `cp${at + 1}=https://10.0.0.${at + 1}:2380`).join();
  const nodeStates = inspection.nodeStates.map((nodeState) =>
    nodeState.etcd === undefined
      ? nodeState
      : {
          ...nodeState,
          etcd: { ...nodeState.etcd, initial: { cluster: cluster_, forcesNewCluster: false, ...initial } },
        },
  );
  return clusterWith({ ...inspection, nodeStates });
}

export function added({ setup = complete, parked = [], ...cluster }: Case, target = 'cp3', members = 3): Plan {
  const inspection = truthful(cluster, members);
  const checkResult = checkRejoin(target, inspection, { replaces: 'none', host: { setup, parked } });
  return planJoin({ kind: 'member-add', leavingMember: undefined }, { ...common, checkResult, inspection });
}

export function replaced(cluster: ClusterSetup, dead: readonly string[] = []): Plan {
  const inspection = truthful(cluster, 3);
  const leavingMember = findLeavingMember('cp3', inspection, dead);
  const checkResult = checkRejoin('cp4', inspection, {
    replaces: leavingMember,
    host: { setup: complete, parked: [] },
  });
  return planJoin({ kind: 'replace', leavingMember }, { ...common, checkResult, inspection });
}

export const common = {
  id: 'a-23456',
  by: 'anna',
  cluster: { name: 'prod' },
  now: new Date('2026-11-27T08:00:00.000Z'),
  divergenceWarnings: [],
};

export function shown(make: () => Pick<Plan, 'phases'>): string {
  try {
    return make()
      .phases.map(({ name, steps }) => `${name}@${[...new Set(steps.map(({ node }) => node))].join('+')}`)
      .join(' ');
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    expect(error.exit).toBe(5);
    return error.reason;
  }
}

export const unlisted: ClusterSetup = { standings: { cp3: 'unlisted' } };
export const on = (node: string, through = 'cp1') =>
  `add@${through} start-etcd@${node} catch-up@${node} promote@${through} start-control-plane@${node}`;
