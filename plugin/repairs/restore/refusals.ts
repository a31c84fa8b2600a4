/** Finds every reason to refuse a restore before anything is touched. */
import { type Advice, inLines } from '../../../core/base/errors/advice.ts';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import { newerSnapshotRefusals } from '../../../core/backups/newer-etcd.ts';
import { canUseData, oldestPeerVersion } from '../../../core/base/versions/etcd-versions.ts';
import { advise, refusalFailure, type Failure, offeredFlags } from '../../../core/base/errors/failure.ts';
import { findMissingEncryptionKeys } from '../../../core/data/keyspace/decryptable.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { hostAndPort } from '../../../core/base/network/url.ts';
import {
  openOperationRefusals,
  combineRefusals,
  cannotFenceRefusals,
  obstaclesToRefusals,
  unknownVersionRefusal,
} from '../../safety/refusals.ts';
import { upgradeEtcdStep } from '../../safety/version-guards.ts';
import type { NodesByRole, InspectedNodes } from './api-server-nodes.ts';
import { noEtcdInstalledRefusal } from './bare-machines.ts';
import type { NodeSelection } from './node-selection.ts';
import { toRestorableNode, type RestorableNode } from './restorable-node.ts';
import { snapshotOriginRefusals, type ClusterIdentityEvidence } from '../../snapshot-source/snapshot-origin.ts';

export interface RestoreInspection
  extends ClusterIdentityEvidence, Pick<InspectedNodes, 'nodeStates' | 'unreachableNodes'> {
  readonly snapshot: SnapshotFacts;
  /** The nodes that run only an API server, and the reasons why they can't take part. */
  readonly roles?: Pick<NodesByRole, 'apiServerNodes' | 'refusals'>;
  /** Which nodes to restore. */
  readonly selection: NodeSelection;
  /** How to give the nodes a newer etcd, if they have no manifest to edit yet. */
  readonly upgradeAdvice?: Advice | undefined;
}

/** @throws {Failure} exit code 5, with every reason. */
export function requireRestorableNodes(inspection: RestoreInspection): RestorableNode[] {
  const { snapshot, selection } = inspection;
  const nodeStates = inspection.nodeStates.filter(({ node }) => selection.nodes.has(node));
  if (nodeStates.length === selection.nodes.size && inspection.nodeStates.every(({ bare }) => bare !== undefined)) {
    throw noEtcdInstalledRefusal(nodeStates, inspection.roles?.apiServerNodes ?? [], snapshot);
  }
  const nodes = nodeStates.flatMap((nodeState) => toRestorableNode(nodeState) ?? []);
  const refusals = [
    ...nodeRefusals(inspection),
    ...snapshotOriginRefusals(inspection),
    ...authenticationRefusals(snapshot),
    ...snapshotVersionRefusals(inspection, nodeStates),
    ...[...nodeStates, ...(inspection.roles?.apiServerNodes ?? [])].flatMap((nodeState) =>
      encryptionRefusals(nodeState, snapshot),
    ),
  ];
  if (refusals.length > 0) throw combineRefusals('the restore cannot start', refusals);
  return nodes;
}

type SelectedNodes = Pick<RestoreInspection, 'nodeStates' | 'unreachableNodes' | 'roles' | 'selection'>;

/** The refusals that concern the nodes, whichever snapshot is restored. */
export function nodeRefusals(inspection: SelectedNodes): Failure[] {
  const { selection } = inspection;
  const nodeStates = inspection.nodeStates.filter(({ node }) => selection.nodes.has(node));
  const unreachableNodes = [...inspection.unreachableNodes].filter(([node]) => selection.nodes.has(node));
  const nodes = nodeStates.flatMap((nodeState) => toRestorableNode(nodeState) ?? []);
  return [
    ...(inspection.roles?.refusals ?? []),
    ...selection.refusals,
    ...unreachableNodes.map(([node, failure]) => notReachedRefusal(node, failure)),
    ...nodeStates.flatMap((nodeState) => nodeStateRefusals(nodeState, areOnlyFencedNodesLeft(inspection))),
    ...(selection.leftOut.length === 0 ? [] : nodeStates.flatMap(cannotFenceRefusals)),
    ...versionGapRefusals(nodes),
    ...addressRefusals(nodes),
    // Skip this check if nodes are unreachable, because those are already reported above.
    ...(unreachableNodes.length === 0 ? memberRefusals(selection) : []),
  ];
}

