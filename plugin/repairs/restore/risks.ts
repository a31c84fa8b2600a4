import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import {
  findUnreplicatedWrites,
  listMemberDataCopies,
  dataOfServingMembers,
} from '../../../core/cluster-view/hazards.ts';
import { memberGroupOfNode, type ClusterView } from '../../../core/cluster-view/view.ts';
import { dataOverheadBytes } from '../../../core/operation/needs-of.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { imageEvictionWarnings } from '../image-risk.ts';
import type { RestorableNode } from './ready-node.ts';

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
 * The plan compares the snapshot with one member. After a repair by hand, other nodes may have writes of their own.
 * @param compared the node of that member.
 */
export function uncomparedDataWarnings(view: ClusterView, replaced: readonly string[], compared: string): string[] {
  const copies = listMemberDataCopies(view).filter(({ node }) => replaced.includes(node));
  const kept = copies.filter(({ node }) => node === compared);
  // The logs of members that serve together differ only because they aren't read at the same moment. The review
  // compares their values.
  const serving = dataOfServingMembers(view, memberGroupOfNode(compared, view)).map(({ node }) => node);
  const inStep = serving.includes(compared) ? serving : [];
  return copies
    .filter(({ node }) => !inStep.includes(node))
    .flatMap((copy) => findUnreplicatedWrites(copy, kept) ?? [])
    .map(({ text }) => `the snapshot was compared only with ${compared}; the restore may also lose ${text}`);
}

/** "Set back: nothing" goes by revisions. Says so if no hashes show whether the members have the same values. */
export function uncomparedValueWarnings({ nodes }: Cluster, replaced: readonly string[]): string[] {
  const points = nodes
    .filter(({ name, state }) => replaced.includes(name) && state?.places?.hasMember === true)
    .map(({ hash }) => hash && `${hash.revision} ${hash.compactRevision}`);
  if (points.length < 2 || points.every((point) => point !== undefined && point === points[0])) return [];
  return ["the members' values were not compared, so the restore may replace one that differs from the snapshot's"];
}
