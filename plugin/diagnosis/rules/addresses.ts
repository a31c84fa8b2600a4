/** Rules for machines whose addresses have changed. */
import { withCondition } from '../../../core/errors/advice.ts';
import { staleAdvertisedUrls, whyUnsafeToStart } from '../../../core/cluster-view/hazards.ts';
import { isClusterAmbiguous } from '../../../core/cluster-view/view.ts';
import { reachableNodes, type ReachableNode } from '../../cluster/cluster.ts';
import { hasAddressChanged, isSameUrls, proposeAddressChange, desiredPeerUrls } from '../../repairs/readdress/moves.ts';
import type { Rule } from '../finding.ts';
import { repairStep } from '../../repairs/repair.ts';

/** Reports nodes where etcd is configured for an address that none of the machine's interfaces has. */
export const addressLostRule: Rule = (cluster) => {
  const movedNodes = reachableNodes(cluster).filter(({ details }) => hasAddressChanged(details));
  if (movedNodes.length === 0) return [];
  const nodeNames = movedNodes.map(({ name }) => name);
  const allDetails = movedNodes.map(({ details }) => details);
  const addresses = movedNodes.map(
    ({ name, details }) => [name, proposeAddressChange(details, allDetails)?.to ?? 'ADDRESS'] as const,
  );
  const repair = { kind: 'readdress', addresses } as const;
  const command = repairStep(repair);
  const isCertain = movedNodes.every(({ details }) => details.lostAddresses?.isListenedOn === true);
  return {
    severity: isCertain ? 'critical' : 'warning',
    rule: 'address-lost',
    what: `etcd on ${nodeNames.join(', ')} is configured for an address that the machine does not have`,
    where: nodeNames,
    evidence: movedNodes.map(({ name, details: { lostAddresses: { missing = [], unused = [] } = {} } }) =>
      [`${name} lacks ${missing.join(', ')}`, ...(unused.length === 0 ? [] : [`it has ${unused.join(', ')}`])].join(
        '; ',
      ),
    ),
    ...(isCertain && movedNodes.every(({ details }) => proposeAddressChange(details, allDetails) !== undefined)
      ? { remedies: [repair] }
      : {}),
    commands: [isCertain ? command : withCondition('unless NAT forwards that address to the machine', command)],
  };
};

/**
 * The stored member list has outdated addresses. Members use that list to find each other, so changing the flags is not
 * enough.
 */
export const memberListOutdatedRule: Rule = (cluster) => {
  // If there is a quorum, `peer-urls-differ` reports this instead, using the member list from the running members.
  const { quorum, view } = cluster;
  if (quorum === 'kept' || isClusterAmbiguous(view)) return [];
  const outdatedNodes = reachableNodes(cluster).filter(
    ({ name, details: { etcd, storedPeerUrls } }: ReachableNode) =>
      staleAdvertisedUrls(name, view) === undefined &&
      whyUnsafeToStart(name, view) === undefined &&
      etcd !== undefined &&
      storedPeerUrls !== undefined &&
      !isSameUrls(desiredPeerUrls(etcd, storedPeerUrls), storedPeerUrls),
  );
  if (outdatedNodes.length === 0) return [];
  const nodeNames = outdatedNodes.map(({ name }) => name);
  return {
    severity: 'critical',
    rule: 'member-list-outdated',
    what: `the members cannot find ${nodeNames.join(', ')}: the member list in etcd's data still has the old addresses`,
    where: nodeNames,
    evidence: outdatedNodes.map(
      ({ name, details: { etcd, storedPeerUrls = [] } }) =>
        `${name}: ${storedPeerUrls.join(', ')} in the data, ${etcd?.peerUrls.join(', ') ?? ''} in the configuration`,
    ),
    commands: [repairStep({ kind: 'readdress' })],
    remedies: [{ kind: 'readdress' }],
  };
};

/**
 * The nodes' addresses were changed while etcd had no usable data, so the Kubernetes objects that were restored later
 * still have the old addresses.
 */
export const addressesUnrecordedRule: Rule = (cluster) => {
  if (!reachableNodes(cluster).some(({ details }) => details.hasUnrecordedMoves)) return [];
  return {
    severity: 'warning',
    rule: 'addresses-unrecorded',
    what: "kubeadm's ConfigMaps and kube-proxy may still use the nodes' old addresses",
    where: [],
    evidence: ['no API server was running when the nodes were moved'],
    commands: [repairStep({ kind: 'readdress' })],
    remedies: [{ kind: 'readdress' }],
  };
};
