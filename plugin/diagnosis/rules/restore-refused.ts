/** Asks the planner of `restore` whether it would refuse, while there is still time to do something about it. */
import { splitLines } from '../../../core/advice.ts';
import { Failure, isOneOf } from '../../../core/failure.ts';
import type { Reason } from '../../../core/reasons.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { nodesByRole } from '../../repairs/restore/api-server-nodes.ts';
import { selectNodes } from '../../repairs/restore/left-out.ts';
import { nodeRefusals } from '../../repairs/restore/refusals.ts';
import { expectedEffects } from '../../safety/effects.ts';
import { objectionsTo } from '../../safety/review.ts';
import type { Rule } from '../finding.ts';

/** Other rules report these. */
const reportedElsewhere = (reason: Reason) =>
  isOneOf(reason, 'operation-open', 'node-fenced') || reason.startsWith('certificate-');

export const restoreWouldBeRefusedRule: Rule = (cluster) => {
  const { quorum, members, nodeStates } = cluster;
  const isHealthy = quorum === 'kept' && members.every(({ status }) => status !== undefined);
  if (!isHealthy || nodeStates.length < cluster.nodes.length) return [];
  // For these, `restore` prints the installer's own commands.
  if (detectEtcdInstaller(reachableNodes(cluster).map(({ details }) => details.etcd)) !== undefined) return [];
  const effects = expectedEffects({
    'replace-data': nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? node : [])),
  });
  const objections = objectionsTo(effects, cluster);
  return [...refusalsOf(cluster), ...objections.flatMap((each) => (each.level === 'refuse' ? each.failure : []))]
    .filter(({ reason }) => !reportedElsewhere(reason))
    .map(({ reason, node, what, why, advice }) => ({
      severity: 'warning',
      rule: 'restore-refused',
      what: `a restore would be refused${node === undefined ? '' : ` on ${node}`}: ${what}`,
      where: node === undefined ? [] : [node],
      refusedFor: reason,
      evidence: why?.split('\n') ?? [],
      commands: advice === undefined ? [] : splitLines(advice),
    }));
};

function refusalsOf({ nodes: known, nodeStates }: Cluster): Failure[] {
  try {
    const roles = nodesByRole({ nodes: undefined, dead: [] }, { known, nodeStates, unreached: new Map() });
    return nodeRefusals({ ...roles, roles, part: selectNodes(roles.asked, roles) });
  } catch (thrown) {
    if (thrown instanceof Failure) return [thrown];
    throw thrown;
  }
}
