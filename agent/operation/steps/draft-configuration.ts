import type { StepDriver } from './step.ts';

/** What will run etcd waits where `start` finds it. What is there already stays: in its place it runs, and aside it was written before. */
export const draftConfigurationStep: StepDriver<'draft-configuration'> = {
  apply: async ({ workload, text }, context) => {
    context.progress(`writing the configuration of ${workload.component}`);
    await context.control(workload).writeDraft(text);
  },

  undo: async ({ workload, text }, context) => {
    await context.control(workload).deleteDraft(text);
  },
};
