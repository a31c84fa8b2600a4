/** Plans putting one component's earlier files back, and starting it. Pure. */
import { posix } from 'node:path';
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import type { NodeAssumption, Plan, Step, StepOfKind } from '../../../core/operation/plan.ts';
import {
  type Component,
  type ComponentFault,
  type ControlPlaneReport,
  type FileChange,
  isUnstable,
  rejectsSettings,
} from '../../../core/protocol/control-plane.ts';
import { isStarting, componentDisplayName } from '../../cluster/control-plane.ts';
import { withPreconditions, sameMemberAssumptions } from '../../operation/assumptions.ts';
import {
  createPhase,
  mutatingPhaseOptions,
  stopGracePeriodSeconds,
  withOperationStashPath,
} from '../../operation/plan-parts.ts';
import { combineRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import { withApiServerPaused } from '../pause-api-server.ts';
import { hasDamagedData } from '../unusable-data.ts';
import { type RepairPlanInput, etcdHazardRefusals, etcdToStart, etcdToHold } from './etcd-hazards.ts';
import { revertBlockerTexts, faultText } from './explain.ts';

/** Faults that remain when a component's earlier files are put back. */
const outsideItsFiles = new Set<ComponentFault['kind']>(['masked', 'second-manifest', 'port-blocked', 'cache-ahead']);

/** Why only a person can repair this component. Undefined if a repair is worth trying. */
export function whyNotRepairable(component: Component): string | undefined {
  const { state, faults, earlier } = component;
  if (isStarting(component)) return 'it is still starting';
  if (earlier !== undefined && earlier.barriers.length > 0)
    return earlier.barriers.map((each) => revertBlockerTexts[each]).join('; ');
  const lasting = faults.filter(({ kind }) => earlier === undefined || outsideItsFiles.has(kind));
  if (lasting.length > 0) return lasting.map(faultText).join('; ');
  if (earlier !== undefined)
    return predatesEdit(component) ? 'it has not been restarted since its files changed' : undefined;
  if (component.proposedEdit !== undefined || component.outdatedKubeconfig !== undefined) return undefined;
  if (isUnstable(component)) return 'a restart would not remove the cause, and no edit is known to be to blame';
  // It may only be overloaded, and a restart would make that worse.
  if (state === 'unready') return 'it is running, and no change to its files is known';
  return rejectsSettings(component) || component.wouldFailAgain === true
    ? 'it rejects its configuration, and no earlier version is known'
    : undefined;
}

/** Whether the running process is older than every edit, and so says nothing about them. A unit's start time may be a second early. */
function predatesEdit({ state, faults, earlier, startedAt = '' }: Component): boolean {
  const isLater = ({ now }: FileChange) => Date.parse(now?.changedAt ?? '') > Date.parse(startedAt) + 1_000;
  return state === 'unready' && faults.length === 0 && earlier?.changes.every(isLater) === true;
}

/** @throws {Failure} exit code 5, with every reason. */
export function planRepair(facts: RepairPlanInput): Plan {
  const { id, now, by, cluster, own, nodeStates, component, report } = facts;
  const { node } = own;
  const { name, runsAs, isDisabled } = component;
  const what = `${componentDisplayName(component)} cannot be repaired automatically`;
  const hasOtherFault =
    component.role === 'etcd' &&
    (hasDamagedData(own) || own.obstacles.some(({ reason }) => reason === 'certificate-expired'));
  const isEditUntried =
    hasOtherFault && component.state === 'exiting' && component.faults.length === 0 && !rejectsSettings(component);
  const why = isEditUntried ? 'its data or certificates must be repaired first' : whyNotRepairable(component);
  const reasons = [
    ...nodeStates
      .filter(({ openOperation }) => openOperation !== report.stalledOperation)
      .flatMap(openOperationRefusals),
    ...(why === undefined
      ? etcdHazardRefusals(facts)
      : [refusalFailure({ reason: 'not-repairable', node, what, why, next: advise`$ kubectl etcd doctor` })]),
  ];
  if (reasons.length > 0) throw combineRefusals(what, reasons);
  const held = etcdToHold(facts).map((pod) => withOperationStashPath(id, pod));
  const heldAt = new Map(held.flatMap((pod) => (pod.by === 'static-pod' ? [[pod.file, pod.aside]] : [])));
  const planned = filesToPutBack(component, id);
  const files = planned.map((file) => ({ ...file, path: heldAt.get(file.path) ?? file.path }));
  const staysDown =
    (component.role === 'etcd' && held.length > 0) || (files.length > 0 && (facts.isBlocked === true || hasOtherFault));
  const phase = (called: string, text: string, does: Step) =>
    createPhase(called, text, [{ node, does }], mutatingPhaseOptions);
  const guard = omitUndefined({ startsEtcdOn: etcdToStart(facts) && own.etcd?.dataDir });
  const running = component.outdatedKubeconfig === undefined ? {} : { isRunning: true };
  const putBack: Step = {
    kind: 'put-back-files',
    ...guard,
    component: name,
    files,
    reloadsUnits: runsAs.by === 'systemd',
  };
  const repair = [
    ...(held.length === 0
      ? []
      : [
          phase('keep-stopped', 'etcd, which has no usable data', {
            kind: 'stop',
            workloads: held,
            graceSeconds: stopGracePeriodSeconds,
            startsAgain: false,
            ...(component.role === 'runtime' && { withoutRuntime: true }),
          }),
        ]),
    ...(files.length === 0
      ? []
      : [
          phase(
            component.proposedEdit === undefined ? 'put-back' : 'edit',
            files
              .map(({ path }) => posix.basename(path))
              .join(', ')
              .slice(0, 200),
            putBack,
          ),
        ]),
    ...(staysDown
      ? []
      : [phase('start', componentDisplayName(component), { kind: 'start-component', ...guard, ...running, runsAs })]),
  ];
  const mayWaitForApiServer = component.role === 'etcd' && !staysDown && hasHangingApiServer(report);
  const phases = mayWaitForApiServer ? withApiServerPaused(id, own, repair) : repair;
  const edited = planned.flatMap(({ path, aside, sha256 }) => (sha256 === undefined ? [] : { path, aside, sha256 }));
  const unchanged: NodeAssumption[] = [
    { node, assumes: { that: 'fence' } },
    { node, assumes: { that: 'configuration', files: edited.map(({ path, sha256 }) => ({ path, sha256 })) } },
  ];
  const sameData = held.length === 0 && etcdToStart(facts) === undefined ? [] : sameMemberAssumptions(own);
  return {
    format: 1,
    id,
    kind: 'config-repair',
    title: `repair ${componentDisplayName(component)} on ${node}`,
    cluster: { name: cluster.name, ...omitUndefined({ uid: cluster.uid }) },
    createdAt: now.toISOString(),
    by,
    // An agent that didn't describe its data may be too old to accept this plan. A stalled operation already locks the other nodes.
    nodes: (report.stalledOperation === undefined ? nodeStates : [own])
      .flatMap((each) => (each === own || (each.fencedBy === undefined && each.data !== undefined) ? [each.node] : []))
      .sort(),
    ...(etcdToStart(facts) === undefined || hasQuorumNow(facts.view, nodeStates) ? {} : { beganWithoutQuorum: true }),
    phases: withPreconditions(phases, (_, at) => (at === 0 ? [...unchanged, ...sameData] : [])),
    aftermath: [
      ...(held.length === 0 && !staysDown
        ? []
        : [
            {
              what: `${held.length === 0 ? componentDisplayName(component) : 'etcd'} on ${node} needs another repair before it can run`,
              next: advise`$ kubectl etcd doctor --fix`,
            },
          ]),
      ...(report.stalledOperation === undefined
        ? []
        : [
            {
              what: 'finish the open operation',
              next: advise`$ kubectl etcd operation resume ${report.stalledOperation}`,
            },
          ]),
      ...edited.map(({ path, aside }) => ({
        what: `${component.proposedEdit === undefined ? 'your edit' : 'the previous version'} of ${path} is kept on ${node} as ${aside}`,
      })),
      ...(isDisabled === true
        ? [
            {
              what: `on ${node}, make ${componentDisplayName(component)} start at boot`,
              next: advise`$ systemctl enable ${name}`,
            },
          ]
        : []),
    ],
  };
}

/** Whether the API server runs without answering, and is sure to start again. */
function hasHangingApiServer({ components, stalledOperation }: ControlPlaneReport): boolean {
  const server = components.find(({ role }) => role === 'kube-apiserver');
  if (stalledOperation !== undefined || server?.state !== 'unready') return false;
  return server.faults.length === 0 && server.earlier === undefined && server.hasPendingEdit !== true;
}

function filesToPutBack({ earlier, proposedEdit }: Component, id: string): StepOfKind<'put-back-files'>['files'] {
  return (proposedEdit === undefined ? (earlier?.changes ?? []) : [proposedEdit]).map(({ path, now, before }) => ({
    path,
    // The kubelet and systemd ignore this name, even in folders whose files they all read.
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
