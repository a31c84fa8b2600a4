/** Nodes that run an API server but no member, and their part in a restore or recovery. Pure. */
import type { Message } from '../../../core/advice.ts';
import { nodeByAddress, type NodeAddresses } from '../../../core/cluster-view/node-of-member.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, refusalFailure, type Failure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { EtcdServers, Phase, Plan, Step } from '../../../core/operation/plan.ts';
import { type Workload, isApiServer, isControlPlane } from '../../../core/operation/workload.ts';
import type { Reason } from '../../../core/reasons.ts';
import { upgradeAgentsAdvice } from '../../../core/upgrade-advice.ts';
import { hostOf } from '../../../core/url.ts';
import { createPhase } from '../../operation/plan-parts.ts';
import { obstaclesToRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import type { NodeSelectionFlags } from './left-out.ts';
import { workloadsWithStashPaths, type RestorableNode } from './ready-node.ts';

export interface Inspected {
  readonly known: readonly NodeAddresses[];
  readonly nodeStates: readonly NodeState[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

export interface NodesByRole extends Inspected {
  /** The request, without the nodes that only run an API server. */
  readonly asked: NodeSelectionFlags;
  readonly apiServerNodes: readonly NodeState[];
  readonly refusals: readonly Failure[];
}

/**
 * Separates nodes that run only an API server from nodes that run, or might run, etcd. API server nodes are always
 * stopped and restarted, but never fenced, since they have no data. An unreachable one must be declared dead, because
 * it can't be stopped.
 * @throws {Failure} `etcd-external` if the installation has no etcd machine.
 */
export function nodesByRole(asked: NodeSelectionFlags, { known, nodeStates, unreached }: Inspected): NodesByRole {
  const members = nodeStates.flatMap((each) => each.members ?? []);
  const hasMember = (node: string) =>
    members.some((member) => member.name === node || nodeByAddress(member, known) === node);
  const apiServerNodes = nodeStates.filter(
    ({ node, noEtcd }) => noEtcd?.reason === 'etcd-external' && !hasMember(node),
  );
  // We know that an unreachable node has no member only if every member is known to be on another node.
  const isPlaced = ({ name, peerUrls }: (typeof members)[number]) =>
    nodeByAddress({ peerUrls }, known) !== undefined ||
    nodeStates.some(({ etcd }) => etcd?.name === name) ||
    known.some((node) => node.name === name);
  const isExternal = apiServerNodes.length > 0 || (members.length > 0 && nodeStates.every(runsOnlyEtcd));
  // Don't trust the member list of a lone member, which may have been wiped, or of a minority, which may have missed
  // new members.
  const witnesses = nodeStates.filter((each) => (each.members?.length ?? 0) > 1).length;
  const isCurrent = witnesses > new Set(members.map(({ id }) => id)).size / 2;
  const isKnown = isExternal && isCurrent && members.every(isPlaced);
  const silent = [...unreached].filter(([node]) => isKnown && !hasMember(node));
  const apart = new Set([...apiServerNodes.map(({ node }) => node), ...silent.map(([node]) => node)]);
  if (apiServerNodes.length > 0 && apiServerNodes.length === nodeStates.length && unreached.size === 0)
    throw noEtcdMachines(apiServerNodes);
  const stays = (node: string) => !apart.has(node);
  return {
    asked: { nodes: asked.nodes?.filter(stays), dead: asked.dead.filter(stays) },
    known: known.filter(({ name }) => stays(name)),
    nodeStates: nodeStates.filter(({ node }) => stays(node)),
    unreached: new Map([...unreached].filter(([node]) => stays(node))),
    apiServerNodes,
    refusals: [
      ...apiServerNodes.flatMap((each) => obstaclesOn(each, asked)),
      ...silent.filter(([node]) => !asked.dead.includes(node)).map(([node, why]) => notReached(node, why)),
    ],
  };
}

/**
 * Whether the node runs etcd but no control plane. Plain processes don't count, because local mode has no API server
 * anywhere.
 */
function runsOnlyEtcd({ workloads }: NodeState): boolean {
  return workloads.length > 0 && !workloads.some((each) => isControlPlane(each) || each.by === 'process');
}

function obstaclesOn(nodeState: NodeState, { dead }: NodeSelectionFlags): Failure[] {
  const { node, obstacles, workloads } = nodeState;
  const refuse = (reason: Reason, what: string, next: Message) => [refusalFailure({ reason, node, what, next })];
  if (dead.includes(node))
    return refuse('dead-node-answers', 'it is declared dead, but its agent answers', 'remove it from --dead');
  if (!workloads.some(isApiServer))
    return refuse('protocol-mismatch', 'its agent is too old to stop the API server', upgradeAgentsAdvice);
  return [...obstaclesToRefusals(node, obstacles), ...openOperationRefusals(nodeState)];
}

function noEtcdMachines(nodes: readonly NodeState[]): Failure {
  const servers = [...new Set(nodes.flatMap(({ etcdServers }) => etcdServers?.list.split(',') ?? []))];
  return refusalFailure({
    reason: 'etcd-external',
    what: 'etcd runs on other machines, which have no agents yet',
    why: `the API servers use ${servers.join(', ')}`,
    next: advise`install the agents on every etcd machine: $ kubectl etcd install --ssh root@HOST,...`,
  });
}

function notReached(node: string, failure: Failure): Failure {
  return refusalFailure({
    reason: 'node-not-reached',
    node,
    what: 'its agent does not answer, so an API server there cannot be stopped',
    why: failure.message,
    next: advise`bring the node back; or if it is powered off, add --dead ${node}`,
  });
}

/** The machines that leave the cluster, and the members that stay. */
export interface ClusterScaleDown {
  readonly gone: readonly NodeAddresses[];
  readonly staying: readonly RestorableNode[];
}

/** The left-out nodes, with every address that we know for them. */
export function excludedMachines(
  leftOut: readonly { readonly node: string }[],
  { known, nodeStates }: Omit<Inspected, 'unreached'>,
): NodeAddresses[] {
  const members = nodeStates.flatMap((each) => each.members ?? []);
  return leftOut.map(({ node: name }) => {
    const own = members.filter((member) => [member.name, member.id, nodeByAddress(member, known)].includes(name));
    const listed = own.flatMap(({ peerUrls }) => peerUrls.filter((url) => URL.canParse(url)).map(hostOf));
    return { name, addresses: [...(known.find((each) => each.name === name)?.addresses ?? []), ...listed] };
  });
}

/**
 * Removes the left-out machines from --etcd-servers. If such a machine returns, it serves old data until it is fenced,
 * and the API server would read that data.
 */
function withoutGone({ etcd, etcdServers }: NodeState, { gone, staying }: ClusterScaleDown): EtcdServers | undefined {
  if (etcd !== undefined || etcdServers === undefined) return undefined;
  const from = etcdServers.list;
  const kept = from.split(',').filter((url) => nodeByAddress({ peerUrls: [url] }, gone) === undefined);
  const to = (kept.length > 0 ? kept : staying.flatMap((node) => node.etcd.advertisedClientUrls.slice(0, 1))).join();
  return to === from || to === '' ? undefined : { from, to };
}

/** What the user must change by hand so that no API server uses a left-out machine. */
export function excludedMachineAdvice(
  nodes: readonly NodeState[],
  shrinking: ClusterScaleDown,
): NonNullable<Plan['aftermath']> {
  const names = shrinking.gone.map(({ name }) => name).join(', ');
  if (names === '') return [];
  return nodes.flatMap((nodeState) => {
    const { node, etcdServers } = nodeState;
    const change = withoutGone(nodeState, shrinking);
    if (etcdServers === undefined || (change !== undefined && etcdServers.fixed === undefined)) return [];
    const what = `the API server on ${node} uses ${etcdServers.list}, and must not reach ${names}`;
    const next =
      change === undefined
        ? `if that is a load balancer, take ${names} out of it before switching them on`
        : `on ${node}, set the API server's flag --etcd-servers=${change.to}`;
    return [{ what, next }];
  });
}

/**
 * Starts one API server and waits until it is ready, then the rest of the control plane on all `nodes`.
 * @param last extra steps for the end of the second phase.
 */
export function controlPlaneStartPhases(
  id: string,
  nodes: readonly NodeState[],
  { last = [], ...shrinking }: ClusterScaleDown & { readonly last?: readonly { node: string; does: Step }[] },
): Phase[] {
  const started = (nodeState: NodeState, which: (workload: Workload) => boolean) => {
    const workloads = workloadsWithStashPaths(id, nodeState).filter(which);
    const { node, apiServer } = nodeState;
    const etcdServers = nodeState.etcdServers?.fixed === undefined ? withoutGone(nodeState, shrinking) : undefined;
    const ready = workloads.some(isApiServer) ? omitUndefined({ apiServer, etcdServers }) : {};
    return workloads.length === 0 ? [] : [{ node, does: { kind: 'start', workloads, ...ready } satisfies Step }];
  };
  const first = nodes.find(({ workloads, apiServer }) => workloads.some(isApiServer) && apiServer !== undefined);
  const rest = nodes.flatMap((each) => {
    const { node, apiServer } = each;
    return [
      ...started(each, (workload) => isControlPlane(workload) && !(each === first && isApiServer(workload))),
      ...(each === first && apiServer !== undefined ? [{ node, does: { kind: 'canary', apiServer } } as const] : []),
      ...last.filter((step) => step.node === node),
    ];
  });
  const serving = { touches: true, servesNewData: true };
  const [one, others] =
    nodes.filter(({ workloads }) => workloads.some(isApiServer)).length === 1
      ? ['the API server', 'controller-manager and scheduler']
      : ['the first API server', 'the other API servers, controller-managers and schedulers'];
  return [
    createPhase('start-api-server', `${one}, until it is ready`, first ? started(first, isApiServer) : [], serving),
    createPhase('start-control-plane', `${others}; a write and a read`, rest, serving),
  ];
}
