/** Names the first broken layer on each node: disk, runtime, kubelet, etcd's manifest, API server, and the rest. */
import { hasRemovedMember } from '../../../../core/cluster/view/compare-data.ts';
import { listMemberDataCopies } from '../../../../core/cluster/view/hazards.ts';
import { omitUndefined } from '../../../../core/base/encoding/defined.ts';
import { isHeldPod } from '../../../../core/cluster/operation/workload.ts';
import {
  isComponentHealthy,
  isComponentUp,
  isUnstable,
  type Component,
  isMisconfigured,
} from '../../../../core/base/protocol/control-plane.ts';
import { quotedCommand } from '../../../../core/base/text/shell.ts';
import { reachableNodes, type ReachableNode, type Cluster, reachableNode } from '../../../cluster/cluster.ts';
import {
  rootCauseComponents,
  withBlamedEditsOnly,
  hasReadyApiServer,
  isStarting,
  componentDisplayName,
} from '../../../cluster/control-plane.ts';
import { allCertificates } from '../../../cluster/certificate-problems.ts';
import { keyCopyFor } from '../../../repairs/certs/lost-keys.ts';
import {
  revertBlockerTexts,
  describeFailureCauses,
  describeConfigChanges,
} from '../../../repairs/config-repair/explain.ts';
import { describeLastLines } from '../../../repairs/config-repair/explain-history.ts';
import { whyNotRepairable } from '../../../repairs/config-repair/plan-repair.ts';
import { findWrongAddresses } from '../../../repairs/readdress/address-evidence.ts';
import { hasDamagedData } from '../../../repairs/unusable-data.ts';
import { failedDependencies, proofOf } from '../../clues.ts';
import type { Finding, Findings, Rule } from '../../finding.ts';
import { hintFromLog } from '../../log-hints.ts';
import { partOfRole } from '../../parts.ts';
import { componentRepairAdvice, componentRepair } from './steps.ts';

/**
 * Lists the node's broken components. Omits failures caused by a lost or wrong address, bad certificates or damaged data,
 * because other rules report those. Edits that aren't to blame are left out, so that no rule can act on them.
 */
export function findBrokenComponents(node: ReachableNode, cluster: Cluster): Component[] {
  const { controlPlane, details } = node;
  if (controlPlane === undefined) return [];
  const { quorum, main } = cluster;
  const isMember = details.member !== undefined && main?.nodes.includes(details.node) === true;
  const hasEtcd = quorum === 'kept' && (isMember || details.noEtcd?.reason === 'etcd-external');
  // Skip pods whose manifests are being held aside together with etcd's. Repairing the member puts those manifests
  // back.
  const heldComponents = (node.state?.workloads ?? []).filter(isHeldPod).map(({ component }) => component);
  // A rebuild holds back the other manifests until etcd works. While it is stuck at etcd, reporting them as missing
  // would only distract from the cause.
  const waitsForEtcd = ({ faults }: Component) =>
    !hasEtcd &&
    details.openOperation !== undefined &&
    faults.some((fault) => fault.kind === 'manifest-missing' && fault.isHeldByRebuild === true);
  return rootCauseComponents(withBlamedEditsOnly(controlPlane), hasEtcd)
    .filter((component) => !waitsForEtcd(component))
    .filter(({ role }) => !(heldComponents.includes('etcd') && heldComponents.includes(role)))
    .filter((component) => !hasOtherCause(component, node, cluster));
}

