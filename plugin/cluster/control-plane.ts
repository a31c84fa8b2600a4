/**
 * Checks the control-plane components that `kubectl` depends on, and finds the first broken one in each node's
 * dependency chain.
 */
import { controlPlaneApi } from '../../core/api/routes/control-plane.ts';
import { withoutUnblamedEdit } from '../../core/base/protocol/blame.ts';
import {
  isComponentUp,
  isUnstable,
  type Component,
  type ComponentRole,
  type ControlPlaneReport,
  isMisconfigured,
} from '../../core/base/protocol/control-plane.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../connect/agent/connection.ts';
import type { InspectedNode } from './cluster.ts';
import { busyAgentTimeoutMs } from './inspect.ts';

/** @throws {Failure} if the request fails, or the caller isn't an administrator. */
export function fetchControlPlaneReport(
  connection: ClusterConnection,
  node: string,
  signal: AbortSignal,
): Promise<ControlPlaneReport> {
  const request = { ...controlPlaneApi.report.request(), timeoutMs: busyAgentTimeoutMs };
  return askAgent(connection, getNodeByName(connection, node), request, signal);
}

/** The report without the edits that no error and no failed check names. */
export function withBlamedEditsOnly(report: ControlPlaneReport): ControlPlaneReport {
  return { ...report, components: report.components.map(withoutUnblamedEdit) };
}

/**
 * The result of `firstBrokenComponents`, followed by the components whose own files are wrong. We fix those files even
 * while a dependency is down, because certificate, address and data repairs need to read and edit them.
 */
export function rootCauseComponents(report: ControlPlaneReport, hasEtcd: boolean): Component[] {
  const firstBroken = firstBrokenComponents(report, hasEtcd);
  if (report.renamedTo !== undefined || firstBroken.some(({ role }) => role === 'runtime')) return firstBroken;
  // If the node's etcd may be running outside the cluster, don't fix the other components yet: the API server would
  // then serve the wrong data.
  const mayServeWrongData =
    !hasEtcd &&
    !report.components.some(
      (component) => component.role === 'etcd' && component.state !== 'working' && component.state !== 'unknown',
    );
  const hasLostFile = ({ earlier, faults }: Component) =>
    earlier !== undefined && faults.some(({ kind }) => kind === 'file-missing');
  const misconfiguredComponents = report.components.filter(
    (component) =>
      (isMisconfigured(component) || hasLostFile(component)) &&
      component.role !== 'load-balancer' &&
      (component.role === 'etcd' || !mayServeWrongData),
  );
  return [...new Set([...firstBroken, ...misconfiguredComponents])];
}

/**
 * The components that are broken although all their dependencies work. If etcd is down and its configuration doesn't
 * explain why, it is omitted here and diagnosed by the member rules.
 * @param hasEtcd whether the node's API server has a working etcd.
 */
export function firstBrokenComponents(report: ControlPlaneReport, hasEtcd: boolean): Component[] {
  // Some components are up right now, but keep getting killed. Collect these separately, so that they don't hide a
  // component that is down.
  const unstableComponents = report.components
    .filter((component) => isComponentUp(component) && isUnstable(component))
    .filter(({ role }) => hasEtcd || ['runtime', 'kubelet', 'etcd'].includes(role));
  const components = [...firstComponentsDown(report, hasEtcd), ...unstableComponents];
  const firstMismatch = components.find(({ cgroupMismatch }) => cgroupMismatch !== undefined);
  return components.filter((component) => component.cgroupMismatch === undefined || component === firstMismatch);
}

function firstComponentsDown({ components, renamedTo, endpoint }: ControlPlaneReport, hasEtcd: boolean): Component[] {
  const findBroken = (...roles: ComponentRole[]) =>
    components.filter(
      (component) =>
        roles.includes(component.role) &&
        !isComponentUp(component) &&
        (component.state !== 'unknown' || component.faults.length > 0),
    );
  const [brokenSupervisor] = findBroken('runtime', 'kubelet');
  if (brokenSupervisor !== undefined) return [brokenSupervisor];
  if (renamedTo !== undefined) return [];
  const [brokenEtcd] = findBroken('etcd');
  if (brokenEtcd !== undefined) {
    const isRejected = brokenEtcd.state === 'stopped' && brokenEtcd.error !== undefined;
    return brokenEtcd.faults.length > 0 ||
      isMisconfigured(brokenEtcd) ||
      brokenEtcd.earlier !== undefined ||
      isRejected ||
      isUnstable(brokenEtcd) ||
      isStarting(brokenEtcd)
      ? [brokenEtcd]
      : [];
  }
  if (!hasEtcd) return [];
  const loadBalancers = endpoint?.why === undefined ? [] : findBroken('load-balancer');
  const brokenByLayer = [
    findBroken('kube-apiserver'),
    loadBalancers,
    findBroken('kube-controller-manager', 'kube-scheduler'),
  ];
  return brokenByLayer.find(({ length }) => length > 0) ?? [];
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

/** Whether either of the agent's two probes found the API server ready. On a busy node, one of them may time out. */
export function hasReadyApiServer({ details, controlPlane }: InspectedNode): boolean {
  return (
    details?.apiServer?.state === 'ready' ||
    controlPlane?.components.some((component) => component.role === 'kube-apiserver' && isComponentUp(component)) ===
      true
  );
}
