import { findStopObstacles } from '../../host/static-pod/stop-obstacles.ts';
import type { StepDriver } from './step.ts';
import { untilServes } from './until-serves.ts';

/** What runs is stopped, and stays so whatever the kubelet thinks of it. Undone, it runs again as it did. */
export const stopStep: StepDriver<'stop'> = {
  apply: async ({ workloads, graceSeconds, startsAgain }, context) => {
    // A manifest that is moved away while nobody can stop its containers leaves half a control plane.
    const [reason] = await findStopObstacles(workloads, context, { forGood: !startsAgain });
    if (reason !== undefined) throw reason;
    await Promise.all(workloads.map((each) => context.control(each).stop(graceSeconds, context)));
  },

  undo: async ({ workloads, startsAgain, servesAt }, context) => {
    if (!startsAgain) return;
    await Promise.all(workloads.map((each) => context.control(each).start(context)));
    if (servesAt !== undefined) await untilServes(servesAt, context);
  },
};
