import { isApiServer } from '../../operation/plan-parts.ts';
import type { SnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import type { ReadyNode } from './ready-node.ts';

/** Nodes without a known API server. One may still run there without its manifest (k8s#112814), and would serve what it remembers of the old state. */
export function withoutApiServer(nodes: readonly ReadyNode[], { clusterUid }: Pick<SnapshotFacts, 'clusterUid'>) {
  const names = nodes
    .filter(
      ({ survey }) => survey.workloads.some(({ by }) => by === 'static-pod') && !survey.workloads.some(isApiServer),
    )
    .map(({ name }) => name);
  if (clusterUid === undefined || names.length === 0) return [];
  return [
    {
      what: `no API server found on ${names.join(', ')} (no manifest in the kubelet's folder, no unit): none is stopped or started there`,
      next: 'check that none is running there (crictl ps); if its manifest was moved away, put it back after the restore',
    },
  ];
}
