/** Works out what a restore means for the cluster: the warnings before it, and the tasks after it. Pure. */
import type { Message } from '../../../core/base/errors/advice.ts';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import type { DataLossDocument, LiveComparison } from '../../../core/data/compare/compare-snapshot.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { EndpointChange } from '../../../core/base/protocol/certificates.ts';
import type { ClusterApiOwner } from '../../../core/data/kubernetes/cluster-api.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { dataOfServingMembers } from '../../../core/cluster/view/hazards.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { hasAllAcknowledgedWrites } from '../../cluster/survivors/surviving-log.ts';
import { comparedLosses, otherClusterLoss } from '../../compare/data-loss-lines.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { clusterApiFollowUps } from '../cluster-api.ts';
import {
  restoreFollowUps,
  missingApiServerWarnings,
  kubernetesVersionGap,
  separateBuiltInRoles,
} from './follow-ups.ts';
import type { NodesByRole } from './api-server-nodes.ts';
import type { chooseRestoreRevisionBump } from './bump.ts';
import type { NodeSelection } from './node-selection.ts';
import {
  missingGrantWarnings,
  newCaFollowUp,
  publicationAfterRestore,
  publicationWarnings,
  type Publication,
} from './new-control-plane.ts';
import type { RestorableNode } from './restorable-node.ts';
import { restoreWarnings, uncomparedDataLosses, uncomparedValueWarnings } from './show-plan.ts';
import {
  snapshotOriginWarning,
  type ClusterIdentityEvidence,
  type SnapshotClusterMatch,
} from '../../snapshot-source/snapshot-origin.ts';

/** The cluster as it was inspected, and the snapshot that is to replace its data. */
export interface RestoreSurvey {
  readonly connection: ClusterConnection;
  readonly inspection: Cluster;
  readonly snapshot: SnapshotFacts;
  readonly evidence: ClusterIdentityEvidence;
}

/** The nodes that take part in a restore. */
export interface RestoreTargets {
  readonly nodes: readonly RestorableNode[];
  readonly roles: NodesByRole;
  readonly selection: NodeSelection;
  readonly verdict: SnapshotClusterMatch;
}

export interface RestoreFindings extends RestoreSurvey, RestoreTargets {
  readonly revisionBump: ReturnType<typeof chooseRestoreRevisionBump>;
  readonly dataLoss: DataLossDocument;
  readonly addressChange?: EndpointChange | undefined;
  /** See `RestoreRequest`. */
  readonly isComplete?: boolean | undefined;
  readonly clusterApi?: ClusterApiOwner | undefined;
}

export interface RestoreConsequences {
  readonly warnings: readonly Message[];
  /** Set if the snapshot's cluster is unknown. This warning is repeated at the prompt. */
  readonly originWarning: string | undefined;
  readonly followUps: NonNullable<Plan['aftermath']>;
  readonly publication: Publication | undefined;
  readonly losesNothing: boolean;
  readonly losses: readonly string[];
  /** Those of `losses` that are on other nodes than the compared one. */
  readonly uncomparedLosses: readonly string[];
  readonly whyNothingIsLost: string;
  /** The comparison with the current data, without `builtInRoles`. */
  readonly dataLoss: DataLossDocument;
  readonly builtInRoles: readonly string[];
}

