/** The harm that a repair could do by starting or restarting etcd. Pure. */
import { mayHaveUnmountedData } from '../../../core/cluster-view/hazards.ts';
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { advise, formatFailureSummary, refusalFailure, type Failure } from '../../../core/failure.ts';
import { type NodeState, agentCan } from '../../../core/operation/messages.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import type { Component, ControlPlaneReport, ComponentFault } from '../../../core/protocol/control-plane.ts';
import type { Reason } from '../../../core/reasons.ts';
import { findStartHazards } from '../../safety/start-guard.ts';
import type { StartPlanInput } from '../member/plan-start.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { faultText } from './explain.ts';

/** `own` is the node's state with the manifest that etcd would start from. */
export interface RepairPlanInput extends StartPlanInput {
  readonly report: ControlPlaneReport;
  readonly component: Component;
  /** Set if something below the component is down, so that only its files can be corrected now. */
  readonly isBlocked?: boolean;
}

/** etcd, if the repair may start it. */
export function etcdToStart(facts: RepairPlanInput): Component | undefined {
  return etcdToHold(facts).length === 0 ? affectedEtcd(facts) : undefined;
}

/**
 * etcd's pod, if the repair must keep it stopped because its data is unusable. Refusing would be a dead end: the repairs
 * for data need a working kubelet and manifest. Includes copies of the manifest, which the kubelet would run too.
 */
export function etcdToHold(facts: RepairPlanInput): Workload[] {
  const { own, component, nodeStates, view } = facts;
  const etcd = affectedEtcd(facts);
  const pods = own.workloads.filter((each) => each.component === 'etcd' && each.by === 'static-pod');
  if (etcd === undefined || own.openOperation !== undefined) return [];
  if (!hasUnusableData(own) || harmlessDamage.has(own.noRaft?.reason)) return [];
  const hasFault = (wanted: ComponentFault['kind']) => etcd.faults.some(({ kind }) => kind === wanted);
  // A running etcd may have the last copy of deleted files.
  const mayHaveData = etcd.state === 'working' || mayHaveUnmountedData(own.data) || hasFault('data-not-mounted');
  const canStop =
    (component.role !== 'runtime' || agentCan(own, 'holdsWithoutRuntime')) &&
    !own.obstacles.some(({ reason }) => reason === 'runtime-without-pods');
  // A rejoin writes a new manifest.
  const canRejoin = hasFault('manifest-missing') && hasQuorumNow(view, nodeStates);
  return canStop && !mayHaveData && !canRejoin ? pods : [];
}

/** A kubelet or runtime starts every static pod. */
function affectedEtcd({ report, component }: RepairPlanInput): Component | undefined {
  if (component.role === 'etcd') return component;
  if (component.role !== 'runtime' && component.role !== 'kubelet') return undefined;
  return report.components.find(
    ({ role, runsAs, faults }) =>
      role === 'etcd' &&
      runsAs.by === 'static-pod' &&
      !faults.some(({ kind }) => kind === 'manifest-missing' || kind === 'file-invalid'),
  );
}

export function etcdHazardRefusals(facts: RepairPlanInput): Failure[] {
  const ofData = harmOfStartingEtcd(facts);
  return ofData.length > 0
    ? ofData
    : [...harmOfApplyingEdit(facts), ...harmOfEditingProbe(facts), ...harmOfSecondCluster(facts)];
}

/** A restart loop is still reported for a while after etcd has come up, unless the agent sees its startup probe pass. */
function harmOfEditingProbe({ own: { node, status }, component }: RepairPlanInput): Failure[] {
  if (component.proposedEdit === undefined || status === undefined) return [];
  return [
    refusalFailure({
      reason: 'not-repairable',
      node,
      what: 'changing the startup probe would restart the running etcd',
      why: 'it has finished starting, and would need as long again',
      next: advise`if the kubelet kills it again: $ kubectl etcd doctor --fix`,
    }),
  ];
}

