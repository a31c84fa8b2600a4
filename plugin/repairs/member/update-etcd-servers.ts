/** Updates `--etcd-servers` on API servers that list members individually. Pure. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { EtcdServers, Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import { sortLoopbackLast, hostAndPort, isLoopback } from '../../../core/base/network/url.ts';
import { stopGracePeriodSeconds, createPhase, withOperationStashPath } from '../../operation/plan-parts.ts';
import type { MemberOnNode } from './membership.ts';

type ServingMember = Pick<MemberOnNode, 'node' | 'clientUrls'>;

export interface EtcdServersChange {
  /** The members before and after the change. */
  readonly before: readonly ServingMember[];
  readonly after: readonly ServingMember[];
  /** Set for a rejoin, where the installer's configuration already lists the member. */
  readonly isRejoin?: boolean;
}

/**
 * The new --etcd-servers; undefined if unchanged, as with kubeadm, where each API server uses only its own node's
 * member. Addresses that belong to no member are kept.
 */
export function updatedEtcdServers(
  nodeState: NodeState,
  { before, after }: EtcdServersChange,
): EtcdServers | undefined {
  if (!usesOtherMember(nodeState, before)) return undefined;
  const oldServers = nodeState.etcdServers?.list ?? '';
  const urls = oldServers.split(',').filter(Boolean);
  const memberAt = (url: string, members: readonly ServingMember[]) => findMemberAt(url, nodeState.node, members);
  const keptUrls = urls.filter((url) => memberAt(url, after) !== undefined || memberAt(url, before) === undefined);
  // A cluster of two needs both members, so its API servers gain nothing from the second one. Leave the restart to the
  // third.
  if (before.length === 1 && after.length === 2 && keptUrls.length === urls.length) return undefined;
  const missingMembers = after.filter((member) => !keptUrls.some((url) => memberAt(url, after) === member));
  const newServers = [...keptUrls, ...missingMembers.flatMap(({ clientUrls }) => clientUrls.slice(0, 1))].join();
  return newServers === oldServers ? undefined : { from: oldServers, to: newServers };
}

/** Whether the node's --etcd-servers includes any of `members` that runs on another node. */
export function usesOtherMember({ node, etcdServers }: NodeState, members: readonly ServingMember[]): boolean {
  const urls = etcdServers?.list.split(',').filter(Boolean) ?? [];
  return urls.flatMap((url) => findMemberAt(url, node, members) ?? []).some((member) => member.node !== node);
}

function findMemberAt(url: string, node: string, members: readonly ServingMember[]): ServingMember | undefined {
  return members.find((member) =>
    isLoopback(url)
      ? member.node === node
      : member.clientUrls.some((candidate) => hostAndPort(candidate) === hostAndPort(url)),
  );
}