function notReachedRefusal(node: string, failure: Failure): Failure {
  return refusalFailure({
    reason: 'node-not-reached',
    node,
    what: 'its agent does not answer, and every member must be restored',
    why: failure.message,
    next: inLines(
      [
        failure.advice,
        'if it was reinstalled, name it and the other nodes in --ssh',
        `if the node is gone for good and powered off, add --dead ${node} to restore to the others`,
      ].filter(Boolean),
    ),
  });
}

/** Whether only fenced nodes remain, because every node of the cluster that fenced them is dead or bare. */
function areOnlyFencedNodesLeft({ nodeStates, selection }: SelectedNodes): boolean {
  const outsiders = new Set([
    ...nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? [] : [node])),
    ...selection.leftOut.flatMap(({ node, isBare }) => (isBare === true ? [node] : [])),
  ]);
  return (
    nodeStates.every(({ node }) => outsiders.has(node)) &&
    selection.leftOut.every(({ node, declaredDead }) => declaredDead || outsiders.has(node))
  );
}

function nodeStateRefusals(nodeState: NodeState, allowsFencedNode: boolean): Failure[] {
  const { node, noEtcd, noTool, etcd, etcdVersion, obstacles, fencedBy } = nodeState;
  if (fencedBy !== undefined && !allowsFencedNode) {
    return [
      refusalFailure({
        reason: 'node-fenced',
        node,
        what: `this node is fenced by operation ${fencedBy}, which left it out`,
        why: 'its agent keeps etcd and the API server stopped',
        next: inLines([
          advise`restore to the other nodes, by listing only them in --nodes; then bring this one back: $ kubectl etcd member rejoin ${node}`,
          'if all others are gone for good and powered off: list them in --dead to restore to the fenced nodes',
        ]),
      }),
    ];
  }
  // An open operation may have set etcd's manifest aside, so the node's other obstacles mean nothing until it is closed.
  if (nodeState.openOperation !== undefined) return openOperationRefusals(nodeState);
  return [
    ...obstaclesToRefusals(node, [noEtcd, noTool, ...obstacles]),
    ...(etcd !== undefined && etcdVersion === undefined ? [unknownVersionRefusal(node)] : []),
  ];
}

/**
 * @throws {Failure} `different-cluster` or `snapshot-cluster-unknown`, exit code 5, unless the snapshot is from this
 * cluster or the user has allowed it.
 */
export function assertSameCluster(evidence: ClusterIdentityEvidence): void {
  const refusals = snapshotOriginRefusals(evidence);
  if (refusals.length > 0) throw combineRefusals('the restore cannot start', refusals);
}

/**
 * Refuses a snapshot with etcd authentication enabled. Neither the API servers nor the agents that check the restored
 * data have etcd passwords.
 */
function authenticationRefusals({ file, authEnabled }: SnapshotFacts): Failure[] {
  if (!authEnabled) return [];
  return [
    refusalFailure({
      reason: 'snapshot-wants-user',
      what: `authentication is enabled in ${file}: the restored etcd would refuse API servers and agents`,
      why: 'Kubernetes uses certificates, not etcd users',
      next: advise`restore the snapshot into a temporary directory with etcdutl, and start etcd there; turn authentication off: $ etcdctl --user root auth disable; then save a new snapshot`,
    }),
  ];
}

/** The members may run different versions, as in an unfinished upgrade, if each of them can use the snapshot. */
function snapshotVersionRefusals(
  { snapshot, upgradeAdvice }: RestoreInspection,
  peers: readonly NodeState[],
): Failure[] {
  const { etcdVersion: dataVersion } = snapshot;
  if (dataVersion === undefined) return [];
  const etcds = peers.map((state) => ({
    node: state.node,
    etcdVersion: state.etcdVersion,
    upgrade: upgradeAdvice ?? upgradeEtcdStep(state, { dataVersion, peers }),
  }));
  return newerSnapshotRefusals(dataVersion, etcds);
}

