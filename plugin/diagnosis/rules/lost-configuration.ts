/** The rule for a kubeadm node that has lost all of /etc/kubernetes. */
import { type Advice, withCondition } from '../../../core/base/errors/advice.ts';
import { emptyMachineStep } from '../../../core/base/errors/system-advice.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import { defaultDataDir } from '../../../core/base/protocol/node-data.ts';
import { restartKubeletCommand } from '../../../core/base/text/shell.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../../cluster/cluster.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import type { Finding, Rule } from '../finding.ts';

export const configurationLostRule: Rule = (cluster) =>
  reachableNodes(cluster)
    .filter(({ controlPlane }) => controlPlane?.hasLostConfiguration === true)
    // If the agent has kept the files that last worked, `config repair` puts them back.
    .filter(({ controlPlane }) => !controlPlane?.components.some(({ earlier }) => earlier?.workedAt !== undefined))
    .map((node): Finding => {
      const what = `${node.name} has lost all of /etc/kubernetes: the manifests, the kubeconfigs, and the certificates and keys`;
      return {
        severity: 'critical',
        rule: 'configuration-lost',
        what,
        where: [node.name],
        evidence: [],
        commands: cluster.quorum === 'kept' ? joinAgainSteps(node, cluster) : bringBackSteps(node, what, cluster),
      };
    });

function putBackSteps({ name }: ReachableNode): Advice[] {
  const run = `cp -an COPY/. /etc/kubernetes/ && ${restartKubeletCommand()}`;
  return [
    { when: 'if you have a copy of that folder', on: name, run },
    { when: 'once that copy is in place', args: ['doctor', '--fix'] },
  ];
}

function joinAgainSteps(node: ReachableNode, { nodes }: Cluster): Advice[] {
  const joinStep = { note: 'join it again', args: ['doctor', '--fix', '--ssh', guessSshDestinations(nodes)] };
  const steps = [emptyMachineStep(node.name), joinStep];
  return [...putBackSteps(node), ...steps.map((step) => withCondition('if you have no copy', step))];
}

function bringBackSteps(node: ReachableNode, what: string, cluster: Cluster): Advice[] {
  const file = `${node.name}-${formatFileTimestamp(new Date(cluster.nowMs))}.db`;
  const folder = formatNodeFileUrl(node.name, `${node.earlierData?.dataDir ?? defaultDataDir}/member`);
  return [
    { note: "first save etcd's data, and copy the file to another machine", args: ['salvage', folder, '--to', file] },
    ...putBackSteps(node),
    {
      when: 'if you have no copy',
      note: 'set up the control plane anew, with new keys unless they turn up on the nodes or in a backup',
      ...repairStep({ kind: 'rebuild', dead: cluster.deadNodes, because: justifiedBy('not-serving', what) }),
    },
  ];
}