function hasOtherCause(component: Component, node: ReachableNode, cluster: Cluster): boolean {
  const { role, state, faults } = component;
  const { details } = node;
  if (role === 'runtime' || isMisconfigured(component) || faults.some(({ kind }) => kind !== 'file-missing')) {
    return false;
  }
  if (keyCopyFor(node, cluster, true) !== undefined) return true;
  if (faults.length > 0 || component.cgroupMismatch !== undefined) return false;
  // A member that was removed from the cluster exits with code 0. Don't mistake it for a component that someone has
  // stopped.
  if (role === 'etcd' && wasRemoved(node, cluster)) return true;
  // If another process has locked etcd's data, the lock is the cause. etcd would keep waiting for it, however much time
  // its probe allowed.
  if (role === 'etcd' && details.lockedBy !== undefined) return true;
  if (role === 'etcd' && findWrongAddresses(node, cluster) !== undefined) return true;
  const expiredCertificates = allCertificates(details).filter(
    (certificate) =>
      !certificate.role.endsWith('admin.conf') &&
      certificate.facts !== undefined &&
      certificate.facts.notAfter < details.answeredAt,
  );
  // Leave a kubelet with an expired client certificate to the certificate renewal, which also starts the kubelet.
  if (role === 'kubelet') return expiredCertificates.some((certificate) => certificate.role === 'kubelet-client');
  if (role === 'etcd' && state === 'exiting' && node.state !== undefined && hasDamagedData(node.state)) return true;
  return details.lostAddresses?.isListenedOn === true || (expiredCertificates.length > 0 && state !== 'stopped');
}

export function wasRemoved({ data }: ReachableNode, { view }: Cluster): boolean {
  const localCopy = data?.own;
  return (
    localCopy !== undefined &&
    listMemberDataCopies(view).some(
      (copy) => copy.clusterId === localCopy.clusterId && hasRemovedMember(copy, localCopy),
    )
  );
}

/** The broken component that keeps this node's etcd from starting. */
export function findBrokenEtcdDependency(node: ReachableNode, cluster: Cluster): Component | undefined {
  const requiredRoles = node.details.etcd?.host === 'systemd' ? ['etcd'] : ['runtime', 'kubelet', 'etcd'];
  // etcd counts as up only if it answers, because in a restart loop it can be running without ever answering.
  const isUp = (component: Component) =>
    isComponentUp(component) && (component.role !== 'etcd' || node.details.member !== undefined);
  return findBrokenComponents(node, cluster).find(
    (candidate) => requiredRoles.includes(candidate.role) && !isStarting(candidate) && !isUp(candidate),
  );
}

/** The end of etcd's log, if etcd has exited without naming a reason and no other finding explains that. */
export function unexplainedExitLines(name: string, cluster: Cluster): string[] {
  const node = reachableNode(cluster, name);
  const etcd = node?.controlPlane?.components.find(({ role }) => role === 'etcd');
  if (node === undefined || etcd === undefined || findBrokenEtcdDependency(node, cluster) !== undefined) return [];
  return describeLastLines(etcd).map((line, index) => (index === 0 ? `${name}: ${line}` : line));
}

/** Whether every node was inspected, and none has an API server that is ready. */
export function hasNoReadyApiServer(cluster: Cluster): boolean {
  const nodes = reachableNodes(cluster);
  return nodes.length === cluster.nodes.length && !nodes.some(hasReadyApiServer);
}

export function lacksDataMount({ faults }: Component): boolean {
  return faults.some(({ kind }) => kind === 'data-not-mounted');
}

const restartLoopDescriptions = {
  itself: 'keeps exiting',
  probe: 'keeps being killed by a probe',
  memory: 'runs out of memory',
  sandbox: 'keeps losing its sandbox',
  signal: 'keeps being stopped',
  unknown: 'keeps restarting',
};

export function describeComponentState(component: Component): string {
  const {
    state,
    faults: [fault],
    restartLoop,
    failingProbes,
    cgroupMismatch,
  } = component;
  if (fault?.kind === 'manifest-missing') {
    return fault.isHeldByRebuild === true ? 'is held back by an unfinished rebuild' : 'has no manifest';
  }
  if (fault?.kind === 'data-not-mounted') return 'does not see its data';
  if (fault?.kind === 'manifests-not-read') return 'runs no static pods';
  if (fault?.kind === 'cache-ahead') return 'serves outdated data';
  if (fault?.kind === 'empty-prefix') return 'serves an empty cluster';
  if (fault?.kind === 'port-taken') return `cannot start: ${fault.unit ?? fault.program} has taken port ${fault.port}`;
  if (fault?.kind === 'port-blocked') return 'cannot be reached';
  if (cgroupMismatch !== undefined) return 'cannot stay up: the cgroup drivers differ';
  if (failingProbes !== undefined) return 'fails its probes, so the kubelet kills it';
  if (restartLoop !== undefined) return restartLoopDescriptions[restartLoop.endedBy];
  if (state === 'exiting') return 'keeps exiting';
  if (fault !== undefined) return 'cannot start';
  if (state === 'starting') return 'is starting';
  return state === 'stopped' ? 'is stopped' : 'runs, but is not ready';
}

