/** The steps that renew one node. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import type { Step } from '../../../core/operation/plan.ts';
import { isHeldPod, type Workload, isApiServer, isEtcd } from '../../../core/operation/workload.ts';
import { withOperationStashPath } from '../../operation/plan-parts.ts';
import type { NodeRenewal } from './renewed-nodes.ts';

/** Lets an API server close its client connections cleanly, while another one takes over. */
const graceSeconds = 5;

export const isController = (workload: Workload) => !isEtcd(workload) && !isApiServer(workload);

/** Stages all new files. The CAs come first, because the other certificates are issued by the extended CAs. */
export function certificateStagingSteps({ authorities, pairs, controlPlane }: NodeRenewal): Step[] {
  const kubeconfigs = controlPlane?.kubeconfigs ?? [];
  return [
    ...(authorities.length === 0 ? [] : [{ kind: 'stage-authorities', authorities } as const]),
    { kind: 'issue-certificates', pairs: [...pairs, ...(controlPlane?.pairs ?? [])] },
    ...(kubeconfigs.length === 0 ? [] : [{ kind: 'issue-kubeconfigs', kubeconfigs } as const]),
  ];
}

/**
 * Renew the kubelet first: with an expired certificate it exits, and could not restart anything that we stop. It also
 * gets the extended CAs, which it needs to verify the API server.
 */
export function kubeletRenewalSteps(renewed: NodeRenewal): Step[] {
  if (!hasKubelet(renewed)) return [];
  return [
    { kind: 'exchange-files', files: [...authorityFiles(renewed), ...(renewed.controlPlane?.kubeletFiles ?? [])] },
    { kind: 'restart-kubelet', readyFor: renewed.nodeState.workloads },
  ];
}

export function workloadStopSteps(
  id: string,
  renewed: NodeRenewal,
  which: (workload: Workload) => boolean,
  startsAgain: boolean,
): Step[] {
  const workloads = restartedWorkloads(id, renewed).filter(which);
  return workloads.length === 0 ? [] : [{ kind: 'stop', workloads, graceSeconds, startsAgain }];
}

/** @param isEtcdStopped true if an earlier step has stopped etcd for good. */
export function stopAndReplaceCertsSteps(id: string, renewed: NodeRenewal, isEtcdStopped = false): Step[] {
  const files = [...(hasKubelet(renewed) ? [] : authorityFiles(renewed)), ...(renewed.controlPlane?.otherFiles ?? [])];
  return [
    ...workloadStopSteps(id, renewed, (each) => !(isEtcdStopped && isEtcd(each)), true),
    { kind: 'exchange-certificates', pairs: renewed.exchanged },
    ...(files.length === 0 ? [] : [{ kind: 'exchange-files', files } as const]),
  ];
}

export function workloadStartSteps(
  id: string,
  renewed: NodeRenewal,
  which: (workload: Workload) => boolean,
  wait?: 'wait' | 'wait unless its member is out',
): Step[] {
  const workloads = restartedWorkloads(id, renewed).filter(which);
  if (workloads.length === 0) return [];
  const { apiServer, etcd } = renewed.nodeState;
  if (wait === undefined || renewed.alsoNeeds !== undefined) return [{ kind: 'start', workloads }];
  const awaited = omitUndefined({ apiServer: workloads.some(isApiServer) ? apiServer : undefined });
  const mayBeOut = wait !== 'wait' && etcd !== undefined;
  return [{ kind: 'start', workloads, ...awaited, ...(mayBeOut ? { unlessMemberIsOut: true } : {}) }];
}

/** The workloads to restart. The controller-manager and scheduler read their kubeconfigs only at startup. */
function restartedWorkloads(id: string, { nodeState, controlPlane, alsoNeeds }: NodeRenewal): Workload[] {
  // Nothing can start at the old address, and `readdress` restarts all of them.
  if (alsoNeeds === 'address') return [];
  return nodeState.workloads
    .filter((each) => alsoNeeds === undefined || !isEtcd(each))
    .filter((each) => controlPlane !== undefined || !isController(each) || isHeldPod(each))
    .map((each) => withOperationStashPath(id, each));
}

function hasKubelet({ controlPlane }: NodeRenewal): boolean {
  return (controlPlane?.kubeletFiles.length ?? 0) > 0;
}

function authorityFiles({ authorities }: NodeRenewal) {
  return authorities.map(({ file }) => ({ file, had: true }));
}
