/** Nodes that run an API server but no member, and their part in a restore or recovery. Pure. */
import { nodeByAddress, type NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { EtcdServers, Phase, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { type Workload, isApiServer, isControlPlane } from '../../../core/cluster/operation/workload.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { createPhase } from '../../operation/plan-parts.ts';
import { obstaclesToRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import type { NodeSelectionFlags } from './node-selection.ts';
import { workloadsWithStashPaths, type RestorableNode } from './restorable-node.ts';

export interface InspectedNodes {
  readonly knownNodes: readonly NodeAddresses[];
  readonly nodeStates: readonly NodeState[];
  readonly unreachableNodes: ReadonlyMap<string, Failure>;
}

export interface NodesByRole extends InspectedNodes {
  /** The user's node selection, without the nodes that run only an API server. */
  readonly selectionFlags: NodeSelectionFlags;
  readonly apiServerNodes: readonly NodeState[];
  readonly refusals: readonly Failure[];
}

/**
 * Separates nodes that run only an API server from nodes that run, or might run, etcd. API server nodes are always
 * stopped and restarted, but never fenced, since they have no data. An unreachable one must be declared dead, because
 * it can't be stopped.
 * @throws {Failure} `etcd-external` if the installation has no etcd machine.
 */
export function nodesByRole(
  selectionFlags: NodeSelectionFlags,
  { knownNodes, nodeStates, unreachableNodes }: InspectedNodes,
): NodesByRole {
  const members = nodeStates.flatMap((state) => state.members ?? []);
  const hasMember = (node: string) =>
    members.some((member) => member.name === node || nodeByAddress(member, knownNodes) === node);
  const apiServerNodes = nodeStates.filter(
    ({ node, noEtcd }) => noEtcd?.reason === 'etcd-external' && !hasMember(node),
  );
  // We know that an unreachable node has no member only if every member is known to be on another node.
  const hasKnownNode = ({ name, peerUrls }: (typeof members)[number]) =>
    nodeByAddress({ peerUrls }, knownNodes) !== undefined ||
    nodeStates.some(({ etcd }) => etcd?.name === name) ||
    knownNodes.some((node) => node.name === name);
  const isExternal = apiServerNodes.length > 0 || (members.length > 0 && nodeStates.every(runsOnlyEtcd));
  // Don't trust the member list of a lone member, which may have been wiped, or of a minority, which may have missed
  // new members.
  const reportingNodeCount = nodeStates.filter((state) => (state.members?.length ?? 0) > 1).length;
  const isMemberListCurrent = reportingNodeCount > new Set(members.map(({ id }) => id)).size / 2;
  const areAllMembersLocated = isExternal && isMemberListCurrent && members.every(hasKnownNode);
  const unreachableApiNodes = [...unreachableNodes].filter(([node]) => areAllMembersLocated && !hasMember(node));
  const nodesWithoutMember = new Set([
    ...apiServerNodes.map(({ node }) => node),
    ...unreachableApiNodes.map(([node]) => node),
  ]);
  if (apiServerNodes.length > 0 && apiServerNodes.length === nodeStates.length && unreachableNodes.size === 0) {
    throw noEtcdMachinesRefusal(apiServerNodes);
  }
  const mayRunEtcd = (node: string) => !nodesWithoutMember.has(node);
  return {
    selectionFlags: { nodes: selectionFlags.nodes?.filter(mayRunEtcd), dead: selectionFlags.dead.filter(mayRunEtcd) },
    knownNodes: knownNodes.filter(({ name }) => mayRunEtcd(name)),
    nodeStates: nodeStates.filter(({ node }) => mayRunEtcd(node)),
    unreachableNodes: new Map([...unreachableNodes].filter(([node]) => mayRunEtcd(node))),
    apiServerNodes,
    refusals: [
      ...apiServerNodes.flatMap((node) => apiServerNodeRefusals(node, selectionFlags)),
      ...unreachableApiNodes
        .filter(([node]) => !selectionFlags.dead.includes(node))
        .map(([node, failure]) => notReachedRefusal(node, failure)),
    ],
  };
}

/**
 * Whether the node runs etcd but no control plane. Plain processes don't count, because local mode has no API server
 * anywhere.
 */
function runsOnlyEtcd({ workloads }: NodeState): boolean {
  return workloads.length > 0 && !workloads.some((workload) => isControlPlane(workload) || workload.by === 'process');
}

function apiServerNodeRefusals(nodeState: NodeState, { dead }: NodeSelectionFlags): Failure[] {
  const { node, obstacles, workloads } = nodeState;
  if (dead.includes(node)) {
    const what = 'it is declared dead, but its agent answers';
    return [refusalFailure({ reason: 'dead-node-answers', node, what, next: 'remove it from --dead' })];
  }
  if (!workloads.some(isApiServer)) {
    const what = 'its agent finds no API server to stop';
    return [refusalFailure({ reason: 'protocol-mismatch', node, what, next: advise`$ kubectl etcd doctor` })];
  }
  return [...obstaclesToRefusals(node, obstacles), ...openOperationRefusals(nodeState)];
}

function noEtcdMachinesRefusal(nodes: readonly NodeState[]): Failure {
  const servers = [...new Set(nodes.flatMap(({ etcdServers }) => etcdServers?.list.split(',') ?? []))];
  return refusalFailure({
    reason: 'etcd-external',
    what: 'etcd runs on other machines, which have no agents yet',
    why: `the API servers use ${servers.join(', ')}`,
    next: advise`install the agents on every etcd machine: $ kubectl etcd install --ssh root@HOST,...`,
  });
}

function notReachedRefusal(node: string, failure: Failure): Failure {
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
  readonly leftOutMachines: readonly NodeAddresses[];
  readonly remainingNodes: readonly RestorableNode[];
}

/** The left-out nodes, with every address that we know for them. */
export function excludedMachines(
  leftOut: readonly { readonly node: string }[],
  { knownNodes, nodeStates }: Omit<InspectedNodes, 'unreachableNodes'>,
): NodeAddresses[] {
  const members = nodeStates.flatMap((state) => state.members ?? []);
  return leftOut.map(({ node: name }) => {
    const bareAddresses = nodeStates.find(({ node }) => node === name)?.bare?.addresses ?? [];
    const nodeMembers = members.filter((member) =>
      [member.name, member.id, nodeByAddress(member, knownNodes)].includes(name),
    );
    const peerHosts = nodeMembers.flatMap(({ peerUrls }) => peerUrls.filter((url) => URL.canParse(url)).map(hostOf));
    const knownAddresses = knownNodes.find((node) => node.name === name)?.addresses ?? [];
    return { name, addresses: [...knownAddresses, ...peerHosts, ...bareAddresses] };
  });
}

/**
 * Removes the left-out machines from --etcd-servers. If such a machine returns, it serves old data until it is fenced,
 * and the API server would read that data.
 */
function etcdServersAfterScaleDown(
  { etcd, etcdServers }: NodeState,
  { leftOutMachines, remainingNodes }: ClusterScaleDown,
): EtcdServers | undefined {
  if (etcd !== undefined || etcdServers === undefined) return undefined;
  const oldServers = etcdServers.list;
  const keptUrls = oldServers
    .split(',')
    .filter((url) => nodeByAddress({ peerUrls: [url] }, leftOutMachines) === undefined);
  const newServers = (
    keptUrls.length > 0 ? keptUrls : remainingNodes.flatMap((node) => node.etcd.advertisedClientUrls.slice(0, 1))
  ).join();
  return newServers === oldServers || newServers === '' ? undefined : { from: oldServers, to: newServers };
}

/** What the user must change by hand so that no API server uses a left-out machine. */
export function excludedMachineAdvice(
  nodes: readonly NodeState[],
  scaleDown: ClusterScaleDown,
): NonNullable<Plan['aftermath']> {
  const excludedNames = scaleDown.leftOutMachines.map(({ name }) => name).join(', ');
  if (excludedNames === '') return [];
  return nodes.flatMap((nodeState) => {
    const { node, etcdServers } = nodeState;
    const change = etcdServersAfterScaleDown(nodeState, scaleDown);
    if (etcdServers === undefined || (change !== undefined && etcdServers.fixed === undefined)) return [];
    const what = `the API server on ${node} uses ${etcdServers.list}, and must not reach ${excludedNames}`;
    const next =
      change === undefined
        ? `if that is a load balancer, take ${excludedNames} out of it before switching them on`
        : `on ${node}, set the API server's flag --etcd-servers=${change.to}`;
    return [{ what, next }];
  });
}

/**
 * Starts one API server and waits until it is ready, then the rest of the control plane on all `nodes`.
 * @param finalSteps extra steps for the end of the second phase.
 */
export function controlPlaneStartPhases(
  operationId: string,
  nodes: readonly NodeState[],
  {
    finalSteps = [],
    releasesLeases = false,
    ...scaleDown
  }: ClusterScaleDown & {
    readonly finalSteps?: readonly { node: string; does: Step }[];
    readonly releasesLeases?: boolean;
  },
): Phase[] {
  const startSteps = (nodeState: NodeState, predicate: (workload: Workload) => boolean) => {
    const workloads = workloadsWithStashPaths(operationId, nodeState).filter(predicate);
    const { node, apiServer } = nodeState;
    const etcdServers =
      nodeState.etcdServers?.fixed === undefined ? etcdServersAfterScaleDown(nodeState, scaleDown) : undefined;
    const apiServerFields = workloads.some(isApiServer) ? omitUndefined({ apiServer, etcdServers }) : {};
    const leaseFields = releasesLeases &&
      nodeState === firstApiServerNode &&
      workloads.some(isApiServer) && { releasesLeases };
    return workloads.length === 0
      ? []
      : [{ node, does: { kind: 'start', workloads, ...apiServerFields, ...leaseFields } satisfies Step }];
  };
  const firstApiServerNode = nodes.find(
    ({ workloads, apiServer }) => workloads.some(isApiServer) && apiServer !== undefined,
  );
  const remainingSteps = nodes.flatMap((state) => {
    const { node, apiServer } = state;
    return [
      ...startSteps(
        state,
        (workload) => isControlPlane(workload) && !(state === firstApiServerNode && isApiServer(workload)),
      ),
      ...(state === firstApiServerNode && apiServer !== undefined
        ? [{ node, does: { kind: 'canary', apiServer } } as const]
        : []),
      ...finalSteps.filter((step) => step.node === node),
    ];
  });
  const phaseOptions = { touches: true, servesNewData: true };
  const [firstText, othersText] =
    nodes.filter(({ workloads }) => workloads.some(isApiServer)).length === 1
      ? ['the API server', 'controller-manager and scheduler']
      : ['the first API server', 'the other API servers, controller-managers and schedulers'];
  return [
    createPhase(
      'start-api-server',
      `${firstText}, until it is ready`,
      firstApiServerNode ? startSteps(firstApiServerNode, isApiServer) : [],
      phaseOptions,
    ),
    createPhase('start-control-plane', `${othersText}; a write and a read`, remainingSteps, phaseOptions),
  ];
}
