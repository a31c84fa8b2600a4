/** Updates the member list in the other nodes' manifests. Pure. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { formatInitialClusterFlag, type MemberIdentity } from '../../../core/cluster/operation/identity.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { EtcdFlags, Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import { isApiServer, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { stopGracePeriodSeconds, createPhase, withOperationStashPath } from '../../operation/plan-parts.ts';
import type { MemberOnNode } from './membership.ts';
import { usesOtherMember } from './update-etcd-servers.ts';

export interface InitialClusterUpdateInput {
  readonly id: string;
  /** The members before the change. */
  readonly before: readonly MemberOnNode[];
  /** The final members, with their client URLs. */
  readonly members: readonly (Pick<MemberIdentity, 'name' | 'peerUrls'> & { readonly url: string | undefined })[];
  /** The nodes of all members except the new one. */
  readonly nodeStates: readonly NodeState[];
  /** All members are healthy, so each can be restarted. */
  readonly areAllHealthy: boolean;
  /** The leader's node. It goes last, to avoid repeated elections. */
  readonly leader: string | undefined;
}

/** With at least this many members, restarting one doesn't lose quorum. */
const minMembersForRestart = 3;

export interface InitialClusterUpdate {
  readonly phases: readonly Phase[];
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

/**
 * Updates --initial-cluster on the other nodes. The flag matters only if a node loses its data: with a stale list, the
 * node would start its own cluster. Restarts one etcd at a time, and only if quorum is safe; otherwise the stale flag
 * is reported.
 */
export function planInitialClusterUpdate({
  id,
  before: previousMembers,
  members,
  nodeStates,
  areAllHealthy,
  leader,
}: InitialClusterUpdateInput): InitialClusterUpdate {
  const flags = { 'initial-cluster': formatInitialClusterFlag(members), 'initial-cluster-state': 'existing' };
  const outdatedNodes = nodeStates.filter(({ etcd }) => etcd !== undefined && !isUpToDate(etcd.initial, members));
  const editableNodes = outdatedNodes.filter((node) => whyNotEditable(node) === undefined);
  const [nodesToRestart, skippedNodes] =
    areAllHealthy && members.length >= minMembersForRestart ? [editableNodes, []] : [[], editableNodes];
  const endpoints = members.flatMap(({ name, url }) => (url === undefined ? [] : [{ name, url }]));
  const orderedNodes = [...nodesToRestart].sort((a, b) => Number(a.node === leader) - Number(b.node === leader));
  return {
    phases: orderedNodes.map((nodeState) => {
      const { node, etcd: etcdSetup, workloads, apiServer } = nodeState;
      const stashedWorkloads = workloads.map((workload) => withOperationStashPath(id, workload));
      const etcdWorkloads = stashedWorkloads.filter(isEtcd);
      // An API server that uses other members can keep running. We couldn't stop it anyway: this operation has already
      // edited its manifest, and can't set the manifest aside a second time.
      const apiServers = usesOtherMember(nodeState, previousMembers) ? [] : stashedWorkloads.filter(isApiServer);
      // Check the other members from another node, because this node's etcd may be stopped when the phase is resumed.
      const viaNode = nodeStates.find((other) => other.node !== node && other.etcd !== undefined)?.node;
      const otherEndpoints = endpoints.filter(({ name }) => name !== etcdSetup?.name);
      const phase = createPhase(
        `manifest-${node}`,
        `restart etcd with ${etcdSetup?.host === 'systemd' ? 'a configuration' : 'a manifest'} that lists all ${members.length} members`,
        [
          { node, does: { kind: 'settle', endpoints } },
          // Stop the API server too. Before starting the new etcd, the kubelet asks the API server to delete the old
          // pod, and that request would block on this etcd.
          {
            node,
            does: {
              kind: 'stop',
              workloads: [...apiServers, ...etcdWorkloads],
              graceSeconds: stopGracePeriodSeconds,
              startsAgain: true,
            },
          },
          { node, does: { kind: 'start', workloads: etcdWorkloads, etcdFlags: flags } },
          ...(apiServers.length === 0
            ? []
            : [{ node, does: { kind: 'start', workloads: apiServers, ...omitUndefined({ apiServer }) } } as const]),
          { node, does: { kind: 'settle', endpoints } },
        ],
        { touches: true, servesNewData: true },
      );
      // Require the other members to be serving. If the operation is resumed days later and a member has gone down
      // since, we must not stop a second member.
      return viaNode === undefined
        ? phase
        : { ...phase, assumes: [{ node: viaNode, assumes: { that: 'serving', endpoints: otherEndpoints } }] };
    }),
    aftermath: [
      ...(skippedNodes.length === 0
        ? []
        : [
            {
              what:
                `${wrongMembersText(skippedNodes.map(({ node }) => node))}. That configuration was not changed, because a change restarts etcd, and ` +
                (areAllHealthy
                  ? `with ${members.length === 1 ? 'one member' : `${members.length} members`} each restart loses quorum`
                  : 'not all members are healthy'),
              next: 'once there are three or more members, all healthy, the next membership change updates that configuration',
            },
          ]),
      ...outdatedNodes.flatMap((nodeState) => {
        const why = whyNotEditable(nodeState);
        return why === undefined ? [] : [manualEditFollowUp(nodeState.node, why, flags)];
      }),
    ],
  };
}

function whyNotEditable({ etcd, etcdFlagsFixed, damage }: NodeState): string | undefined {
  if (damage !== undefined) return 'its database is damaged, which you must repair before etcd restarts';
  return etcd?.initial?.forcesNewCluster === true
    ? 'it still has --force-new-cluster, which you must remove before etcd restarts'
    : etcdFlagsFixed;
}

/**
 * Tells the user how to update a configuration that we can't edit. We detect this case while planning, because an edit
 * that failed during the operation would leave etcd stopped.
 */
function manualEditFollowUp(node: string, why: string, flags: EtcdFlags): InitialClusterUpdate['aftermath'][number] {
  const flagArgs = Object.entries(flags).map(([name, value]) => `--${name}=${value ?? ''}`);
  return {
    what: `${wrongMembersText([node])}; ${why}`,
    next: `on ${node}, set these flags at a quiet time, since etcd will restart: ${flagArgs.join(' ')}`,
  };
}

function wrongMembersText(nodes: readonly string[]): string {
  return `the etcd configuration on ${nodes.join(', ')} lists the wrong members: this matters only if etcd there loses its data`;
}

/** Whether the configuration already lists these members, in any order. */
function isUpToDate(
  initial: NonNullable<NodeState['etcd']>['initial'],
  members: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[],
): boolean {
  const normalize = (cluster: string) => cluster.split(',').toSorted().join();
  return (
    initial?.state === 'existing' && normalize(initial.cluster ?? '') === normalize(formatInitialClusterFlag(members))
  );
}

/** A member's entry for `InitialClusterUpdateInput`. */
export function initialClusterEntry({
  name,
  peerUrls,
  clientUrls,
}: Pick<MemberOnNode, 'name' | 'peerUrls' | 'clientUrls'>): InitialClusterUpdateInput['members'][number] {
  return { name, peerUrls: [...peerUrls], url: clientUrls[0] };
}
