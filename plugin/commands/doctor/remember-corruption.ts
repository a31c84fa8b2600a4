/** Agents check for corrupt values only without a quorum, so doctor has to remember them across a remedy. Pure. */
import { type Cluster, clusterOf } from '../../cluster/cluster.ts';

/** Copies the earlier findings to the members that still have the same data. A rejoin or a restore changes the IDs. */
export function withEarlierCorruption(inspection: Cluster, earlier: Cluster | undefined): Cluster {
  const nodes = inspection.nodes.map((node) => {
    const { data } = node;
    const before = earlier?.nodes.find(({ name }) => name === node.name)?.data?.own;
    if (data?.own === undefined || before?.alteredCount === undefined) return node;
    const isSame = before.clusterId === data.own.clusterId && before.memberId === data.own.memberId;
    return isSame ? { ...node, data: { ...data, own: { alteredCount: before.alteredCount, ...data.own } } } : node;
  });
  return clusterOf({ ...inspection, nodes });
}