/** @param salvagedNode the node that the snapshot was salvaged from a moment ago, if any. */
export function assessConsequences(findings: RestoreFindings, salvagedNode: string | undefined): RestoreConsequences {
  const { connection, inspection, snapshot, evidence, nodes, verdict, dataLoss } = findings;
  const { nodeStates } = inspection;
  const { apiServerNodes } = findings.roles;
  const { leftOut } = findings.selection;
  const { bump, warnings: bumpWarnings } = findings.revisionBump;

  const memberCount = nodes.length + leftOut.length;
  const losesNothing =
    findings.isComplete ??
    hasAllAcknowledgedWrites(snapshot.manifest?.salvaged, { nodeStates, memberCount, salvagedNode });
  const originWarning = snapshotOriginWarning(evidence);
  const replacedNodes = nodes.map(({ name }) => name).filter((name) => name !== salvagedNode);
  const restoredStates = [...nodes.map(({ nodeState }) => nodeState), ...apiServerNodes];
  const setupWarnings = [
    ...(apiServerNodes.length > 0 ? [] : missingApiServerWarnings(nodes, snapshot)),
    ...missingGrantWarnings(snapshot, restoredStates),
  ];
  const versionGap = kubernetesVersionGap(snapshot, restoredStates);
  const [liveUid = evidence.cluster.uid] = dataOfServingMembers(inspection.view).flatMap(({ uid }) => uid ?? []);
  const isOtherUid = liveUid !== undefined && (snapshot.clusterUid ?? liveUid) !== liveUid;
  const otherCluster = isOtherUid && dataLoss.live !== null ? dataLoss : undefined;
  const { rest: remainingDataLoss, builtInRoles } =
    otherCluster === undefined
      ? separateBuiltInRoles(dataLoss, versionGap)
      : { rest: withoutPermissions(otherCluster), builtInRoles: [] };
  const publication = publicationAfterRestore({
    snapshot,
    isOurs: verdict.owner === 'ours',
    nodeStates: restoredStates,
    addressChange: findings.addressChange,
    keep: [...connection.nodes.map(({ name }) => name), ...leftOut.map(({ node }) => node)],
  });

  const warnings = [
    ...publicationWarnings(
      publication,
      (connection.ssh?.workers ?? []).map(({ machine }) => machine),
    ),
    ...(originWarning === undefined ? [] : [originWarning]),
    ...leftOut.flatMap(({ node, isBare }) => (isBare === true ? `${node} has no etcd, and is left out` : [])),
    ...(versionGap === undefined ? [] : [versionGap.warning]),
    ...(losesNothing ? [] : bumpWarnings),
    ...setupWarnings.map(({ what, next }) => advise`${what}; ${next}`),
    ...restoreWarnings(nodes, snapshot),
    ...(!losesNothing && dataLoss.live !== null && dataLoss.setBack?.keys === 0
      ? uncomparedValueWarnings(inspection, replacedNodes)
      : []),
  ];

  const installedAt = nodes.flatMap(({ nodeState }) => nodeState.installedAt ?? []);
  const followUps = [
    ...(publication?.hasNewCa === true ? [newCaFollowUp(connection.ssh?.nodes[0])] : []),
    ...setupWarnings,
    ...(versionGap === undefined ? [] : [versionGap.followUp]),
    ...restoreFollowUps(snapshot, remainingDataLoss, {
      bumped: bump !== undefined,
      losesNothing,
      installedAt,
      isDeclared: nodes.some(({ nodeState }) => nodeState.isDeclared === true),
      registered: publication?.step.nodes ?? [],
      hasNewCa: publication?.hasNewCa === true,
      replacesOtherCluster: otherCluster !== undefined,
      controlPlane:
        apiServerNodes.length > 0 ? apiServerNodes.map(({ node }) => node) : connection.nodes.map(({ name }) => name),
    }),
    ...clusterApiFollowUps(findings.clusterApi),
  ];
  const comparedNode = losesNothing ? undefined : dataLoss.live?.node;
  const uncomparedLosses =
    comparedNode === undefined ? [] : uncomparedDataLosses(inspection.view, replacedNodes, comparedNode);
  const lostObjects = otherCluster === undefined ? comparedLosses(remainingDataLoss) : [otherClusterLoss(otherCluster)];
  const losses = [
    ...(snapshot.manifest?.salvaged?.isExact === false ? ['the objects that the salvage left uncertain or lost'] : []),
    ...uncomparedLosses,
    ...(losesNothing ? [] : [...unseenLosses(inspection, leftOut), ...lostObjects]),
  ];
  const whyNothingIsLost =
    comparedNode === undefined
      ? 'the salvage is exact, and has every write that the cluster acknowledged'
      : `by their revisions, the snapshot has all objects that ${comparedNode} has now`;
  const loss = { losesNothing, losses, uncomparedLosses, whyNothingIsLost, dataLoss: remainingDataLoss };
  return { warnings, originWarning, followUps, publication, builtInRoles, ...loss };
}

/** A permission that another cluster lacks was never revoked, and needs no warning of its own. */
function withoutPermissions(comparison: LiveComparison): LiveComparison {
  const { broughtBack, setBack } = comparison;
  return {
    ...comparison,
    broughtBack: { ...broughtBack, permissions: [] },
    setBack: setBack && { ...setBack, permissions: [] },
  };
}

/** What a comparison of revisions with one member can't show. */
export function unseenLosses(
  { quorum, nodes }: Pick<Cluster, 'quorum' | 'nodes'>,
  leftOut: readonly { readonly node: string }[],
): string[] {
  const absentNodes = quorum === 'kept' ? [] : leftOut.map(({ node }) => node);
  const hashes = nodes.flatMap(({ hash }) => hash ?? []);
  const doValuesDiffer = hashes.some((a) =>
    hashes.some((b) => a.revision === b.revision && a.compactRevision === b.compactRevision && a.hash !== b.hash),
  );
  return [
    ...(absentNodes.length === 0 ? [] : [`any writes that reached only ${absentNodes.join(', ')}`]),
    ...(doValuesDiffer ? ['possibly the only correct copy of a value in which the members differ'] : []),
  ];
}
