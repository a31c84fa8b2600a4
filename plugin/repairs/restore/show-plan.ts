import { joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import {
  findUnreplicatedWrites,
  listMemberDataCopies,
  dataOfServingMembers,
} from '../../../core/cluster/view/hazards.ts';
import { memberGroupOfNode, type ClusterView } from '../../../core/cluster/view/view.ts';
import type { DataLossDocument } from '../../../core/data/compare/compare-snapshot.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { ClusterApiOwner } from '../../../core/data/kubernetes/cluster-api.ts';
import { dataOverheadBytes } from '../../../core/cluster/operation/needs-of.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { revivalLines } from '../../compare/data-loss-lines.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import type { PlanText } from '../../operation/propose.ts';
import { formatCount } from '../../report/format-count.ts';
import { joinMessageLines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import { clusterApiPauseAdvice } from '../cluster-api.ts';
import { imageEvictionWarnings } from '../image-risk.ts';
import { describeMixedVersions } from '../mixed-versions.ts';
import type { Publication } from './new-control-plane.ts';
import { describeLeftOut } from './left-out.ts';
import type { RestorableNode } from './restorable-node.ts';
import type { SnapshotClusterMatch } from '../../snapshot-source/snapshot-origin.ts';

const maxBriefPermissionItems = 6;

interface RestorePreview {
  readonly plan: Plan;
  readonly snapshot: SnapshotFacts;
  /** Less than the snapshot's size if the nodes get a compact copy. */
  readonly uploadBytes?: number;
  readonly nodes: readonly RestorableNode[];
  readonly warnings: readonly Message[];
  readonly dataLoss: DataLossDocument;
  readonly builtInRoles: readonly string[];
  readonly losesNothing: boolean;
  readonly verdict: SnapshotClusterMatch;
  readonly publication?: Publication | undefined;
  readonly clusterApi?: ClusterApiOwner | undefined;
}

/** The plan as shown before confirmation. The brief form has every warning, but not the phases. */
export function renderRestorePlan(preview: RestorePreview): Required<PlanText> {
  const { plan, dataLoss, builtInRoles } = preview;
  const phaseSummary = `The restore has ${formatCount(plan.phases.length, 'phase')}; restore --dry-run -o wide lists them.`;
  return {
    lines: planLines(preview, [...renderPhaseTable(plan), ''], revivalLines(dataLoss, builtInRoles)),
    briefLines: planLines(preview, [phaseSummary], revivalLines(dataLoss, builtInRoles, maxBriefPermissionItems)),
  };
}

function planLines(preview: RestorePreview, phaseLines: readonly string[], revivedLines: readonly string[]): Message {
  const { plan, snapshot, nodes, warnings, losesNothing, verdict, uploadBytes = snapshot.sizeBytes } = preview;
  const { manifest, revision, liveKeys, sizeBytes, file } = snapshot;
  const time = manifest?.time ?? snapshot.takenAt;
  const ageText = time === undefined ? '' : `, ${formatAge(Date.parse(plan.createdAt) - Date.parse(time))} ago`;
  const checkStep = plan.phases.flatMap(({ steps }) => steps).find(({ does }) => does.kind === 'check');
  const minRevision = checkStep?.does.kind === 'check' ? checkStep.does.revisionAtLeast : revision;
  const usedBytes = nodes.reduce((sum, { places }) => sum + places.usedBytes, 0);
  const lines = joinMessageLines([
    `Restore ${file} (revision ${revision}${ageText}, ${formatCount(liveKeys, 'key')}, ${formatSize(sizeBytes)}) to ${nodes
      .map(({ name }) => name)
      .sort()
      .join(', ')} of ${plan.cluster.name}`,
    ...(verdict.owner === 'ours' ? [`  the snapshot is from this cluster: ${verdict.because}`] : []),
    ...(uploadBytes < sizeBytes
      ? [`  without its history and free space, each node gets ${formatSize(uploadBytes)}`]
      : []),
    '  nothing stops until every node is ready',
    ...addressLines(preview.publication?.addressChange),
    ...leftOutLines(plan),
    ...describeMixedVersions(nodes).map((line) => `  ${line}`),
    '',
    ...phaseLines.map((line) => `  ${line}`.trimEnd()),
    `  The restored revision is at least ${minRevision}. The old data (${formatSize(usedBytes)}) stays on the nodes until you delete it.`,
    '',
    ...(losesNothing ? [] : revivedLines).map((line) => `  ${line}`),
    ...snapshot.alarms.map(({ alarm }) => `  The snapshot has alarm ${alarm}: ${alarmRemedy(alarm)}.`),
    ...warnings.map((warning) => advise`  warning: ${warning}`),
    '',
  ]);
  return joinAdvice([lines, clusterApiPauseAdvice(preview.clusterApi, { losesNodes: true })], '');
}

function addressLines(change: Publication['addressChange']): string[] {
  return change === undefined ? [] : [`  the cluster keeps its address ${change.to}; the snapshot has ${change.from}`];
}

function leftOutLines({ leftOut = [], nodes }: Plan): string[] {
  if (leftOut.length === 0) return [];
  return [`  ${describeLeftOut(leftOut)}; the new cluster has ${formatCount(nodes.length, 'member')}`];
}

function alarmRemedy(alarm: string): string {
  return alarm === 'NOSPACE' ? 'defragmenting the members clears it' : 'it will be raised again';
}

/** Warnings shown before confirmation, for risks that don't justify refusing an urgent restore. */
export function restoreWarnings(
  nodes: readonly RestorableNode[],
  { sizeBytes }: Pick<SnapshotFacts, 'sizeBytes'>,
): string[] {
  return nodes.flatMap(({ name, places, nodeState }) => [
    ...(nodeState.inPod === undefined
      ? []
      : [
          `${name}: its agent ends with its pod, and after a reboot the restore could not be resumed there while the API server is down: ${nodeState.inPod}`,
        ]),
    ...imageEvictionWarnings(nodeState, {
      dataBytes: sizeBytes + dataOverheadBytes,
      stateBytes: sizeBytes + places.usedBytes,
    }),
  ]);
}

/**
 * Finds writes that the comparison may have missed. The snapshot is compared with only one member, but after a
 * manual repair, other nodes may have writes of their own.
 * @param comparedNode the node of the compared member.
 */
export function uncomparedDataLosses(
  view: ClusterView,
  replacedNodes: readonly string[],
  comparedNode: string,
): string[] {
  const copies = listMemberDataCopies(view).filter(({ node }) => replacedNodes.includes(node));
  const comparedCopies = copies.filter(({ node }) => node === comparedNode);
  // Skip the members that serve together with the compared member: their logs differ only because they aren't read at
  // the same moment. The safety review compares their values.
  const servingNodes = dataOfServingMembers(view, memberGroupOfNode(comparedNode, view)).map(({ node }) => node);
  const inSyncNodes = servingNodes.includes(comparedNode) ? servingNodes : [];
  return copies
    .filter(({ node }) => !inSyncNodes.includes(node))
    .flatMap((copy) => findUnreplicatedWrites(copy, comparedCopies) ?? [])
    .map(({ text }) => `possibly ${text} (the snapshot was compared only with ${comparedNode})`);
}

/**
 * Warns if we have no comparable hashes to show that the members hold the same values. The comparison with
 * the snapshot is based on revisions alone.
 */
export function uncomparedValueWarnings({ nodes }: Cluster, replacedNodes: readonly string[]): string[] {
  const hashedRanges = nodes
    .filter(({ name, state }) => replacedNodes.includes(name) && state?.places?.hasMember === true)
    .map(({ hash }) => hash && `${hash.revision} ${hash.compactRevision}`);
  if (hashedRanges.length < 2 || hashedRanges.every((range) => range !== undefined && range === hashedRanges[0])) {
    return [];
  }
  return ["the members' values were not compared, so the restore may replace one that differs from the snapshot's"];
}
