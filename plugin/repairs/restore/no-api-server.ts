import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import { advise } from '../../../core/failure.ts';
import { isApiServer } from '../../../core/operation/workload.ts';
import type { RestorableNode } from './ready-node.ts';

/**
 * Warns about nodes without a known API server. One may still be running without its manifest (k8s#112814), and would
 * serve the old state from its cache.
 */
export function missingApiServerWarnings(
  nodes: readonly RestorableNode[],
  { clusterUid }: Pick<SnapshotFacts, 'clusterUid'>,
) {
  const names = nodes
    .filter(
      ({ nodeState }) =>
        nodeState.workloads.some(({ by }) => by === 'static-pod') && !nodeState.workloads.some(isApiServer),
    )
    .map(({ name }) => name);
  if (clusterUid === undefined || names.length === 0) return [];
  return [
    {
      what: `no API server found on ${names.join(', ')} (no manifest in the kubelet's folder, no unit), so none is stopped or started there`,
      next: advise`check that none is running there (crictl ps); if its manifest was moved away, put it back after the restore`,
    },
  ];
}
