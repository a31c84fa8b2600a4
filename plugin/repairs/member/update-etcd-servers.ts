/** Updates `--etcd-servers` on API servers that list members individually. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { EtcdServers, Phase, Plan } from '../../../core/operation/plan.ts';
import { sortLoopbackLast, hostAndPort, isLoopback } from '../../../core/url.ts';
import { stopGracePeriodSeconds, createPhase, withOperationStashPath } from '../../operation/plan-parts.ts';
import type { MemberOnNode } from './membership.ts';

type Served = Pick<MemberOnNode, 'node' | 'clientUrls'>;

export interface EtcdServersChange {
  /** The members before and after the change. */
  readonly before: readonly Served[];
  readonly after: readonly Served[];
  /** Set for a rejoin, where the installer's configuration already lists the member. */
  readonly isReturn?: boolean;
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
  const from = nodeState.etcdServers?.list ?? '';
  const urls = from.split(',').filter(Boolean);
  const memberAt = (url: string, members: readonly Served[]) => findMemberAt(url, nodeState.node, members);
  const kept = urls.filter((url) => memberAt(url, after) !== undefined || memberAt(url, before) === undefined);
  const missing = after.filter((member) => !kept.some((url) => memberAt(url, after) === member));
  const to = [...kept, ...missing.flatMap(({ clientUrls }) => clientUrls.slice(0, 1))].join();
  return to === from ? undefined : { from, to };
}

/** Whether the node's API server lists one of these members that is on another node. */
export function usesOtherMember({ node, etcdServers }: NodeState, members: readonly Served[]): boolean {
  const urls = etcdServers?.list.split(',').filter(Boolean) ?? [];
  return urls.flatMap((url) => findMemberAt(url, node, members) ?? []).some((member) => member.node !== node);
}

function findMemberAt(url: string, node: string, members: readonly Served[]): Served | undefined {
  return members.find((member) =>
    isLoopback(url) ? member.node === node : member.clientUrls.some((each) => hostAndPort(each) === hostAndPort(url)),
  );
}

export interface EtcdServersUpdate {
  readonly phases: readonly Phase[];
  /** The new list for the API server on the node that `planEtcdServersUpdate` was given as `started`. */
  readonly etcdServers: EtcdServers | undefined;
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

/**
 * Restarts the API servers one at a time with the new list.
 * @param nodeStates the nodes whose API servers keep running.
 * @param started the node whose API server is started anyway.
 * @throws {Failure} `etcd-servers-not-editable`, exit code 5.
 */
export function planEtcdServersUpdate(
  change: EtcdServersChange,
  {
    id,
    nodeStates,
    started,
    ...marks
  }: { readonly id: string; readonly nodeStates: readonly NodeState[]; readonly started?: string } & Pick<
    Phase,
    'touches' | 'servesNewData'
  >,
): EtcdServersUpdate {
  const wanted = nodeStates.flatMap((nodeState) => {
    const [told, etcdServers] = [nodeState.etcdServers, updatedEtcdServers(nodeState, change)];
    return told === undefined || etcdServers === undefined ? [] : [{ ...nodeState, ...told, etcdServers }];
  });
  const editable = wanted.filter(({ fixed }) => fixed === undefined);
  return {
    etcdServers: editable.find(({ node }) => node === started)?.etcdServers,
    phases: editable
      .filter(({ node }) => node !== started)
      .map(({ node, workload, etcdServers, apiServer }) => {
        const workloads = [withOperationStashPath(id, workload)];
        const ready = omitUndefined({ apiServer });
        return createPhase(
          `api-server-${node}`,
          `restart its API server with all ${change.after.length} members`,
          [
            { node, does: { kind: 'stop', workloads, graceSeconds: stopGracePeriodSeconds, startsAgain: true } },
            { node, does: { kind: 'start', workloads, etcdServers, ...ready } },
          ],
          marks,
        );
      }),
    aftermath: [
      ...wanted.flatMap(({ node, fixed, etcdServers }) => {
        if (fixed === undefined) return [];
        const next = `on ${node}, set the API server's flag --etcd-servers=${etcdServers.to}`;
        if (!keepsAServer(etcdServers)) throw noEtcdLeft(node, { why: fixed, next });
        return [{ what: `the API server on ${node} is configured with the wrong members: ${fixed}`, next }];
      }),
      ...outsideChanges(nodeStates, change),
    ],
  };
}

/**
 * What the user must also update when the members of an external etcd change: a load balancer, and kubeadm's
 * configuration.
 */
function outsideChanges(
  nodeStates: readonly NodeState[],
  { before, after, isReturn }: EtcdServersChange,
): EtcdServersUpdate['aftermath'] {
  const urlsOf = (members: readonly Served[]) =>
    members.flatMap(({ clientUrls }) => sortLoopbackLast(clientUrls).slice(0, 1));
  const [was, is] = [urlsOf(before), urlsOf(after)];
  const changes = [
    ...is.filter((url) => !was.includes(url)).map((url) => `add ${hostAndPort(url)}`),
    ...was.filter((url) => !is.includes(url)).map((url) => `remove ${hostAndPort(url)}`),
  ];
  const external = nodeStates.filter(({ noEtcd }) => noEtcd?.reason === 'etcd-external');
  const servers = [...new Set(external.flatMap(({ etcdServers }) => etcdServers?.list.split(',') ?? []))];
  if (changes.length === 0 || servers.length === 0) return [];
  const ofMembers = [...before, ...after].flatMap(({ clientUrls }) => clientUrls.map(hostAndPort));
  const others = servers.filter((url) => !ofMembers.includes(hostAndPort(url)));
  if (others.length > 0)
    return [
      {
        what: `the API servers reach etcd at ${others.join(', ')}, which no member advertises`,
        next: `if that is a load balancer or DNS name, update its targets: ${changes.join(', ')}`,
      },
    ];
  if (isReturn === true) return [];
  return [
    {
      what: "the installer's configuration still lists the old members, and an upgrade would point the API servers at them again",
      next: advise`with kubeadm, set etcd.external.endpoints to ${is.join()}: $ kubectl -n kube-system edit configmap kubeadm-config`,
    },
  ];
}

function keepsAServer({ from, to }: EtcdServers): boolean {
  const left = to.split(',');
  return from.split(',').some((url) => left.includes(url));
}

function noEtcdLeft(node: string, { why, next }: { readonly why: string; readonly next: string }): Failure {
  return refusalFailure({
    reason: 'etcd-servers-not-editable',
    what: 'its API server would have no etcd left, and cannot be pointed at another',
    node,
    why,
    next: advise`${nothingTouched}; ${next}; then try again`,
  });
}
