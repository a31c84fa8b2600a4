/** Rules for a node that is no longer the one that joined the cluster. */
import type { Advice, AdviceStep } from '../../../../core/advice.ts';
import { quotedCommand } from '../../../../core/shell.ts';
import { type Cluster, reachableNodes } from '../../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../../cluster/control-plane.ts';
import { drasticStep, grounds } from '../../../repairs/grounds.ts';
import { guessSshDestination, guessSshDestinations } from '../../../connect/ssh/guess-destinations.ts';
import { repairStep } from '../../../repairs/repair.ts';
import type { Findings, Rule } from '../../finding.ts';
import { summarizeFoundBackups } from '../found-backups.ts';

export const nodeRenamedRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, controlPlane }): Findings =>
    controlPlane?.renamedTo === undefined
      ? []
      : {
          severity: 'warning',
          rule: 'node-renamed',
          what: `the host name of ${name} has changed: its kubelet now calls it ${controlPlane.renamedTo}`,
          where: [name],
          evidence: [
            `Kubernetes and the agent know the node as ${name}, so kubectl etcd cannot stop or start its pods under the new name`,
          ],
          commands: [
            {
              on: name,
              note: "restore the old host name, which restarts the node's control plane",
              run: quotedCommand`hostnamectl set-hostname ${name} && systemctl restart kubelet`,
            },
          ],
        },
  );

/** Has no remedy, because someone may have meant to retire the node. */
export const nodeResetRule: Rule = (cluster) => {
  if (areAllNodesReset(cluster)) return allNodesReset(cluster);
  const { quorum, members } = cluster;
  const nodes = reachableNodes(cluster);
  const healthy = nodes.find(hasReadyApiServer) ?? nodes.find(({ details }) => details.member);
  // Without a quorum there is nothing to join, and the rules about quorum say what to do.
  if (quorum !== 'kept' || healthy === undefined) return [];
  return nodes.flatMap(({ name, controlPlane }): Findings => {
    if (controlPlane?.wasReset !== true) return [];
    const isMember = members.some(({ node }) => node === name);
    const what = `${name} has no manifests, certificates or etcd data, as after kubeadm reset`;
    const remove: Advice[] = isMember
      ? [
          {
            note: "remove the node's old etcd member",
            ...repairStep({ kind: 'remove', member: name, because: grounds('data-missing', what) }),
          },
        ]
      : [];
    return {
      severity: 'warning',
      rule: 'node-reset',
      what,
      where: [name],
      evidence: ['--fix does not bring it back, because someone may have meant to retire it'],
      commands: [
        ...remove,
        {
          note: 'remove the old Node object; if you are retiring the node, stop after this step',
          run: quotedCommand`kubectl delete node ${name}`,
        },
        // Without this file, kubeadm would assume default paths, and ask the internet for a version.
        {
          on: healthy.name,
          note: "save the cluster's configuration",
          run: "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' > cluster.yaml",
        },
        {
          on: healthy.name,
          note: 'print the command that joins the node to the cluster again',
          run: 'kubeadm token create --print-join-command --certificate-key "$(kubeadm init phase upload-certs --upload-certs --config cluster.yaml | tail -n 1)"',
        },
        { on: name, note: 'run the printed command, with any flags that the node first joined with' },
        { args: ['install'] },
      ],
    };
  });
};

export function areAllNodesReset({ nodes }: Cluster): boolean {
  return nodes.length > 0 && nodes.every(({ controlPlane }) => controlPlane?.wasReset === true);
}

/** A reset also deletes what a node knew about its peers, so the cluster may still run elsewhere. */
function allNodesReset(cluster: Cluster): Findings {
  const where = cluster.nodes.map(({ name }) => name);
  const { url = 'BACKUP', lines } = summarizeFoundBackups(cluster);
  return {
    severity: 'critical',
    rule: 'node-reset',
    what: `${where.join(', ')} ${where.length === 1 ? 'has' : 'have'} no manifests, certificates or etcd data, as after kubeadm reset`,
    where,
    evidence: lines,
    commands: [
      { when: 'if the cluster has another control-plane node', args: ['doctor', '--ssh', guessSshDestination('NODE')] },
      { when: 'if it has none', note: 'set up the control plane from a backup', ...rebuildStep(url, cluster) },
    ],
  };
}

/** `rebuild` sets the machines up before it opens an operation, so no journal shows an interruption at that stage. */
export const rebuildUnfinishedRule: Rule = (cluster) => {
  const nodes = reachableNodes(cluster);
  const where = nodes.filter(({ controlPlane }) => controlPlane?.awaitsRebuild === true).map(({ name }) => name);
  if (where.length === 0 || nodes.some(({ details }) => (details.openOperation ?? details.member) !== undefined))
    return [];
  return {
    severity: 'critical',
    rule: 'rebuild-unfinished',
    what: `a rebuild has begun to set up ${where.join(', ')}, but has not restored the data`,
    where,
    evidence: ['etcd and the API server stay stopped until the data is restored'],
    commands: [
      {
        when: 'unless the rebuild is still running',
        note: 'repeat it with the same backup, machines and flags',
        ...rebuildStep('BACKUP', cluster),
      },
    ],
  };
};

function rebuildStep(snapshot: string, { nodes }: Cluster): AdviceStep {
  const because = grounds('data-missing', 'no node that was inspected has etcd data');
  return drasticStep('rebuild', ['--snapshot', snapshot, '--ssh', guessSshDestinations(nodes)], because);
}
