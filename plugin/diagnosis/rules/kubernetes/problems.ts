/** Decides which of the problems that the nodes' checks have found are worth a finding. */
import { posix } from 'node:path';
import { isComponentHealthy, type ComponentRole } from '../../../../core/base/protocol/control-plane.ts';
import type { KubernetesProblem } from '../../../../core/base/protocol/kubernetes-health.ts';
import { reachableNode, reachableNodes, type Cluster, type ReachableNode } from '../../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../../cluster/control-plane.ts';
import { allCertificates, certificateProblems } from '../../../cluster/certificate-problems.ts';
import type { Finding, Rule } from '../../finding.ts';
import { apiEndpointDownRule } from '../control-plane/address.ts';
import { componentOn, findingsFor } from './problem-findings.ts';
import { healthReports, secondsSinceStart, checksIn } from '../../../cluster/kubernetes-reports.ts';
import { findMissingServerNames } from './server-names.ts';

/**
 * How long after a component starts before we report its problems. A kubelet retries its registration, and an API
 * server updates its Service, at least every ten seconds.
 */
const settleSeconds = 20;

/** Returns the findings of the named check, or of all checks if none is named. */
export function findKubernetesProblems(cluster: Cluster, check?: string): Finding[] {
  return healthReports(cluster).flatMap((report) => {
    const node = reachableNode(cluster, report.node);
    return checksIn(report)
      .flatMap(({ name, problems }) => (name === (check ?? name) ? problems : []))
      .flatMap((problem) =>
        node === undefined || isExplained(problem, node, cluster) ? [] : findingsFor(problem, node, cluster),
      );
  });
}

/**
 * Whether a check found a problem that `isExplained` keeps out of the findings. Stalled work counts only if it was
 * already queued before we began waiting.
 */
export function hasExcusedProblem(cluster: Cluster, waitedSeconds: number): boolean {
  return reachableNodes(cluster).some((node) =>
    node.kubernetes?.checks?.some(({ problems }) =>
      problems.some(
        (problem) =>
          (problem.kind !== 'stalled' || problem.waitedSeconds > waitedSeconds) && isExplained(problem, node, cluster),
      ),
    ),
  );
}

/** Reports the problems that the nodes' checks found, merging the same problem on several nodes into one finding. */
export const kubernetesProblemsRule: Rule = (cluster) => {
  const findings = [...findMissingServerNames(cluster), ...findKubernetesProblems(cluster)];
  return [...Map.groupBy(findings, ({ what }) => what).values()].flatMap((group) =>
    group
      .slice(0, 1)
      .map((firstFinding) => ({
        ...firstFinding,
        where: [...new Set(group.flatMap(({ where }) => where))],
        evidence: [...new Set(group.flatMap(({ evidence }) => evidence))],
        commands: group.filter(({ where }) => where[0] === firstFinding.where[0]).flatMap(({ commands }) => commands),
      })),
  );
};

/** Whether another rule reports the cause, or a component has had no time to act. */
function isExplained(problem: KubernetesProblem, node: ReachableNode, cluster: Cluster): boolean {
  const isUnsettled = (...roles: ComponentRole[]) => roles.some((role) => !hasSettled(role, node));
  const hasBadCertificate = (...roles: string[]) =>
    allCertificates(node.details)
      .filter(({ role }) => roles.includes(role))
      .flatMap((report) => certificateProblems(report, cluster.nowMs))
      .some(({ trouble }) => trouble !== 'soon');
  if (problem.kind === 'login') {
    const { holder, trouble: problemKind, file } = problem;
    if (holder !== 'admin' && (componentOn(node, holder)?.faults ?? []).length > 0) return true;
    if (problemKind === 'unreachable') {
      return (
        cluster.nodes.some((node) => !hasReadyApiServer(node) && node.details?.apiServer !== undefined) ||
        cluster.unreachableNodes.size > 0 ||
        isUnsettled('load-balancer') ||
        [apiEndpointDownRule(cluster)].flat().length > 0
      );
    }
    return hasBadCertificate(
      'apiserver',
      'kubernetes-ca',
      holder === 'kubelet' ? 'kubelet-client' : posix.basename(file),
    );
  }
  if (problem.kind === 'node') {
    return (
      isUnsettled('runtime', 'kubelet', 'kube-apiserver') ||
      node.controlPlane?.renamedTo !== undefined ||
      hasBadCertificate('apiserver-kubelet-client', 'kubelet-client')
    );
  }
  if (problem.kind === 'stalled') {
    const { component } = problem;
    const { leaders = [], silentKubelets = [], writes = [] } = node.kubernetes ?? {};
    const { state = 'no-election', heldSeconds = Infinity } = leaders.find(({ role }) => role === component) ?? {};
    return (
      isUnsettled('kube-apiserver', component) ||
      state === 'expired' ||
      Math.min(heldSeconds, problem.waitedSeconds) < settleSeconds ||
      (component === 'kubelet' && silentKubelets.some((kubelet) => kubelet.node === node.name)) ||
      writes.some(({ result }) => result === 'failed' || result === 'slow')
    );
  }
  return problem.kind === 'service' && isUnsettled('kube-apiserver');
}

function hasSettled(role: ComponentRole, node: ReachableNode): boolean {
  const component = componentOn(node, role);
  if (component === undefined || component.state === 'unknown') return true;
  const ageSeconds = secondsSinceStart(node, component.startedAt);
  return isComponentHealthy(component) && !(ageSeconds < settleSeconds);
}
