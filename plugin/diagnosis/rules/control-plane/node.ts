/** Rules for a node that was renamed, reset or reinstalled after it joined the cluster. */
import { emptyMachineStep } from '../../../../core/base/errors/system-advice.ts';
import type { Advice, AdviceStep } from '../../../../core/base/errors/advice.ts';
import { formerMemberOn, hasReplacedMember } from '../../../../core/cluster/view/bare-machines.ts';
import type { FormerMemberRecord } from '../../../../core/cluster/access/register.ts';
import { isOperationIdOfKind, replacesClusterData } from '../../../../core/cluster/operation/kinds.ts';
import { defaultDataDir } from '../../../../core/base/protocol/node-data.ts';
import { quotedCommand, withStartLimitReset } from '../../../../core/base/text/shell.ts';
import { type Cluster, reachableNodes, type ReachableNode } from '../../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../../cluster/control-plane.ts';
import { drasticStep, justifiedBy } from '../../../repairs/justification.ts';
import { guessSshDestination, guessSshDestinations } from '../../../connect/ssh/guess-destinations.ts';
import { repairStep, type JustifiedRepair } from '../../../repairs/repair.ts';
import type { Findings, Rule } from '../../finding.ts';
import { faultToleranceText } from '../../older-cluster.ts';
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
              run: withStartLimitReset(
                'kubelet',
                quotedCommand`hostnamectl set-hostname ${name} && systemctl restart kubelet`,
              ),
            },
          ],
        },
  );

/**
 * Reports a node that was reset or reinstalled. `--fix` brings it back only if it had a member, and the user has named it
 * in --ssh. Otherwise it may be a worker, or someone may have meant to retire it.
 */
export const nodeResetRule: Rule = (cluster) => {
  if (areAllNodesReset(cluster)) return allNodesResetFinding(cluster);
  const { quorum, members, respondingNodes } = cluster;
  const nodes = reachableNodes(cluster);
  const healthyNode = nodes.find(hasReadyApiServer) ?? nodes.find(({ details }) => details.member);
  // Without a quorum there is nothing to join, and the rules about quorum say what to do.
  if (quorum !== 'kept' || healthyNode === undefined) return [];
  const isSystemd = respondingNodes.some(({ details }) => details.etcd?.host === 'systemd');
  const isExternal =
    !respondingNodes.some(({ details }) => details.apiServer !== undefined) &&
    (isSystemd || nodes.some(({ details }) => details.noEtcd?.reason === 'etcd-external'));
  return nodes.flatMap((node): Findings => {
    const { name, controlPlane, details, sshDestination } = node;
    const member = members.find((candidate) => candidate.node === name);
    const isMember = member !== undefined;
    const formerMember = formerMemberOf(node, cluster);
    const isExpected =
      isMember || (formerMember === undefined ? wasLeftOut(name, cluster) : isExpectedBack(formerMember));
    const hadMember = isExpected || isOperationIdOfKind('member-remove', formerMember?.operation ?? '');
    if (controlPlane?.wasReset !== true && (details.bare === undefined || !hadMember)) return [];
    const isEtcdMachine = isExternal && hadMember;
    const summary = isEtcdMachine ? `${name} has no etcd, as after a reinstall` : describeReset([node]);
    const because = justifiedBy('data-missing', summary);
    const isKubeadmNode = !isSystemd && !isExternal;
    // With a list, the command also works in a cluster that has no agents yet.
    const ssh = isKubeadmNode ? guessSshDestinations(nodes) : (sshDestination ?? guessSshDestinations([node]));
    const replacement = { kind: 'replace', node: name, ssh, because } as const;
    const isGone =
      details.bare !== undefined &&
      member?.status === undefined &&
      hasReplacedMember(details.bare, member?.peerUrls ?? []);
    const isEmpty = controlPlane?.hasFailedJoin !== true && controlPlane?.putBack === undefined;
    // An address alone may have gone to a worker since the member was removed.
    const wasControlPlane = isExpected || formerMember?.node === name;
    const isInItsPlace = hasReplacedMember(details.bare ?? { addresses: [...node.addresses] }, member?.peerUrls ?? []);
    const canBringBack = isKubeadmNode
      ? wasControlPlane && isInItsPlace && isEmpty && controlPlane?.wasReset === true && member?.status === undefined
      : isSystemd && isExpected && isGone;
    const isAutomatic = canBringBack && sshDestination !== undefined;

    const steps: Advice[] = moveRestoredDataSteps(node);
    if (isKubeadmNode) steps.push(...kubeadmNodeSteps(node, replacement, { isMember, wasControlPlane }));
    // We have to set up a systemd service ourselves, because `kubeadm join` doesn't.
    else if (isSystemd && hadMember) steps.push(repairStep(replacement));
    else if (isEtcdMachine) {
      steps.push({
        when: 'once it has a standalone kubelet, like the other etcd machines',
        ...repairStep(replacement),
      });
    } else {
      if (!isExternal) steps.push({ args: ['member', 'add', name, '--ssh', ssh] });
      steps.push({ note: `join ${name} as when the cluster was set up` }, { args: ['install'] });
    }
    return {
      severity: 'warning',
      rule: 'node-reset',
      what: summary,
      where: [name],
      cautions: [faultToleranceText(cluster)],
      evidence: [
        faultToleranceText(cluster),
        ...(isAutomatic ? [] : ['--fix does not bring it back, because someone may have meant to retire it']),
      ],
      commands: steps,
      remedies: isAutomatic ? [replacement] : [],
    };
  });
};

/** Whether the member was dropped only to get on without its machine, rather than removed or replaced by the user. */
export function isExpectedBack(member: FormerMemberRecord): boolean {
  return replacesClusterData(member.operation) || member.isExpectedBack === true;
}

