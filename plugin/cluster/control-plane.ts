/** The programs that `kubectl` needs on each node, and the first of them that is broken. */
import {
  controlPlanePath,
  controlPlaneReport,
  isComponentUp,
  isUnstable,
  type Component,
  type ComponentRole,
  type ControlPlaneReport,
  isMisconfigured,
} from '../../core/protocol/control-plane.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../connect/agent/connection.ts';
import type { InspectedNode } from './cluster.ts';
import { busyAgentTimeoutMs } from './inspect.ts';

/** @throws {Failure} also if the agent is too old, or the caller is no administrator. */
export function fetchControlPlaneReport(
  connection: ClusterConnection,
  node: string,
  signal: AbortSignal,
): Promise<ControlPlaneReport> {
  const request = { target: controlPlanePath.report, schema: controlPlaneReport, withinMs: busyAgentTimeoutMs };
  return askAgent(connection, getNodeByName(connection, node), request, signal);
}

/**
 * The first broken links, and then the components whose own files are wrong. Those files are corrected even while
 * something below is down, because the repairs of certificates, addresses and data read and edit them.
 */
export function rootCauseComponents(report: ControlPlaneReport, hasEtcd: boolean): Component[] {
  const first = firstBrokenLinks(report, hasEtcd);
  if (report.renamedTo !== undefined || first.some(({ role }) => role === 'runtime')) return first;
  // An etcd that runs apart from the cluster must not get an API server.
  const mayServeWrongData =
    !hasEtcd &&
    !report.components.some((each) => each.role === 'etcd' && each.state !== 'working' && each.state !== 'unknown');
  const hasLostFile = ({ earlier, faults }: Component) =>
    earlier !== undefined && faults.some(({ kind }) => kind === 'file-missing');
  const misconfigured = report.components.filter(
    (each) =>
      (isMisconfigured(each) || hasLostFile(each)) &&
      each.role !== 'load-balancer' &&
      (each.role === 'etcd' || !mayServeWrongData),
  );
  return [...new Set([...first, ...misconfigured])];
}

/**
 * The components that are broken although everything they depend on works. An etcd that is down for no reason in its
 * configuration is left to the rules about members.
 * @param hasEtcd whether the node's API server has an etcd that serves.
 */
export function firstBrokenLinks(report: ControlPlaneReport, hasEtcd: boolean): Component[] {
  // A component that is up between two kills must not hide one that is down.
  const unstable = report.components
    .filter((each) => isComponentUp(each) && isUnstable(each))
    .filter(({ role }) => hasEtcd || ['runtime', 'kubelet', 'etcd'].includes(role));
  const all = [...firstLinksDown(report, hasEtcd), ...unstable];
  const first = all.find(({ cgroupMismatch }) => cgroupMismatch !== undefined);
  return all.filter((each) => each.cgroupMismatch === undefined || each === first);
}

function firstLinksDown({ components, renamedTo, endpoint }: ControlPlaneReport, hasEtcd: boolean): Component[] {
  const broken = (...roles: ComponentRole[]) =>
    components.filter(
      (each) =>
        roles.includes(each.role) && !isComponentUp(each) && (each.state !== 'unknown' || each.faults.length > 0),
    );
  const [base] = broken('runtime', 'kubelet');
  if (base !== undefined) return [base];
  if (renamedTo !== undefined) return [];
  const [etcd] = broken('etcd');
  if (etcd !== undefined) {
    const isRejected = etcd.state === 'stopped' && etcd.error !== undefined;
    return etcd.faults.length > 0 ||
      isMisconfigured(etcd) ||
      etcd.earlier !== undefined ||
      isRejected ||
      isUnstable(etcd) ||
      isStarting(etcd)
      ? [etcd]
      : [];
  }
  if (!hasEtcd) return [];
  const inFront = endpoint?.why === undefined ? [] : broken('load-balancer');
  const links = [broken('kube-apiserver'), inFront, broken('kube-controller-manager', 'kube-scheduler')];
  return links.find(({ length }) => length > 0) ?? [];
}

/** Whether it is too early to say that the component is broken. */
export function isStarting(component: Component): boolean {
  return component.state === 'starting' && component.faults.length === 0 && !isUnstable(component);
}

/** The component's name in a sentence. */
export function componentDisplayName({ name, role }: Pick<Component, 'name' | 'role'>): string {
  if (role === 'kube-apiserver') return 'the API server';
  return role.startsWith('kube') ? `the ${role.replace('kube-', '')}` : name;
}

/** The agent asks twice. On a busy node, either request may time out. */
export function hasReadyApiServer({ details, controlPlane }: InspectedNode): boolean {
  return (
    details?.apiServer?.state === 'ready' ||
    controlPlane?.components.some((each) => each.role === 'kube-apiserver' && isComponentUp(each)) === true
  );
}