export const componentBrokenRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap((node) =>
    findBrokenComponents(node, cluster)
      // Don't report an etcd with damaged files as starting. It only looks that way between two crashes.
      .filter((component) => !isStarting(component) || component.role !== 'etcd' || node.state?.remains === undefined)
      // Once an API server is ready, other components that are still starting aren't worth a finding.
      .filter(
        (component) => !isStarting(component) || component.role === 'kube-apiserver' || hasNoReadyApiServer(cluster),
      )
      .map((component) => findingFor(component, node, cluster)),
  );

/** Whether `kubectl` fails each time that this component goes down. */
function lacksRedundancy({ role }: Component, cluster: Cluster): boolean {
  const { activeVoters, quorumSize } = cluster;
  const replicas = cluster.nodes.flatMap(
    ({ controlPlane }) => controlPlane?.components.filter((component) => component.role === role) ?? [],
  );
  if (role === 'etcd') {
    return (
      activeVoters - replicas.filter((replica) => isComponentUp(replica) && isUnstable(replica)).length < quorumSize
    );
  }
  return role === 'kube-apiserver' && !replicas.some(isComponentHealthy);
}

/**
 * Warns that etcd would start without data. Undefined unless etcd's manifest is missing, and the copy that we would
 * restore points to a folder without data.
 */
function describeMissingData({ role, faults, earlier }: Component, { earlierData }: ReachableNode): string | undefined {
  if (role !== 'etcd' || !faults.some(({ kind }) => kind === 'manifest-missing')) return undefined;
  // Don't warn if the manifest may have been edited after it was moved away. It could then point to a different folder
  // than the one that we inspected.
  if (earlier?.barriers.length !== 0 || earlierData === undefined || earlierData.own !== undefined) return undefined;
  const { dataDir = 'its data directory', setAside } = earlierData;
  const folders = setAside.map(({ folder }) => folder.replace(/\/member$/, ''));
  const otherFoldersText = folders.length === 0 ? '' : `, only in ${folders.join(' and ')}`;
  return `no data in ${dataDir}${otherFoldersText}; --fix never starts an empty cluster`;
}

function findingFor(component: Component, inspectedNode: ReachableNode, cluster: Cluster): Finding {
  const { name: node, controlPlane } = inspectedNode;
  const { role, earlier, isDisabled } = component;
  const isApiDown = hasNoReadyApiServer(cluster);
  const servesWrongData = component.faults.some(({ kind }) => kind === 'cache-ahead' || kind === 'empty-prefix');
  const isCritical =
    isApiDown ||
    servesWrongData ||
    role === 'load-balancer' ||
    lacksDataMount(component) ||
    (isUnstable(component) && lacksRedundancy(component, cluster));
  const isApiServer = role === 'kube-apiserver';
  const hint =
    role === 'etcd' &&
    component.restartLoop?.endedBy === 'itself' &&
    !component.faults.some(({ kind }) => kind === 'port-taken')
      ? hintFromLog(inspectedNode)
      : undefined;
  const isBlocked = failedDependencies({ component, node: inspectedNode, cluster }).some(
    ({ isCause }) => isCause === true,
  );
  const state = isStarting(component) && isBlocked ? 'cannot start' : describeComponentState(component);
  const cautions = (earlier?.barriers ?? []).map((barrier) => `--fix does not go back: ${revertBlockerTexts[barrier]}`);
  const missingDataWarning = describeMissingData(component, inspectedNode);
  // Put this warning in the headline, because a long report may omit the evidence.
  const warning = missingDataWarning === undefined ? '' : ', and putting it back by hand would start etcd without data';
  const headline = `${componentDisplayName(component)} on ${node} ${state}${warning}`;
  return {
    severity: isCritical ? 'critical' : 'warning',
    rule: ruleFor(component),
    what:
      isApiDown && isApiServer && cluster.quorum === 'kept'
        ? `no API server works, although etcd does: the one on ${node} ${state}`
        : headline,
    where: [node],
    component: component.name,
    part: partOfRole[role],
    ...omitUndefined({ proof: proofOf(component) }),
    cautions,
    evidence: [
      ...(role === 'load-balancer' ? [`${controlPlane?.endpoint?.url ?? ''} does not answer`] : []),
      ...(missingDataWarning === undefined ? [] : [missingDataWarning]),
      ...describeFailureCauses(component),
      ...(isDisabled === true ? ['it is not enabled, so it does not start at boot'] : []),
      ...(earlier === undefined ? [] : describeConfigChanges(earlier)),
      ...cautions,
    ],
    commands: [...(hint === undefined ? [] : [hint]), ...componentRepairAdvice(inspectedNode, component, cluster)],
    remedies: whyNotRepairable(component) === undefined ? [componentRepair(node, component)] : [],
  };
}