/** Containers outlive their kubelet. When it returns, it replaces or stops those whose manifests have changed. */
function harmOfApplyingEdit({ own: { node }, report, component }: RepairPlanInput): Failure[] {
  const etcd = report.components.find(({ role }) => role === 'etcd');
  if (component.role !== 'kubelet' || etcd?.hasPendingEdit !== true) return [];
  return [
    refusalFailure({
      reason: 'not-repairable',
      node,
      what: 'the kubelet would restart or stop the running etcd',
      why: "etcd's manifest has been edited or moved since etcd started",
      next: advise`on ${node}, check etcd's manifest; if it is as you want it, start the kubelet yourself:\n$ systemctl restart kubelet`,
    }),
  ];
}

function harmOfSecondCluster(facts: RepairPlanInput): Failure[] {
  const { own, nodeStates } = facts;
  const { node } = own;
  if (etcdToStart(facts) === undefined) return [];
  const rivals = findStartHazards([own], facts.view).get(node)?.rivals ?? [];
  return nodeStates
    .filter((each) => rivals.includes(each.node))
    .map(({ node: rival, etcd }) =>
      refusalFailure({
        reason: 'member-not-startable',
        node,
        what: 'the repair would start etcd, and two clusters could then accept writes',
        why: `${rival} serves a separate cluster`,
        next: advise`on ${rival}, stop etcd, and then try again${etcd?.host === 'static-pod' ? advise`:\n$ mv ${etcd.source} /etc/kubernetes/` : ''}`,
      }),
    );
}

function harmOfStartingEtcd(facts: RepairPlanInput): Failure[] {
  const { own, component } = facts;
  const etcd = etcdToStart(facts);
  const why = etcd && whyEtcdMustNotStart(etcd, facts);
  if (etcd === undefined || why === undefined) return [];
  const { node } = own;
  const next = mayHaveUnmountedData(own.data)
    ? 'mount the disk, and try again'
    : component === etcd
      ? advise`if the other members have a quorum, copy their data:\n$ kubectl etcd member rejoin ${node}`
      : advise`on ${node}, keep etcd from starting, and then try again:\n$ mv ${etcd.source ?? ''} /etc/kubernetes/`;
  const what = 'the repair would start etcd, which is not safe';
  return [
    refusalFailure({
      reason: 'member-not-startable',
      node,
      what,
      why,
      next: own.noRaft?.reason === 'data-in-use' ? own.noRaft.next : next,
    }),
  ];
}

/** etcd exits on such files without changing them. The repairs for them need a kubelet and a manifest. */
const harmlessDamage = new Set<Reason | undefined>(['not-a-database', 'snapshot-damaged', 'wal-damaged']);

function whyEtcdMustNotStart({ faults }: Component, { own, view }: RepairPlanInput): string | undefined {
  const unmounted = faults.find(({ kind }) => kind === 'data-not-mounted');
  if (unmounted !== undefined) return faultText(unmounted);
  if (mayHaveUnmountedData(own.data)) return `nothing is mounted at ${own.data?.missingMount ?? ''}`;
  if (own.etcd?.initial?.forcesNewCluster === true) return 'it has --force-new-cluster';
  // An etcd that answers is running already.
  if (own.status !== undefined) return undefined;
  const hazard = findStartHazards([own], view).get(own.node);
  if (hazard?.kind === 'no-data') return hazard.why;
  // A second cluster has a refusal of its own, with other advice.
  return whyDataUnusable(own) ?? (hazard?.kind === 'second-cluster' ? undefined : hazard?.why);
}

function whyDataUnusable({ raft, noRaft, noEtcd }: NodeState): string | undefined {
  if (raft !== undefined || harmlessDamage.has(noRaft?.reason)) return undefined;
  return formatFailureSummary(noRaft ?? noEtcd) || 'its data cannot be read';
}
