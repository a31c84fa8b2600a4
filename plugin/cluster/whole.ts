/** Decides whether the cluster is whole: every node has a voting member, and the whole control plane works. Pure. */
import { type Component, type ComponentRole, isComponentUp } from '../../core/base/protocol/control-plane.ts';
import { hasLostApiServer, type Leader, leaderRoles } from '../../core/base/protocol/kubernetes-health.ts';
import {
  type Cluster,
  factFailure,
  memberDisplayName,
  type ReachableNode,
  reachableNode,
  reachableNodes,
} from './cluster.ts';
import { componentDisplayName } from './control-plane.ts';

/** One way in which the cluster isn't whole. */
export interface Gap {
  readonly kind: 'silent' | 'quorum' | 'member' | 'operation' | 'component' | 'leader';
  /** A clause, such as `cp3 does not answer`. */
  readonly text: string;
  readonly nodes: readonly string[];
  readonly role?: ComponentRole;
  /** Set if the gap may close by itself, because something is starting or being elected. */
  readonly mayClose?: boolean;
}

export interface Wholeness {
  /** Clauses that say what is missing. Empty if the cluster is whole. */
  readonly gaps: readonly string[];
  /** What a whole cluster was seen to have, such as `3 members vote`. */
  readonly summary: string;
}

/**
 * Needs the facts `details` and `controlPlane`.
 * @param leaders the controllers' leases, as each node sees them.
 */
export function assessWholeness(
  cluster: Cluster,
  leaders: readonly Leader[] = cluster.nodes.flatMap(({ kubernetes }) => kubernetes?.leaders ?? []),
): Wholeness {
  const voters = cluster.voters === 1 ? 'its only member votes' : `all ${cluster.voters} members vote`;
  return {
    gaps: findGaps(cluster, leaders).map(({ text }) => text),
    summary: leaders.length === 0 ? voters : `${voters}, and the API servers and controllers work`,
  };
}

export function findGaps(cluster: Cluster, leaders: readonly Leader[]): Gap[] {
  const silentNodes = cluster.nodes.flatMap(({ name, details }) => (details === undefined ? name : []));
  const operations = new Set(reachableNodes(cluster).flatMap(({ details }) => details.openOperation?.id ?? []));
  return [
    ...gapOfNodes('silent', silentNodes, ['does not answer', 'do not answer']),
    ...findMemberGaps(cluster, silentNodes),
    ...[...operations].map((id): Gap => ({ kind: 'operation', text: `operation ${id} is open`, nodes: [] })),
    // Without a quorum, the rest of the control plane fails as a consequence.
    ...(cluster.quorum === 'kept' ? findControlPlaneGaps(cluster, leaders) : []),
  ];
}

function gapOfNodes(kind: Gap['kind'], nodes: readonly string[], [one, many]: readonly [string, string]): Gap[] {
  return nodes.length === 0 ? [] : [{ kind, nodes, text: `${nodes.join(', ')} ${nodes.length === 1 ? one : many}` }];
}

function findMemberGaps(cluster: Cluster, silentNodes: readonly string[]): Gap[] {
  const { main, members, quorum, view } = cluster;
  const isStarting = (node: string | undefined) => {
    const details = reachableNode(cluster, node)?.details;
    return quorum !== 'lost' && details?.process?.state === 'running';
  };
  if (main === undefined) {
    const text = view.others.length === 0 ? 'no member answers' : 'it is unclear which members form the cluster';
    return [{ kind: 'quorum', text, nodes: [], mayClose: cluster.nodes.some(({ name }) => isStarting(name)) }];
  }
  const idleMembers = members.filter(({ standing, node = '' }) => standing !== 'voting' && !silentNodes.includes(node));
  const nodesWithoutMember = reachableNodes(cluster).filter((node) => !belongsToCluster(node, cluster));
  const alarms = new Set(members.flatMap(({ status }) => status?.errors.join().match(/NOSPACE|CORRUPT/g) ?? []));
  return [
    ...(quorum === 'lost' ? [{ kind: 'quorum', text: 'etcd has no quorum', nodes: [] } as const] : []),
    ...gapOfNodes('member', idleMembers.map(memberDisplayName), ['does not vote', 'do not vote']).map((gap) => ({
      ...gap,
      mayClose: idleMembers.some(({ node, learner }) => !learner && isStarting(node)),
    })),
    ...gapOfNodes(
      'member',
      nodesWithoutMember.map(({ name }) => name),
      ['has no member', 'have no member'],
    ),
    ...[...alarms].map((alarm): Gap => ({ kind: 'member', text: `etcd has a ${alarm} alarm`, nodes: [] })),
  ];
}

/** Whether the node has a member, or needs none because etcd runs on other machines. */
function belongsToCluster({ name, details }: ReachableNode, { members }: Cluster): boolean {
  return details.noEtcd?.reason === 'etcd-external' || members.some(({ node }) => node === name);
}

function findControlPlaneGaps(cluster: Cluster, leaders: readonly Leader[]): Gap[] {
  // Skip the nodes whose member is missing or down, because their gap is already known.
  const nodes = reachableNodes(cluster).filter(
    (node) =>
      belongsToCluster(node, cluster) &&
      cluster.members.every((member) => member.node !== node.name || member.standing === 'voting'),
  );
  const components = nodes.flatMap(({ name, controlPlane }) => {
    const all = (controlPlane?.components ?? []).filter(({ role, state }) => role !== 'etcd' && state !== 'unknown');
    const apiServer = all.find((component) => component.role === 'kube-apiserver' && !isComponentUp(component));
    return (apiServer === undefined ? all : [apiServer]).map((component) => ({ ...component, node: name }));
  });
  const brokenByName = Map.groupBy(
    components.filter((component) => !isComponentUp(component)),
    componentDisplayName,
  );
  const componentGaps = [...brokenByName].map(([name, broken]): Gap => {
    const names = broken.map(({ node }) => node);
    const text = `${name} on ${names.join(', ')} does not work`;
    return {
      kind: 'component',
      text,
      nodes: names,
      ...(broken[0] && { role: broken[0].role }),
      mayClose: broken.some(isComing),
    };
  });
  const leaderGaps = leaderRoles.flatMap((role): Gap[] => {
    const leases = leaders.filter((leader) => leader.role === role);
    // A controller whose container we can't see is judged by its lease alone.
    const isRunning = nodes.some(({ controlPlane }) =>
      controlPlane?.components.some((each) => each.role === role && (each.state === 'unknown' || isComponentUp(each))),
    );
    if (!isRunning || leases.length === 0 || leases.some(({ state }) => state !== 'expired')) return [];
    const text = `${componentDisplayName({ name: role, role })} has no leader`;
    return [{ kind: 'leader', text, nodes: [], role, mayClose: true }];
  });
  const unreadNodes = nodes.flatMap((node) => (factFailure(node, 'controlPlane') === undefined ? [] : node.name));
  const unreadGaps = gapOfNodes('component', unreadNodes, ['could not be checked', 'could not be checked']);
  return [...componentGaps, ...leaderGaps, ...unreadGaps];
}

function isComing(component: Component): boolean {
  return component.faults.length === 0 && (component.state === 'starting' || hasLostApiServer(component));
}
