/**
 * Rules for controllers and kubelets that don't renew their leases. A lease counts as expired only if every node says
 * so, because their clocks may differ.
 */
import type { Advice } from '../../../../core/base/errors/advice.ts';
import { isComponentHealthy, type ComponentRole } from '../../../../core/base/protocol/control-plane.ts';
import {
  leaderRoles,
  type KubernetesHealth,
  type Leader,
  type SilentKubelet,
} from '../../../../core/base/protocol/kubernetes-health.ts';
import { listFirstNames } from '../../../../core/base/text/first-names.ts';
import { quotedCommand, restartKubeletCommand } from '../../../../core/base/text/shell.ts';
import { reachableNodes, type ReachableNode, type Cluster } from '../../../cluster/cluster.ts';
import { componentDisplayName, hasReadyApiServer } from '../../../cluster/control-plane.ts';
import { formatAge } from '../../../report/units.ts';
import { failedDependencies } from '../../clues.ts';
import { type Finding, provenBy, type Rule } from '../../finding.ts';
import { formerControlPlaneRule, workersDisconnectedRule } from '../workers.ts';
import { healthReports, secondsSinceStart } from '../../../cluster/kubernetes-reports.ts';

/**
 * How long a lease may stay expired after a component starts. A controller first waits for the old lease to run out,
 * and a kubelet waits for its next retry.
 */
const startupGraceSeconds = 60;
/** A standby takes over within this time after the last renewal. */
export const takeoverSeconds = 25;
const maxListedNames = 5;
/**
 * Up to this fraction of the nodes may be offline workers without a warning. In a large cluster, some machines are
 * always being replaced or repaired.
 */
const maxOfflineShare = 0.1;

type ExpiredLeader = Leader & { readonly nodes: readonly string[]; readonly isStarting: boolean };

export const leasesRule: Rule = (cluster) => {
  const { leaders, kubelets, offline: offlineWorkers, starting: startingComponents } = findExpiredLeases(cluster);
  const denial = leaseWrites(cluster).find(({ verb, result }) => verb === 'update' && result === 'denied')?.why;
  const findings = [
    ...leaders.map(expiredLeaseFinding),
    ...(kubelets.length === 0 ? [] : [silentKubeletsFinding(kubelets)]),
  ].map((finding) =>
    denial === undefined
      ? finding
      : {
          ...finding,
          ...provenBy([denial]),
          evidence: [...finding.evidence, `a dry-run renewal is denied: ${denial}`],
          commands: ['exempt leases from the policy that denies them', ...finding.commands.slice(0, 1)],
        },
  );
  if (offlineWorkers.length > 0) findings.push(offlineWorkersFinding(offlineWorkers));
  if (startingComponents.length === 0) return findings;
  const startingFinding: Finding = {
    severity: 'info',
    rule: 'kubernetes-starting',
    what: 'the control plane has just started, and not every lease has been renewed yet',
    where: [],
    evidence: [`waiting for ${listFirstNames(startingComponents, maxListedNames)}`],
    commands: [{ note: 'in a minute', args: ['doctor'] }],
  };
  return [...findings, startingFinding];
};

/** Whether an expired lease may be renewed in a moment: a standby is about to take over, or an outage has just ended. */
export function mayLeasesRecover(cluster: Cluster): boolean {
  const expiredLeases = findExpiredLeases(cluster);
  const mayRenew = (name: string, role: ComponentRole) =>
    !reachableNodes(cluster).some((node) => node.name === name && lacksDependency(node, role, cluster));
  const leaders = expiredLeases.leaders.filter(({ nodes, role }) => nodes.some((node) => mayRenew(node, role)));
  const kubelets = expiredLeases.kubelets.filter(({ node }) => mayRenew(node, 'kubelet'));
  if (leaders.some(({ silentSeconds = Infinity }) => silentSeconds < takeoverSeconds)) return true;
  // If some leader has held its lease for a while, no outage has just ended. A leader gives up after ten seconds
  // without a renewal, so writes must have been succeeding.
  const hasStableLeader = healthReports(cluster).some((report) =>
    report.leaders.some(({ state, heldSeconds = 0 }) => state === 'renewed' && heldSeconds > takeoverSeconds),
  );
  return leaders.length + kubelets.length > 0 && !hasStableLeader;
}

/**
 * Whether a lease looks current only because it was acquired a moment ago, or by a process that has since exited. A
 * controller starts its work only after acquiring the lease, so a misconfigured controller looks healthy until then.
 */