function versionGapRefusals(nodes: readonly RestorableNode[]): Failure[] {
  const dataVersion = oldestPeerVersion(nodes.map(({ etcdVersion }) => etcdVersion));
  const outdatedNodes = nodes.filter(({ etcdVersion }) => !canUseData(etcdVersion, dataVersion));
  if (dataVersion === undefined || outdatedNodes.length === 0) return [];
  const peers = nodes.map(({ nodeState }) => nodeState);
  return [
    refusalFailure({
      reason: 'versions-differ',
      what: "the members' etcd versions are more than one minor version apart, which etcd does not support",
      why: nodes.map(({ name, etcdVersion }) => `${name}: ${etcdVersion}`).join(', '),
      next: inLines(outdatedNodes.map(({ nodeState }) => upgradeEtcdStep(nodeState, { dataVersion, peers }))),
    }),
  ];
}

/**
 * Refuses members that advertise the same client URL, such as etcd's default, localhost. An agent that can't
 * ask the other agents checks the restore at these URLs, so it would reach only its own member while everything is down.
 */
function addressRefusals(nodes: readonly RestorableNode[]): Failure[] {
  const urls = nodes.map(({ etcd }) => hostAndPort(etcd.advertisedClientUrls[0] ?? etcd.clientUrl));
  const conflictingNodes = nodes.filter((_, index) => urls.filter((url) => url === urls[index]).length > 1);
  if (conflictingNodes.length === 0) return [];
  return [
    refusalFailure({
      reason: 'client-urls-shared',
      what: `the members on ${conflictingNodes.map(({ name }) => name).join(', ')} advertise the same client URL, and cannot be told apart`,
      why: [...new Set(conflictingNodes.map(({ etcd }) => etcd.advertisedClientUrls[0] ?? etcd.clientUrl))].join(', '),
      next: 'give each etcd its own address that the others can reach: --advertise-client-urls, or ETCD_ADVERTISE_CLIENT_URLS',
    }),
  ];
}

/**
 * Refuses if a member is on a node that isn't restored. It would keep running with the old data, and could form a
 * second cluster.
 */
function memberRefusals({ agentlessMembers }: NodeSelection): Failure[] {
  const memberNames = agentlessMembers.map(({ id, name }) => name || id);
  const condition = `if ${memberNames.join(', ')} ${memberNames.length === 1 ? 'is gone for good and its machine is' : 'are gone for good and their machines are'} off`;
  const flags = ['--dead', memberNames.join()];
  const overrideAdvice = advise`${condition}, add ${offeredFlags(flags)}`;
  return agentlessMembers.map(({ id, name, peerUrls }, index) =>
    refusalFailure({
      reason: 'member-elsewhere',
      what: `member ${name === '' ? `${id} (${peerUrls.join(', ')})` : `${name} (${id})`} is on none of the nodes to be restored`,
      why: `${name === '' ? 'it may never have started, but if it has, ' : ''}its etcd would keep running with the old data`,
      next: inLines([
        advise`if its node has no agent yet, switch ${name || 'it'} on and install one: $ kubectl etcd install`,
        index === memberNames.length - 1 ? overrideAdvice : undefined,
      ]),
      overrule: { when: condition, flags },
    }),
  );
}

/** Refuses if the node's API server could not decrypt the snapshot's Secrets, which would then be effectively lost. */
function encryptionRefusals({ node, encryption }: NodeState, snapshot: SnapshotFacts): Failure[] {
  if (encryption === undefined) return [];
  const missingKeys = findMissingEncryptionKeys(snapshot.encryption, encryption ?? undefined);
  if (missingKeys.length === 0) return [];
  return [
    refusalFailure({
      reason: 'snapshot-undecryptable',
      node,
      what: "the API server on this node could not read the snapshot's data",
      why: missingKeys
        .slice(0, 5)
        .map(
          ({ resource, provider, keyName, keys }) =>
            `${keys} ${resource}: ${[provider, keyName].filter(Boolean).join(' ')}`,
        )
        .join('\n'),
      next:
        encryption === null
          ? 'it has no --encryption-provider-config: put back the one in use when the snapshot was taken'
          : `add these keys to ${encryption.file} on the node`,
    }),
  ];
}