export interface EtcdServersUpdate {
  readonly phases: readonly Phase[];
  /** The new --etcd-servers for the node that was passed to `planEtcdServersUpdate` as `startedNode`. */
  readonly etcdServers: EtcdServers | undefined;
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

/**
 * Restarts the API servers one at a time with the new list.
 * @param nodeStates the nodes whose API servers keep running.
 * @param startedNode the node whose API server is started anyway.
 * @throws {Failure} `etcd-servers-not-editable`, exit code 5.
 */
export function planEtcdServersUpdate(
  change: EtcdServersChange,
  {
    id,
    nodeStates,
    startedNode,
    ...phaseOptions
  }: { readonly id: string; readonly nodeStates: readonly NodeState[]; readonly startedNode?: string } & Pick<
    Phase,
    'touches' | 'servesNewData'
  >,
): EtcdServersUpdate {
  const updates = nodeStates.flatMap((nodeState) => {
    const [currentServers, etcdServers] = [nodeState.etcdServers, updatedEtcdServers(nodeState, change)];
    return currentServers === undefined || etcdServers === undefined
      ? []
      : [{ ...nodeState, ...currentServers, etcdServers }];
  });
  const editableUpdates = updates.filter(({ fixed: uneditableReason }) => uneditableReason === undefined);
  return {
    etcdServers: editableUpdates.find(({ node }) => node === startedNode)?.etcdServers,
    phases: editableUpdates
      .filter(({ node }) => node !== startedNode)
      .map(({ node, workload, etcdServers, apiServer }) => {
        const workloads = [withOperationStashPath(id, workload)];
        const readinessCheck = omitUndefined({ apiServer });
        return createPhase(
          `api-server-${node}`,
          `restart its API server with all ${change.after.length} members`,
          [
            { node, does: { kind: 'stop', workloads, graceSeconds: stopGracePeriodSeconds, startsAgain: true } },
            { node, does: { kind: 'start', workloads, etcdServers, ...readinessCheck } },
          ],
          phaseOptions,
        );
      }),
    aftermath: [
      ...updates.flatMap(({ node, fixed: uneditableReason, etcdServers }) => {
        if (uneditableReason === undefined) return [];
        const next = `on ${node}, set the API server's flag --etcd-servers=${etcdServers.to}`;
        if (!keepsAnyServer(etcdServers)) throw noEtcdLeftRefusal(node, { why: uneditableReason, next });
        return [{ what: `the API server on ${node} is configured with the wrong members: ${uneditableReason}`, next }];
      }),
      ...externalEtcdFollowUps(nodeStates, change),
    ],
  };
}

/**
 * What the user must also update when the members of an external etcd change: a load balancer, and kubeadm's
 * configuration.
 */
function externalEtcdFollowUps(
  nodeStates: readonly NodeState[],
  { before, after, isRejoin }: EtcdServersChange,
): EtcdServersUpdate['aftermath'] {
  const urlsOf = (members: readonly ServingMember[]) =>
    members.flatMap(({ clientUrls }) => sortLoopbackLast(clientUrls).slice(0, 1));
  const [oldUrls, newUrls] = [urlsOf(before), urlsOf(after)];
  const changes = [
    ...newUrls.filter((url) => !oldUrls.includes(url)).map((url) => `add ${hostAndPort(url)}`),
    ...oldUrls.filter((url) => !newUrls.includes(url)).map((url) => `remove ${hostAndPort(url)}`),
  ];
  const externalEtcdNodes = nodeStates.filter(({ noEtcd }) => noEtcd?.reason === 'etcd-external');
  const servers = [...new Set(externalEtcdNodes.flatMap(({ etcdServers }) => etcdServers?.list.split(',') ?? []))];
  if (changes.length === 0 || servers.length === 0) return [];
  const memberAddresses = [...before, ...after].flatMap(({ clientUrls }) => clientUrls.map(hostAndPort));
  const nonMemberUrls = servers.filter((url) => !memberAddresses.includes(hostAndPort(url)));
  if (nonMemberUrls.length > 0) {
    return [
      {
        what: `the API servers reach etcd at ${nonMemberUrls.join(', ')}, which no member advertises`,
        next: `if that is a load balancer or DNS name, update its targets: ${changes.join(', ')}`,
      },
    ];
  }
  if (isRejoin === true) return [];
  return [
    {
      what: "an upgrade takes the API servers' list of members from the installer's configuration, which was not checked",
      next: advise`with kubeadm, make sure that etcd.external.endpoints lists the members that are meant to stay (now ${newUrls.join()}): $ kubectl -n kube-system edit configmap kubeadm-config`,
    },
  ];
}

function keepsAnyServer({ from, to }: EtcdServers): boolean {
  const newUrls = to.split(',');
  return from.split(',').some((url) => newUrls.includes(url));
}

function noEtcdLeftRefusal(node: string, { why, next }: { readonly why: string; readonly next: string }): Failure {
  return refusalFailure({
    reason: 'etcd-servers-not-editable',
    what: 'its API server would have no etcd left, and cannot be pointed at another',
    node,
    why,
    next: advise`${nothingTouched}; ${next}; then try again`,
  });
}
