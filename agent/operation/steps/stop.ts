import { isHeldPod } from '../../../core/operation/workload.ts';
import { holdPodWithoutRuntime } from '../../control/hold-pod.ts';
import { findWorkloadStopBlockers } from '../../control/stop-obstacles.ts';
import type { StepDriver } from './step.ts';
import { waitForHttp } from './until-serves.ts';

/** Stops the workloads and keeps the kubelet from restarting them. Undo starts them again unchanged. */
export const stopWorkloadsStep: StepDriver<'stop'> = {
  apply: async ({ workloads, graceSeconds, startsAgain, withoutRuntime }, context) => {
    if (withoutRuntime === true && workloads.every((each) => each.by === 'static-pod')) {
      await holdPodWithoutRuntime(workloads, context);
      return;
    }
    // Moving a manifest away when its containers can't be stopped would leave half a control plane.
    const [reason] = await findWorkloadStopBlockers(workloads, context, { forGood: !startsAgain });
    if (reason !== undefined) throw reason;
    await Promise.all(workloads.map((each) => context.control(each).stop(graceSeconds, context)));
  },

  undo: async ({ workloads, startsAgain, servesAt }, context) => {
    const wereRunning = workloads.filter((each) => !isHeldPod(each));
    if (!startsAgain || wereRunning.length === 0) return;
    await Promise.all(wereRunning.map((each) => context.control(each).start(context)));
    if (servesAt !== undefined) await waitForHttp(servesAt, context);
  },
};