export function hasUnprovenLeader(cluster: Cluster): boolean {
  return reachableNodes(cluster).some((node) =>
    node.kubernetes?.leaders.some(
      ({ role, state, holder, heldSeconds, silentSeconds }) =>
        state === 'renewed' &&
        (heldSeconds === 0 || (holder === node.name && hasJustStarted(node, role, silentSeconds))),
    ),
  );
}

function leaseWrites(cluster: Cluster) {
  return healthReports(cluster).flatMap(({ writes }) => writes.filter(({ resource }) => resource === 'leases'));
}

/** Finds the expired leases of controllers and kubelets, except those that another rule explains. */
function findExpiredLeases(cluster: Cluster) {
  const isExplained =
    leaseWrites(cluster).some(({ result }) => result === 'failed' || result === 'slow') ||
    reachableNodes(cluster).some(({ controlPlane }) => controlPlane?.endpoint?.why !== undefined);
  const leaders = isExplained ? [] : leaderRoles.flatMap((role) => expiredLeader(role, cluster));
  const allSilentKubelets = isExplained ? [] : silentKubelets(cluster);
  const toleratedNodes = new Set(healthReports(cluster).flatMap(offlineWorkersIn));
  // A machine with an agent belongs to the control plane, whatever its labels say.
  for (const { name } of cluster.nodes) toleratedNodes.delete(name);
  const kubelets = allSilentKubelets.filter(({ node }) => !toleratedNodes.has(node));
  return {
    offline: allSilentKubelets.filter(({ node }) => toleratedNodes.has(node)),
    leaders: leaders.filter(({ isStarting }) => !isStarting),
    kubelets: kubelets.filter(({ isStarting }) => !isStarting),
    starting: [
      ...leaders.flatMap(({ role, isStarting }) => (isStarting ? componentDisplayName({ name: role, role }) : [])),
      ...kubelets.flatMap(({ node, isStarting }) => (isStarting ? `the kubelet on ${node}` : [])),
    ],
  };
}

/**
 * Lists the non-reporting workers that don't indicate a control-plane problem, because they are cordoned or are only a
 * small fraction of the nodes.
 */
export function offlineWorkersIn({ silentKubelets: kubelets = [], reportingKubelets = 0 }: KubernetesHealth): string[] {
  const unexpectedCount = kubelets.filter(({ isCordoned }) => isCordoned !== true).length;
  const isWithinTolerance = unexpectedCount <= maxOfflineShare * (unexpectedCount + reportingKubelets);
  return kubelets
    .filter(({ isControlPlane, isCordoned }) => !isControlPlane && (isWithinTolerance || isCordoned === true))
    .map(({ node }) => node);
}

function expiredLeader(role: Leader['role'], cluster: Cluster): ExpiredLeader[] {
  const observations = healthReports(cluster).flatMap(({ node, leaders }) =>
    leaders.filter((leader) => leader.role === role).map((leader) => ({ ...leader, node })),
  );
  // Only the holder's own agent knows which node the host name in the lease stands for.
  const leader = observations.find(({ holder, node }) => holder === node) ?? observations[0];
  const nodes = reachableNodes(cluster).filter(
    (candidate) => observations.some(({ node }) => node === candidate.name) && !isKnownBroken(candidate, role),
  );
  if (leader === undefined || nodes.length === 0 || observations.some(({ state }) => state !== 'expired')) return [];
  const isStarting = nodes
    .filter((node) => !lacksDependency(node, role, cluster))
    .some(
      (node) =>
        hasJustStarted(node, role, leader.silentSeconds) ||
        hasJustStarted(node, 'kube-apiserver', leader.silentSeconds),
    );
  return [{ ...leader, nodes: nodes.map(({ name }) => name), isStarting }];
}

function silentKubelets(cluster: Cluster): (SilentKubelet & { readonly isStarting: boolean })[] {
  const lists = healthReports(cluster).flatMap(({ silentKubelets: list }) => (list === undefined ? [] : [list]));
  const nodeNameSets = lists.map((list) => new Set(list.map(({ node }) => node)));
  const relatedFindings = [formerControlPlaneRule(cluster), workersDisconnectedRule(cluster)].flat();
  const nodes = reachableNodes(cluster);
  return (lists[0] ?? []).flatMap((kubelet) => {
    const { node, isControlPlane, silentSeconds } = kubelet;
    const inspectedNode = nodes.find(({ name }) => name === node);
    const isExplained =
      relatedFindings.some(({ where }) => where.length === 0 || where.includes(node)) ||
      (inspectedNode === undefined
        ? isControlPlane
        : !hasReadyApiServer(inspectedNode) ||
          isKnownBroken(inspectedNode, 'kubelet') ||
          inspectedNode.controlPlane?.renamedTo !== undefined);
    if (isExplained || !nodeNameSets.every((nameSet) => nameSet.has(node))) return [];
    const isStarting =
      nodes.some((node) => hasJustStarted(node, 'kube-apiserver', silentSeconds)) ||
      (inspectedNode !== undefined && hasJustStarted(inspectedNode, 'kubelet', silentSeconds));
    return {
      ...kubelet,
      isStarting: isStarting && (inspectedNode === undefined || !lacksDependency(inspectedNode, 'kubelet', cluster)),
    };
  });
}

