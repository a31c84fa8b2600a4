/** Rules that compare membership across member lists, manifests, nodes and API server flags. */
import { mayHaveEtcdMachines } from '../../../core/cluster/view/etcd-machines.ts';
import { staleAdvertisedUrls, listensAsAdvertised } from '../../../core/cluster/view/hazards.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import { correctSettingAdvice, rejectedSettingError } from '../../../core/base/protocol/rejected-settings.ts';
import { hostAndPort, hostOf, isLoopback } from '../../../core/base/network/url.ts';
import { reachableNodes, memberDisplayName, type ReachableNode, type Cluster } from '../../cluster/cluster.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { findProofOfMove } from '../../repairs/readdress/address-evidence.ts';
import { repairStep } from '../../repairs/repair.ts';
import { type Rule, type Findings, provenBy } from '../finding.ts';
import { findPreviousClusterEvidence } from '../older-cluster.ts';
import { checkUnknownPeersAdvice, unknownPeersOf } from '../unknown-peers.ts';
import { restorePeerUrlsStep } from './addresses.ts';
import { wasRemoved } from './control-plane/broken-components.ts';
import { formerMemberOf, isExpectedBack } from './control-plane/node.ts';

/**
 * Members disagree on the member list: one is stale, or a removal reached only one of etcd's two stores (etcd#20967).
 */
export const memberListsDifferRule: Rule = (cluster) => {
  const { main: mainGroup, respondingNodes } = cluster;
  const nodesWithList = respondingNodes.filter(({ details }) => (details.member?.members.length ?? 0) > 0);
  const lists = nodesWithList.map(({ name, details }) => ({
    name,
    version: details.member?.status.version ?? '',
    ids: (details.member?.members ?? []).map(({ id, learner }) => `${id}${learner ? ' (learner)' : ''}`).sort(),
  }));
  if (mainGroup === undefined || new Set(lists.map(({ ids }) => ids.join())).size < 2) return [];
  const hasKnownBug = lists.some(
    ({ version }) =>
      etcdVersionHasBehavior(version, 'keepsRemovedMembers') || etcdVersionHasBehavior(version, 'believesDatabase'),
  );
  return {
    severity: 'warning',
    rule: 'member-lists-differ',
    what: 'the members disagree on the member list: one is behind, or removed members have come back',
    where: lists.map(({ name }) => name),
    evidence: [
      ...lists.map(({ name, ids }) => `${name}: ${ids.join(', ')}`),
      ...(hasKnownBug
        ? ['etcd 3.5 may keep removed members in one of its two stores, and 3.6 brings them back (etcd#20967)']
        : []),
    ],
    commands: [
      { note: 'if a member was just added or removed, wait a few seconds', args: ['doctor'] },
      ...(hasKnownBug ? ['do not upgrade to 3.6 until all members run 3.5.32 or later'] : []),
    ],
  };
};

/** A running member that isn't on any node known to Kubernetes. It votes, but nothing manages it. */
export const memberWithoutNodeRule: Rule = (cluster) =>
  cluster.members
    .filter(({ node, started, status }) => node === undefined && started && status !== undefined)
    .map((member) => ({
      severity: 'warning',
      rule: 'member-on-no-node',
      what: `member ${memberDisplayName(member)} answers, but is not on any control-plane node of this cluster`,
      where: [],
      evidence: [`member ${member.id} at ${member.clientUrls.join(', ')}`],
      commands: [
        reachableNodes(cluster).some(({ details }) => mayHaveEtcdMachines(details))
          ? {
              note: 'install an agent on its machine',
              args: ['install', '--ssh', `root@${member.peerUrls.map(hostOf)[0] ?? 'HOST'}`],
            }
          : { run: 'kubectl get nodes -o wide' },
        // Suggest removal only if every node has a member. Otherwise this could be a node's missing member, under
        // another name or address.
        ...(cluster.nodes.every(({ name }) => cluster.members.some(({ node }) => node === name))
          ? [
              {
                when: 'if it should not be there',
                ...repairStep({
                  kind: 'remove',
                  member: member.id,
                  because: justifiedBy('stray-member', 'every control-plane node has another member'),
                }),
              },
            ]
          : []),
      ],
    }));

