/** What the manifests of the other nodes say of the members, brought up to date. Pure. */
import { defined } from '../../../core/defined.ts';
import { initialClusterOf, type MemberIdentity } from '../../../core/operation/identity.ts';
import type { NodeSurvey } from '../../../core/operation/messages.ts';
import type { Phase, Plan } from '../../../core/operation/plan.ts';
import type { EtcdFlags } from '../../../core/operation/steps.ts';
import { graceSeconds, isApiServer, isEtcd, phaseOf, withOwnAside } from '../../operation/plan-parts.ts';
import type { PlacedMember } from './membership.ts';

export interface InitialClusterFacts {
  readonly id: string;
  /** All that there will be, and where they serve. */
  readonly members: readonly (Pick<MemberIdentity, 'name' | 'peerUrls'> & { readonly url: string | undefined })[];
  /** Of the nodes of all members but the new one. */
  readonly surveys: readonly NodeSurvey[];
  /** None of them is away: each can be restarted. */
  readonly allWell: boolean;
  /** The node of the leader: it comes last, as each loss of it is an election. */
  readonly leader: string | undefined;
}

/** With so many, one that is restarted is missed by nobody. */
const enoughMembers = 3;

export interface InitialClusterUpdate {
  readonly phases: readonly Phase[];
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

/**
 * Updates --initial-cluster on the other nodes. It only matters if a node loses its data: it would then start a cluster of its own. Restarts one etcd
 * after the other, and only while quorum is safe; else it is reported.
 */
export function updateInitialCluster({
  id,
  members,
  surveys,
  allWell,
  leader,
}: InitialClusterFacts): InitialClusterUpdate {
  const flags = { 'initial-cluster': initialClusterOf(members), 'initial-cluster-state': 'existing' };
  const wrong = surveys.filter(({ etcd }) => etcd !== undefined && !isUpToDate(etcd.initial, members));
  const mendable = wrong.filter(({ etcdFlagsFixed }) => etcdFlagsFixed === undefined);
  const [spared, left] = allWell && members.length >= enoughMembers ? [mendable, []] : [[], mendable];
  const endpoints = members.flatMap(({ name, url }) => (url === undefined ? [] : [{ name, url }]));
  const inOrder = [...spared].sort((one, other) => Number(one.node === leader) - Number(other.node === leader));
  return {
    phases: inOrder.map(({ node, etcd: own, workloads, apiServer }) => {
      const movable = workloads.map((each) => withOwnAside(id, each));
      const [etcd, apiServers] = [movable.filter(isEtcd), movable.filter(isApiServer)];
      // Its own is stopped where somebody resumes in the middle: another one is asked.
      const through = surveys.find((other) => other.node !== node && other.etcd !== undefined)?.node;
      const others = endpoints.filter(({ name }) => name !== own?.name);
      const phase = phaseOf(
        `manifest-${node}`,
        `restart etcd with a manifest that lists all ${members.length} members`,
        [
          { node, does: { kind: 'settle', endpoints } },
          // Before it starts the new etcd, a kubelet asks the API server beside it to delete the old pod, and that would wait for this etcd.
          { node, does: { kind: 'stop', workloads: [...apiServers, ...etcd], graceSeconds, startsAgain: true } },
          { node, does: { kind: 'start', workloads: etcd, etcdFlags: flags } },
          ...(apiServers.length === 0
            ? []
            : [{ node, does: { kind: 'start', workloads: apiServers, ...defined({ apiServer }) } } as const]),
          { node, does: { kind: 'settle', endpoints } },
        ],
        { touches: true, servesNewData: true },
      );
      // Also after a pause of days, when somebody resumes: one that went meanwhile is not joined by another.
      return through === undefined
        ? phase
        : { ...phase, assumes: [{ node: through, assumes: { that: 'serving', endpoints: others } }] };
    }),
    aftermath: [
      ...(left.length === 0
        ? []
        : [
            {
              what:
                `${wrongMembersText(left.map(({ node }) => node))}; it is not changed, as ` +
                (allWell ? `with ${members.length} members each restart loses quorum` : 'not all members are healthy'),
              next: 'once there are three members, the next kubectl etcd member add, remove or replace updates it',
            },
          ]),
      ...wrong.flatMap(({ node, etcdFlagsFixed: why }) => (why === undefined ? [] : [byHand(node, why, flags)])),
    ],
  };
}

/** Found out when its etcd is stopped, that would stay stopped. */
function byHand(node: string, why: string, flags: EtcdFlags): InitialClusterUpdate['aftermath'][number] {
  const told = Object.entries(flags).map(([name, value]) => `--${name}=${value ?? ''}`);
  return {
    what: `${wrongMembersText([node])}; ${why}`,
    next: `on ${node}, at a quiet time, as etcd restarts: ${told.join(' ')}`,
  };
}

function wrongMembersText(nodes: readonly string[]): string {
  return `the etcd configuration on ${nodes.join(', ')} lists the wrong members: harmless while there is data`;
}

/** What is to be, by what there is: in whatever order. */
function isUpToDate(
  initial: NonNullable<NodeSurvey['etcd']>['initial'],
  members: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[],
): boolean {
  const sorted = (cluster: string) => cluster.split(',').toSorted().join();
  return initial?.state === 'existing' && sorted(initial.cluster ?? '') === sorted(initialClusterOf(members));
}

/** A member as it is listed, with the address at which others find it. */
export function listedMember({
  name,
  peerUrls,
  clientUrls,
}: Pick<PlacedMember, 'name' | 'peerUrls' | 'clientUrls'>): InitialClusterFacts['members'][number] {
  return { name, peerUrls: [...peerUrls], url: clientUrls[0] };
}