export function formerMemberOf({ name, details }: ReachableNode, { nodes }: Cluster) {
  return nodes.flatMap(({ access }) => formerMemberOn(name, access?.register, details.bare?.addresses) ?? []).at(0);
}

/** A restore that is resumed without a node records no former member, but only a fence. */
function wasLeftOut(name: string, { nodes }: Cluster): boolean {
  return nodes.some(({ access }) => access?.register.fences?.some(({ node }) => node === name));
}

function kubeadmNodeSteps(
  { name, controlPlane, sshDestination }: ReachableNode,
  replacement: JustifiedRepair & { readonly kind: 'replace' },
  { isMember, wasControlPlane }: { readonly isMember: boolean; readonly wasControlPlane: boolean },
): AdviceStep[] {
  const { kind, because } = replacement;
  const hasFiles = controlPlane?.hasFailedJoin === true || controlPlane?.putBack?.certificates === true;
  const moveKeys = 'mv -T /etc/kubernetes/pki /etc/kubernetes-pki.unused';
  return [
    ...(hasFiles
      ? [
          controlPlane.hasFailedJoin === true
            ? emptyMachineStep(name)
            : { on: name, note: 'empty the machine', run: moveKeys },
        ]
      : []),
    {
      ...(!wasControlPlane && { when: 'if it is meant to be a control-plane node' }),
      ...(controlPlane?.wasReset !== true && { when: 'once it has kubeadm, a kubelet and a container runtime' }),
      // An agent that has outlasted `kubeadm reset` needs no login.
      ...repairStep(sshDestination === undefined ? { kind, node: name, because } : replacement),
    },
    ...(isMember ? [{ when: 'or, to retire it', ...repairStep({ kind: 'remove', member: name, because }) }] : []),
  ];
}

function describeReset(nodes: Cluster['nodes']): string {
  const names = nodes.map(({ name }) => name).join(', ');
  if (nodes.every(({ controlPlane }) => controlPlane?.hasFailedJoin === true)) {
    return `kubeadm join did not finish on ${names}: etcd and the kubelet are not set up`;
  }
  const isEmpty = nodes.every(({ controlPlane }) => controlPlane?.putBack === undefined);
  const missingText = isEmpty ? 'manifests, certificates or etcd data' : 'manifests or kubelet configuration';
  return `${names} ${nodes.length === 1 ? 'has' : 'have'} no ${missingText}, as after kubeadm reset or a reinstall`;
}

/** A step that moves restored data aside, because both `rebuild` and `kubeadm join` need an empty data directory. */
function moveRestoredDataSteps({ name: nodeName, controlPlane }: Cluster['nodes'][number]): AdviceStep[] {
  if (controlPlane?.putBack?.data !== true) return [];
  const run = quotedCommand`mv -T ${`${defaultDataDir}/member`} ${`${defaultDataDir}-member.unused`}`;
  return [
    {
      on: nodeName,
      note: "move the restored data aside, where it serves as a backup; don't run kubeadm init afterwards",
      run,
    },
  ];
}

export function areAllNodesReset({ nodes }: Cluster): boolean {
  return nodes.length > 0 && nodes.every(({ controlPlane }) => controlPlane?.wasReset === true);
}

/**
 * The finding for when every node that we know of was reset. The cluster may still be running on other nodes, because a
 * reset also deletes a node's record of its peers.
 */
function allNodesResetFinding(cluster: Cluster): Findings {
  const nodeNames = cluster.nodes.map(({ name }) => name);
  const { url = 'BACKUP', lines } = summarizeFoundBackups(cluster);
  const moveDataSteps = cluster.nodes.flatMap(moveRestoredDataSteps);
  const checkOtherNodeStep = { args: ['doctor', '--ssh', guessSshDestination('NODE')] };
  // A half-finished join shows that the cluster is running elsewhere, because `kubeadm join` would otherwise have
  // failed earlier.
  const runsElsewhere = cluster.nodes.some(({ controlPlane }) => controlPlane?.hasFailedJoin === true);
  return {
    severity: 'critical',
    rule: 'node-reset',
    what: describeReset(cluster.nodes),
    where: nodeNames,
    evidence: lines,
    commands: runsElsewhere
      ? [{ note: 'check the cluster from another control-plane node', ...checkOtherNodeStep }]
      : [
          ...moveDataSteps,
          moveDataSteps.length > 0
            ? { args: ['doctor'] }
            : {
                when: 'only if the cluster has no other control-plane node',
                note: 'set up the control plane from a backup (add --pki if you have a copy of the old certificates)',
                ...rebuildStep(url, cluster),
              },
          { when: 'if it has another control-plane node', ...checkOtherNodeStep },
        ],
  };
}

/**
 * Detects a rebuild that was interrupted while setting up the machines. No journal records that stage, because
 * `rebuild` opens its operation only afterwards.
 */
export const rebuildUnfinishedRule: Rule = (cluster) => {
  const nodes = reachableNodes(cluster);
  const nodeNames = nodes.filter(({ controlPlane }) => controlPlane?.awaitsRebuild === true).map(({ name }) => name);
  if (nodeNames.length === 0 || nodes.some(({ details }) => (details.openOperation ?? details.member) !== undefined)) {
    return [];
  }
  return {
    severity: 'critical',
    rule: 'rebuild-unfinished',
    what: `a rebuild has begun to set up ${nodeNames.join(', ')}, but has not restored the data`,
    where: nodeNames,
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
  const justification = justifiedBy('data-missing', 'no node that was inspected has etcd data');
  return drasticStep('rebuild', ['--snapshot', snapshot, '--ssh', guessSshDestinations(nodes)], justification);
}