/** A control-plane node that should have a member but isn't in the member list. */
export const nodeWithoutMemberRule: Rule = (cluster) => {
  // Don't advise joining a cluster that has lost its data, because that would only spread the loss.
  if (cluster.main === undefined || findPreviousClusterEvidence(cluster).length > 0) return [];
  return reachableNodes(cluster).flatMap((inspectedNode): Findings => {
    const { name, details } = inspectedNode;
    const { member, etcd, noEtcd, fencedBy } = details;
    const isMember = cluster.members.some(({ node }) => node === name);
    // Fenced nodes and members of another cluster get their own findings. An external etcd isn't on these nodes.
    if (isMember || member !== undefined || fencedBy !== undefined) return [];
    // Skip the node if it may run etcd in a way that we couldn't parse.
    if (noEtcd !== undefined && noEtcd.reason !== 'etcd-not-found') return [];
    const error = rejectedSettingError(details.process);
    const join = { kind: 'add', node: name } as const;
    const isWanted = error === undefined && cluster.quorum === 'kept' && isMeantToReturn(inspectedNode, cluster);
    return {
      severity: 'warning',
      rule: 'node-without-member',
      what: `${details.apiServer === undefined && etcd?.host === 'systemd' ? '' : 'control-plane node '}${name} has no etcd member${wasRemoved(inspectedNode, cluster) ? ': it was removed from the cluster' : ''}`,
      where: [name],
      evidence: [
        etcd === undefined
          ? (noEtcd?.what ?? '')
          : `${etcd.source} runs etcd as ${etcd.name}, which is in no member list`,
        ...(error === undefined ? [] : [`etcd exits: "${error}"`]),
        `members: ${cluster.members.map(memberDisplayName).join(', ')}`,
      ],
      commands: [
        ...(error === undefined ? [] : [correctSettingAdvice(name, etcd)]),
        { note: 'unless you are retiring this node', ...repairStep(join) },
      ],
      remedies: isWanted ? [join] : [],
    };
  });
};

/**
 * Whether the user has named a machine in --ssh that lost its member only because it was away. It still has that member's
 * data, or it was set up anew and its join has failed. A node that was retired while it answered has its data set aside.
 */
function isMeantToReturn(node: ReachableNode, cluster: Cluster): boolean {
  const { sshDestination, details, data } = node;
  const formerMember = formerMemberOf(node, cluster);
  if (sshDestination === undefined || details.etcd === undefined || data === undefined) return false;
  if (formerMember === undefined || !isExpectedBack(formerMember)) return false;
  return data.own === undefined ? data.setAside.length === 0 : data.own.memberId === formerMember.id;
}

/** Compares a member's listed peer URLs with those in its manifest. */
export const peerUrlMismatchRule: Rule = (cluster) => {
  return cluster.respondingNodes.flatMap((node): Findings => {
    const [{ name }, { etcd, member }] = [node, node.details];
    const listedMember = cluster.members.find(({ id }) => id === member?.memberId);
    if (etcd === undefined || listedMember === undefined) return [];
    const configuredUrls = etcd.peerUrls.toSorted().join(', ');
    const listedUrls = listedMember.peerUrls.toSorted().join(', ');
    if (configuredUrls === listedUrls || staleAdvertisedUrls(name, cluster.view) !== undefined) return [];
    const move = findProofOfMove(node, cluster);
    const hasSameHosts = listedMember.peerUrls.every((url) => etcd.peerUrls.map(hostOf).includes(hostOf(url)));
    return {
      severity: 'warning',
      rule: 'peer-urls-differ',
      ...provenBy(move === undefined ? [] : [move]),
      what:
        move === undefined
          ? `the peer URLs of ${name} differ between etcd's member list and its manifest`
          : `${name} has a new address, but etcd's member list still has the old one`,
      where: [name],
      evidence: [`listed: ${listedUrls}`, `${etcd.source}: ${configuredUrls}`],
      commands: [
        ...(listensAsAdvertised(name, cluster.view) ? [] : [{ args: ['logs', name] }]),
        ...(move !== undefined || hasSameHosts ? [] : [restorePeerUrlsStep(name, listedMember.peerUrls)]),
        repairStep({ kind: 'readdress' }),
      ],
      remedies: listensAsAdvertised(name, cluster.view) ? [{ kind: 'readdress' }] : [],
    };
  });
};