function ruleFor(component: Component): Finding['rule'] {
  if (isStarting(component)) return 'component-starting';
  if (isComponentUp(component)) return 'component-unstable';
  return component.role === 'kube-apiserver' ? 'api-server-not-ready' : 'component-down';
}

export const podDiskFullRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, controlPlane }) =>
    (controlPlane?.fullDisks ?? []).map(({ folder, why }): Finding => ({
      severity: hasNoReadyApiServer(cluster) ? 'critical' : 'warning',
      rule: 'pod-disk-full',
      what: `the file system of ${folder} on ${name} is full, so the kubelet cannot start pods`,
      where: [name],
      evidence: [why],
      commands: [{ on: name, note: 'free up space', run: quotedCommand`df -h ${folder}; df -i ${folder}` }],
    })),
  );

/**
 * Reports unready API servers on nodes that sent no control-plane report. That happens if the agent is older, the user
 * isn't an administrator, or an installer manages the control plane.
 */
export const apiServerNotReadyRule: Rule = (cluster): Findings => {
  if (cluster.quorum !== 'kept') return [];
  const affectedNodes = reachableNodes(cluster).filter((node) => {
    const { apiServer, member } = node.details;
    const isExplained = hasReadyApiServer(node) || findBrokenComponents(node, cluster).length > 0;
    return apiServer !== undefined && apiServer.state !== 'ready' && member !== undefined && !isExplained;
  });
  if (affectedNodes.length === 0) return [];
  const nodeNames = affectedNodes.map(({ name }) => name);
  return {
    severity: hasNoReadyApiServer(cluster) ? 'critical' : 'warning',
    rule: 'api-server-not-ready',
    what: `etcd works, but the API server on ${nodeNames.join(', ')} does not`,
    where: nodeNames,
    evidence: affectedNodes.map(
      ({ name, details: { apiServer } }) => `${name}: ${apiServer?.why ?? 'it does not answer'}`,
    ),
    commands: affectedNodes.map(({ name, controlPlane }) =>
      controlPlane === undefined
        ? { on: name, run: 'tail -n 30 /var/log/pods/*_kube-apiserver-*/*/*.log' }
        : { args: ['logs', name, 'kube-apiserver', '--tail', '30'] },
    ),
  };
};

/** Whether all components were checked and work, so that any remaining trouble lies outside the control plane. */
export function isControlPlaneHealthy({ nodes, ownKubeconfig }: Cluster): boolean {
  const hasApiServer = nodes.some(({ controlPlane }) =>
    controlPlane?.components.some(({ role }) => role === 'kube-apiserver'),
  );
  const areAllHealthy = nodes.every(
    ({ controlPlane }) =>
      controlPlane !== undefined &&
      controlPlane.components.length > 0 &&
      controlPlane.components.every(isComponentHealthy) &&
      controlPlane.endpoint?.why === undefined,
  );
  return hasApiServer && areAllHealthy && ownKubeconfig?.trouble !== 'silent';
}