function isKnownBroken({ controlPlane }: ReachableNode, role: ComponentRole): boolean {
  return (controlPlane?.components ?? []).some(
    (component) =>
      component.role === role &&
      !isComponentHealthy(component) &&
      component.state !== 'unknown' &&
      component.state !== 'starting',
  );
}

/** Whether a failed dependency blocks the component, so that waiting can't help. */
function lacksDependency(node: ReachableNode, role: ComponentRole, cluster: Cluster): boolean {
  const component = node.controlPlane?.components.find((candidate) => candidate.role === role);
  return (
    component !== undefined && failedDependencies({ component, node, cluster }).some(({ isCause }) => isCause === true)
  );
}

/**
 * Whether the component is starting, or started so recently that it can't be expected to have renewed its lease. A
 * start before the last renewal doesn't count.
 */
function hasJustStarted(node: ReachableNode, role: ComponentRole, silentSeconds = Infinity): boolean {
  const { state, startedAt } = node.controlPlane?.components.find((component) => component.role === role) ?? {};
  const ageSeconds = secondsSinceStart(node, startedAt);
  return state === 'starting' || ageSeconds < Math.min(startupGraceSeconds, silentSeconds);
}

function expiredLeaseFinding({ role, holder, silentSeconds, nodes }: ExpiredLeader): Finding {
  const effect = role === 'kube-scheduler' ? 'new pods stay Pending' : 'no pods are created or replaced';
  const targetNode = nodes.find((node) => node === holder) ?? nodes[0] ?? '';
  return {
    severity: 'warning',
    rule: 'lease-expired',
    what: `${componentDisplayName({ name: role, role })} does not renew its lease, so ${effect}`,
    where: nodes,
    component: role,
    evidence: [
      silentSeconds === undefined
        ? 'it has never taken the lease'
        : `${holder ?? 'it'} last renewed the lease ${formatAge(silentSeconds * 1000)} ago`,
    ],
    commands: [
      { args: ['logs', targetNode, role, '--tail', '30'] },
      {
        when: 'if the log shows no cause',
        on: targetNode,
        note: 'restart it',
        run: quotedCommand`kill -KILL $(pidof ${role})`,
      },
    ],
  };
}

function offlineWorkersFinding(workers: readonly SilentKubelet[]): Finding {
  const finding = silentKubeletsFinding(workers);
  return {
    ...finding,
    severity: 'info',
    rule: 'workers-offline',
    what: `${workers.length === 1 ? '1 worker is' : `${workers.length} workers are`} offline: ${listFirstNames(finding.where, maxListedNames)}`,
    commands: [{ when: 'if a machine is gone for good', run: 'kubectl delete node NAME' }],
  };
}

/**
 * The finding for kubelets that don't report. Lists control-plane nodes first, then the nodes that stopped reporting
 * most recently.
 */
function silentKubeletsFinding(unsortedKubelets: readonly SilentKubelet[]): Finding {
  const kubelets = unsortedKubelets.toSorted(
    (a, b) => Number(b.isControlPlane) - Number(a.isControlPlane) || a.silentSeconds - b.silentSeconds,
  );
  const nodeNames = kubelets.map(({ node }) => node);
  const [targetNode = ''] = nodeNames;
  const removalSteps: Advice[] = kubelets.every(({ isControlPlane }) => isControlPlane)
    ? []
    : [{ when: 'if a machine is gone for good', run: 'kubectl delete node NAME' }];
  return {
    severity: 'warning',
    rule: 'kubelet-silent',
    what: `the kubelet on ${listFirstNames(nodeNames, maxListedNames)} does not report to the API server`,
    where: nodeNames,
    evidence: kubelets
      .slice(0, maxListedNames)
      .map(({ node, silentSeconds }) => `${node} last reported ${formatAge(silentSeconds * 1000)} ago`),
    commands: [
      { intent: 'read-kubelet-log', on: targetNode, run: 'journalctl -u kubelet -n 30' },
      { when: 'if the log shows no cause', on: targetNode, run: restartKubeletCommand() },
      ...removalSteps,
    ],
  };
}