/**
 * --initial-cluster names members that no longer exist. etcd ignores the flag while it has data, but would try to
 * contact them if it lost its data.
 */
export const initialClusterStaleRule: Rule = (cluster) => {
  if (cluster.main === undefined || cluster.quorum !== 'kept') return [];
  // Report only peers that match no existing node. A member whose node still exists may return, and other rules cover
  // that case.
  const staleNodes = reachableNodes(cluster).flatMap((node) => {
    const [{ name }, { etcd, openOperation }] = [node, node.details];
    const unknownPeers = unknownPeersOf(node, cluster);
    return unknownPeers.length === 0 || openOperation !== undefined
      ? []
      : [{ name, unknownPeers, source: etcd?.source ?? '' }];
  });
  if (staleNodes.length === 0) return [];
  // After a manual restore or --force-new-cluster, the excluded members aren't fenced, and may come back as a second
  // cluster.
  const mayReturn =
    cluster.main.copies.some(({ log }) => log?.forcedAt !== undefined || log?.origin === 'restored') &&
    staleNodes.some(({ unknownPeers }) => unknownPeers.length >= cluster.voters);
  const qualifier = mayReturn ? 'that a restore or --force-new-cluster has left out' : 'that no longer exist';
  const editInstruction = 'remove those members from --initial-cluster at a quiet time, because the edit restarts etcd';
  return {
    severity: mayReturn ? 'warning' : 'info',
    rule: 'initial-cluster-stale',
    what: `the etcd configuration on ${staleNodes.map(({ name }) => name).join(', ')} names members ${qualifier}`,
    where: staleNodes.map(({ name }) => name),
    evidence: [
      ...staleNodes.map(
        ({ name, unknownPeers, source }) => `${name}: ${unknownPeers.join(', ')} in --initial-cluster of ${source}`,
      ),
      `members: ${cluster.members.map(({ name, id }) => name || id).join(', ')}; etcd reads --initial-cluster only when it starts without data`,
    ],
    commands: mayReturn
      ? [...checkUnknownPeersAdvice(cluster), { when: 'if they are gone for good', note: editInstruction }]
      : [editInstruction],
  };
};

/**
 * API servers that still list removed members. They waste time trying those endpoints, and lose etcd entirely once the
 * remaining endpoints are gone.
 */
export const staleEtcdServersRule: Rule = (cluster) => {
  // If no member responds, the member list was read from disk, and has no client URLs to compare with.
  if (cluster.respondingNodes.length === 0) return [];
  const memberEndpoints = new Set(
    [...cluster.members.flatMap(({ clientUrls }) => clientUrls), ...configuredClientUrls(cluster)].map(hostAndPort),
  );
  return reachableNodes(cluster).flatMap(({ name, details }): Findings => {
    const servers = details.apiServer?.etcdServers ?? [];
    const staleServers = servers.filter(
      (url) => hasIpAddressHost(url) && !isLoopback(url) && !memberEndpoints.has(hostAndPort(url)),
    );
    // If the API server works although its endpoints match no member, it is using a load balancer.
    if (
      staleServers.length === 0 ||
      (staleServers.length === servers.length &&
        details.noEtcd?.reason === 'etcd-external' &&
        details.apiServer?.state === 'ready')
    ) {
      return [];
    }
    return {
      severity: staleServers.length === servers.length ? 'critical' : 'warning',
      rule: 'etcd-servers-gone',
      what: `the API server on ${name} is configured with members that do not exist: ${staleServers.join(', ')}`,
      where: [name],
      evidence: [`--etcd-servers=${servers.join(',')}`, `members: ${[...memberEndpoints].join(', ')}`],
      commands: [
        {
          intent: 'edit-generated-file',
          on: name,
          note: "correct --etcd-servers in kube-apiserver's manifest and in kubeadm's configuration",
        },
      ],
    };
  });
};

function configuredClientUrls({ respondingNodes }: Cluster): string[] {
  return respondingNodes.flatMap(({ details: { etcd } }: ReachableNode) =>
    etcd === undefined ? [] : [etcd.clientUrl, ...etcd.advertisedClientUrls],
  );
}

/** True for IP addresses. We can't tell from here what a host name resolves to. */
function hasIpAddressHost(url: string): boolean {
  return URL.canParse(url) && /^(?:[\d.]+|\[.*\])$/.test(new URL(url).hostname);
}
