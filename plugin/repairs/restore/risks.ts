import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import {
  findUnreplicatedWrites,
  listMemberDataCopies,
  dataOfServingMembers,
} from '../../../core/cluster-view/hazards.ts';
import { memberGroupOfNode, type ClusterView } from '../../../core/cluster-view/view.ts';
import { dataOverheadBytes } from '../../../core/operation/needs-of.ts';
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
  // Members that serve together differ only because they aren't read at the same moment.
  const serving = dataOfServingMembers(view, memberGroupOfNode(compared, view)).map(({ node }) => node);
  const inStep = serving.includes(compared) ? serving : [];
  return copies
    .filter(({ node }) => !inStep.includes(node))
    .flatMap((copy) => findUnreplicatedWrites(copy, kept) ?? [])
    .map(({ text }) => `the snapshot was compared only with ${compared}; the restore may also lose ${text}`);
}
