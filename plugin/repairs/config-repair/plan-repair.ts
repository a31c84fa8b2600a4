/** Builds a plan that restores a component's previous files, and starts the component. Pure. */
import { posix } from 'node:path';
import { mayHaveUnmountedData, whyUnsafeToStart } from '../../../core/cluster/view/hazards.ts';
import { hasQuorumNow } from '../../../core/cluster/view/view.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, refusalFailure, formatFailureSummary, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeAssumption } from '../../../core/cluster/operation/assumptions.ts';
import { type NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import type { Step, StepOfKind } from '../../../core/cluster/operation/steps.ts';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import {
  type Component,
  type ComponentFault,
  type ControlPlaneReport,
  type FileChange,
  isUnstable,
  rejectsSettings,
  isComponentHealthy,
} from '../../../core/base/protocol/control-plane.ts';
import { leaderRoles } from '../../../core/base/protocol/kubernetes-health.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { restartKubeletCommand } from '../../../core/base/text/shell.ts';
import { isStarting, componentDisplayName } from '../../cluster/control-plane.ts';
import { withPreconditions, sameMemberAssumptions } from '../../operation/assumptions.ts';
import {
  createPhase,
  mutatingPhaseOptions,
  stopGracePeriodSeconds,
  withOperationStashPath,
  planHeader,
} from '../../operation/plan-parts.ts';
import { combineRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import { findStartHazards } from '../../safety/start-guard.ts';
import type { StartPlanInput } from '../member/plan-start.ts';
import { withApiServerPaused } from '../pause-api-server.ts';
import { hasDamagedData, hasUnusableData } from '../unusable-data.ts';
import { revertBlockerTexts, faultText } from './explain.ts';

/** Faults that remain when a component's earlier files are put back. */
const faultsOutsideConfig = new Set<ComponentFault['kind']>([
  'masked',
  'second-manifest',
  'port-blocked',
  'cache-ahead',
]);

/** Whether the component is an API server that has an outdated cache and can safely be restarted. */
export function hasOnlyOutdatedCache({ faults, earlier, hasPendingEdit }: Component): boolean {
  return (
    faults.length > 0 &&
    faults.every(({ kind }) => kind === 'cache-ahead') &&
    earlier === undefined &&
    hasPendingEdit !== true
  );
}

/** Whether the repair has to stop a component that is running. */
export function needsRestart(component: Component): boolean {
  return component.outdatedKubeconfig !== undefined || hasOnlyOutdatedCache(component);
}

/** Why only a person can repair this component. Undefined if a repair is worth trying. */
export function whyNotRepairable(component: Component): string | undefined {
  const { state, faults, earlier: lastWorkingConfig } = component;
  if (isStarting(component)) return 'it is still starting';
  if (hasOnlyOutdatedCache(component)) return undefined;
  if (lastWorkingConfig !== undefined && lastWorkingConfig.barriers.length > 0) {
    return lastWorkingConfig.barriers.map((barrier) => revertBlockerTexts[barrier]).join('; ');
  }
  const remainingFaults = faults.filter(({ kind }) => lastWorkingConfig === undefined || faultsOutsideConfig.has(kind));
  if (remainingFaults.length > 0) return remainingFaults.map(faultText).join('; ');
  if (lastWorkingConfig !== undefined) {
    return predatesEdit(component) ? 'it has not been restarted since its files changed' : undefined;
  }
  if (component.proposedEdit !== undefined || component.outdatedKubeconfig !== undefined) return undefined;
  if (isUnstable(component)) return 'a restart would not remove the cause, and no edit is known to be to blame';
  // An unready component may only be overloaded, and a restart would make that worse.
  if (state === 'unready') return 'it is running, and no change to its files is known';
  return rejectsSettings(component) || component.wouldFailAgain === true
    ? 'it rejects its configuration, and no earlier version is known'
    : undefined;
}

/**
 * Whether the running process started before its files were edited. If so, the edits can't have caused its current
 * state. We allow a margin of one second, because systemd may report a start time that much too early.
 */
function predatesEdit({ state, faults, earlier, startedAt = '' }: Component): boolean {
  const changedAfterStart = ({ now }: FileChange) => Date.parse(now?.changedAt ?? '') > Date.parse(startedAt) + 1_000;
  return state === 'unready' && faults.length === 0 && earlier?.changes.every(changedAfterStart) === true;
}

/** @throws {Failure} exit code 5, with every reason. */
export function planRepair(input: RepairPlanInput): Plan {
  const { id, targetState, nodeStates, component, report } = input;
  const { node } = targetState;
  assertRepairable(input);
  const podsToStop = etcdPodsToKeepStopped(input).map((pod) => withOperationStashPath(id, pod));
  const plannedFiles = filesToPutBack(component, id);
  const staysDown =
    (component.role === 'etcd' && podsToStop.length > 0) ||
    (plannedFiles.length > 0 && (input.isBlocked === true || hasOtherEtcdFault(input)));
  const changes = { podsToStop, plannedFiles, staysDown };
  const phases = repairPhases(input, changes);
  const editedFiles = plannedFiles.flatMap(({ path, sha256 }) => (sha256 === undefined ? [] : { path, sha256 }));
  const configAssumptions: NodeAssumption[] = [
    { node, assumes: { that: 'fence' } },
    { node, assumes: { that: 'configuration', files: editedFiles } },
  ];
  const dataAssumptions =
    podsToStop.length === 0 && etcdToStart(input) === undefined ? [] : sameMemberAssumptions(targetState);
  return {
    ...planHeader('config-repair', `repair ${componentDisplayName(component)} on ${node}`, input),
    // Leave out nodes whose agent didn't report its data, so that their trouble doesn't block this repair. If an
    // operation is stalled, include only the target, because that operation already locks the other nodes.
    nodes: (report.stalledOperation === undefined ? nodeStates : [targetState])
      .flatMap((state) =>
        state.node === targetState.node || (state.fencedBy === undefined && state.data !== undefined)
          ? [state.node]
          : [],
      )
      .sort(),
    ...(etcdToStart(input) === undefined || hasQuorumNow(input.view, nodeStates) ? {} : { beganWithoutQuorum: true }),
    phases: withPreconditions(phases, (_, index) => (index === 0 ? [...configAssumptions, ...dataAssumptions] : [])),
    aftermath: repairFollowUps(input, changes),
  };
}

function assertRepairable(input: RepairPlanInput): void {
  const { targetState, nodeStates, component, report } = input;
  const what = `${componentDisplayName(component)} cannot be repaired automatically`;
  const isEditUntried =
    hasOtherEtcdFault(input) &&
    component.state === 'exiting' &&
    component.faults.length === 0 &&
    !rejectsSettings(component);
  const why = isEditUntried ? 'its data or certificates must be repaired first' : whyNotRepairable(component);
  const refusals = [
    ...nodeStates
      .filter(({ openOperation }) => openOperation !== report.stalledOperation)
      .flatMap(openOperationRefusals),
    ...(why === undefined
      ? etcdHazardRefusals(input)
      : [
          refusalFailure({
            reason: 'not-repairable',
            node: targetState.node,
            what,
            why,
            next: advise`$ kubectl etcd doctor`,
          }),
        ]),
  ];
  if (refusals.length > 0) throw combineRefusals(what, refusals);
}

/** Whether the component is an etcd that also has damaged data or an expired certificate. */
function hasOtherEtcdFault({ component, targetState }: RepairPlanInput): boolean {
  if (component.role !== 'etcd') return false;
  return hasDamagedData(targetState) || targetState.obstacles.some(({ reason }) => reason === 'certificate-expired');
}

interface RepairChanges {
  readonly podsToStop: Workload[];
  readonly plannedFiles: StepOfKind<'put-back-files'>['files'];
  /** Set if the component needs another repair before it can start. */
  readonly staysDown: boolean;
}

function repairPhases(
  input: RepairPlanInput,
  { podsToStop, plannedFiles, staysDown }: RepairChanges,
): readonly Phase[] {
  const { id, targetState, component, report } = input;
  const { runsAs } = component;
  const startsEtcdField = omitUndefined({ startsEtcdOn: etcdToStart(input) && targetState.etcd?.dataDir });
  const phases: Phase[] = [];
  const addPhase = (name: string, what: string, step: Step) =>
    phases.push(createPhase(name, what, [{ node: targetState.node, does: step }], mutatingPhaseOptions));

  if (podsToStop.length > 0) {
    addPhase('keep-stopped', 'etcd, which has no usable data', {
      kind: 'stop',
      workloads: podsToStop,
      graceSeconds: stopGracePeriodSeconds,
      startsAgain: false,
      ...(component.role === 'runtime' && { withoutRuntime: true }),
    });
  }
  if (plannedFiles.length > 0) {
    const stashPathByFile = new Map(
      podsToStop.flatMap((pod) => (pod.by === 'static-pod' ? [[pod.file, pod.aside]] : [])),
    );
    const files = plannedFiles.map((file) => ({ ...file, path: stashPathByFile.get(file.path) ?? file.path }));
    const fileNames = files.map(({ path }) => posix.basename(path)).join(', ');
    addPhase(component.proposedEdit === undefined ? 'put-back' : 'edit', fileNames.slice(0, 200), {
      kind: 'put-back-files',
      ...startsEtcdField,
      component: component.name,
      files,
      reloadsUnits: runsAs.by === 'systemd',
    });
  }
  if (!staysDown) {
    const runningField = needsRestart(component) ? { isRunning: true } : {};
    addPhase('start', componentDisplayName(component), {
      kind: 'start-component',
      ...startsEtcdField,
      ...runningField,
      runsAs,
    });
  }
  for (const controller of controllersToRestart(input)) {
    addPhase(
      controller.role.replace('kube', 'restart'),
      `${componentDisplayName(controller)}, which has cached the same data`,
      { kind: 'start-component', isRunning: true, runsAs: controller.runsAs },
    );
  }
  const mayWaitForApiServer = component.role === 'etcd' && !staysDown && hasHangingApiServer(report);
  return mayWaitForApiServer ? withApiServerPaused(id, targetState, phases) : phases;
}

function repairFollowUps(
  { targetState: { node }, component, report }: RepairPlanInput,
  { podsToStop, plannedFiles, staysDown }: RepairChanges,
): NonNullable<Plan['aftermath']> {
  const followUps: NonNullable<Plan['aftermath']> = [];
  if (hasOnlyOutdatedCache(component)) {
    followUps.push({
      what: 'restart the kubelets and your own controllers, which may have cached the same outdated data',
    });
  }
  if (podsToStop.length > 0 || staysDown) {
    followUps.push({
      what: `${podsToStop.length === 0 ? componentDisplayName(component) : 'etcd'} on ${node} needs another repair before it can run`,
      next: advise`$ kubectl etcd doctor --fix`,
    });
  }
  if (report.stalledOperation !== undefined) {
    followUps.push({
      what: 'finish the open operation',
      next: advise`$ kubectl etcd operation resume ${report.stalledOperation}`,
    });
  }
  const keptVersion = component.proposedEdit === undefined ? 'your edit' : 'the previous version';
  for (const { path, aside: backupPath, sha256 } of plannedFiles) {
    if (sha256 !== undefined) followUps.push({ what: `${keptVersion} of ${path} is kept on ${node} as ${backupPath}` });
  }
  if (component.isDisabled === true) {
    followUps.push({
      what: `on ${node}, make ${componentDisplayName(component)} start at boot`,
      next: advise`$ systemctl enable ${component.name}`,
    });
  }
  return followUps;
}

function controllersToRestart({ component, report }: RepairPlanInput): Component[] {
  if (!hasOnlyOutdatedCache(component)) return [];
  return report.components.filter(
    (component) =>
      leaderRoles.some((role) => role === component.role) &&
      isComponentHealthy(component) &&
      component.hasPendingEdit !== true,
  );
}

/** Whether the API server is running but not ready, and has no fault or edit that could keep it from starting again. */
function hasHangingApiServer({ components, stalledOperation }: ControlPlaneReport): boolean {
  const server = components.find(({ role }) => role === 'kube-apiserver');
  if (stalledOperation !== undefined || server?.state !== 'unready') return false;
  return server.faults.length === 0 && server.earlier === undefined && server.hasPendingEdit !== true;
}

function filesToPutBack({ earlier, proposedEdit }: Component, id: string): StepOfKind<'put-back-files'>['files'] {
  return (proposedEdit === undefined ? (earlier?.changes ?? []) : [proposedEdit]).map(({ path, now, before }) => ({
    path,
    // Keep the edited file in a hidden subfolder. The kubelet and systemd ignore this path, even inside a folder from
    // which they load every file.
    aside: posix.join(posix.dirname(path), '.kubectl-etcd', id, `${posix.basename(path)}.edited`),
    ...omitUndefined({
      sha256: now?.sha256,
      before: before && {
        sha256: before.sha256,
        mode: before.mode,
        uid: before.uid,
        gid: before.gid,
        ...omitUndefined({ copy: before.copy }),
      },
    }),
  }));
}

/**
 * The input for planning a repair. Here, `targetState` describes the node as if it had the manifest that etcd would
 * start from.
 */
export interface RepairPlanInput extends StartPlanInput {
  readonly report: ControlPlaneReport;
  readonly component: Component;
  /**
   * Set if something that the component depends on is down. We can then correct the component's files, but can't start
   * it.
   */
  readonly isBlocked?: boolean;
}

/** Returns the etcd component if the repair may cause it to start, and otherwise undefined. */
function etcdToStart(input: RepairPlanInput): Component | undefined {
  return etcdPodsToKeepStopped(input).length === 0 ? affectedEtcd(input) : undefined;
}

/**
 * The etcd pods that the repair must keep stopped because etcd's data is unusable. We can't simply refuse the repair,
 * because repairing the data needs a working kubelet and manifest. Includes copies of the manifest, which the kubelet
 * would run too.
 */
function etcdPodsToKeepStopped(input: RepairPlanInput): Workload[] {
  const { targetState, nodeStates, view } = input;
  const etcd = affectedEtcd(input);
  const pods = targetState.workloads.filter(
    (workload) => workload.component === 'etcd' && workload.by === 'static-pod',
  );
  if (etcd === undefined || targetState.openOperation !== undefined) return [];
  if (!hasUnusableData(targetState) || nonBlockingDamageReasons.has(targetState.noRaft?.reason)) return [];
  const hasFault = (faultKind: ComponentFault['kind']) => etcd.faults.some(({ kind }) => kind === faultKind);
  // Don't stop an etcd whose data may still exist. For example, a running etcd may hold the last copy of deleted files.
  const mayHaveData =
    etcd.state === 'working' || mayHaveUnmountedData(targetState.data) || hasFault('data-not-mounted');
  const canStop = !targetState.obstacles.some(({ reason }) => reason === 'runtime-without-pods');
  // A missing manifest needn't be repaired here if the node can rejoin, because a rejoin writes a new manifest.
  const canRejoin = hasFault('manifest-missing') && hasQuorumNow(view, nodeStates);
  return canStop && !mayHaveData && !canRejoin ? pods : [];
}

/**
 * The etcd component that this repair affects, if any. Repairing the kubelet or the runtime affects etcd too, because
 * it starts every static pod.
 */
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

function etcdHazardRefusals(input: RepairPlanInput): Failure[] {
  const dataRefusals = unsafeStartRefusals(input);
  return dataRefusals.length > 0
    ? dataRefusals
    : [...pendingEditRefusals(input), ...probeEditRefusals(input), ...secondClusterRefusals(input)];
}

/**
 * Refuses to edit the startup probe of an etcd that has come up in the meantime. The agent keeps reporting a restart
 * loop for a while after that, unless it sees the startup probe pass.
 */
function probeEditRefusals({ targetState: { node, status }, component }: RepairPlanInput): Failure[] {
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

/**
 * Refuses to start the kubelet if etcd's manifest has changed since etcd started. Containers keep running without their
 * kubelet, but a returning kubelet replaces or stops those whose manifests have changed.
 */
function pendingEditRefusals({ targetState: { node }, report, component }: RepairPlanInput): Failure[] {
  const etcd = report.components.find(({ role }) => role === 'etcd');
  if (component.role !== 'kubelet' || etcd?.hasPendingEdit !== true) return [];
  return [
    refusalFailure({
      reason: 'not-repairable',
      node,
      what: 'the kubelet would restart or stop the running etcd',
      why: "etcd's manifest has been edited or moved since etcd started",
      next: advise`on ${node}, check etcd's manifest; if it is correct, start the kubelet yourself:\n$ ${restartKubeletCommand()}`,
    }),
  ];
}

function secondClusterRefusals(input: RepairPlanInput): Failure[] {
  const { targetState, nodeStates } = input;
  const { node } = targetState;
  if (etcdToStart(input) === undefined) return [];
  const rivalNodes = findStartHazards([targetState], input.view).get(node)?.rivals ?? [];
  return nodeStates
    .filter((state) => rivalNodes.includes(state.node))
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

function unsafeStartRefusals(input: RepairPlanInput): Failure[] {
  const { targetState, component } = input;
  const etcd = etcdToStart(input);
  const why = etcd && whyEtcdMustNotStart(etcd, input);
  if (etcd === undefined || why === undefined) return [];
  const { node } = targetState;
  const isDataAtFault = hasUnusableData(targetState) || whyUnsafeToStart(node, input.view) !== undefined;
  const etcdAdvice =
    isDataAtFault && input.view.observations.length > 1
      ? advise`if the other members have a quorum, copy their data:\n$ kubectl etcd member rejoin ${node}`
      : advise`$ kubectl etcd doctor`;
  const keepStoppedAdvice = advise`on ${node}, keep etcd from starting, and then try again:\n$ mv ${etcd.source ?? ''} /etc/kubernetes/`;
  const repairAdvice = component === etcd ? etcdAdvice : keepStoppedAdvice;
  const next = mayHaveUnmountedData(targetState.data) ? 'mount the disk, and try again' : repairAdvice;
  const what = 'the repair would start etcd, which is not safe';
  return [
    refusalFailure({
      reason: 'member-not-startable',
      node,
      what,
      why,
      next: targetState.noRaft?.reason === 'data-in-use' ? targetState.noRaft.next : next,
    }),
  ];
}

/**
 * Kinds of data damage that don't block a config repair, because etcd just exits without changing the damaged files.
 * Repairing that damage needs a working kubelet and manifest first.
 */
const nonBlockingDamageReasons = new Set<Reason | undefined>(['not-a-database', 'snapshot-damaged', 'wal-damaged']);

function whyEtcdMustNotStart({ faults }: Component, { targetState, view }: RepairPlanInput): string | undefined {
  const mountFault = faults.find(({ kind }) => kind === 'data-not-mounted');
  if (mountFault !== undefined) return faultText(mountFault);
  if (mayHaveUnmountedData(targetState.data)) return `nothing is mounted at ${targetState.data?.missingMount ?? ''}`;
  if (targetState.etcd?.initial?.forcesNewCluster === true) return 'it has --force-new-cluster';
  // If etcd answers, it is already running, so the hazards of starting it don't apply.
  if (targetState.status !== undefined) return undefined;
  const hazard = findStartHazards([targetState], view).get(targetState.node);
  if (hazard?.kind === 'no-data') return hazard.why;
  // Ignore the `second-cluster` hazard here. `secondClusterRefusals` reports it, with different advice.
  return whyDataUnusable(targetState) ?? (hazard?.kind === 'second-cluster' ? undefined : hazard?.why);
}

function whyDataUnusable({ raft, noRaft, noEtcd }: NodeState): string | undefined {
  if (raft !== undefined || nonBlockingDamageReasons.has(noRaft?.reason)) return undefined;
  return formatFailureSummary(noRaft ?? noEtcd) || 'its data cannot be read';
}
