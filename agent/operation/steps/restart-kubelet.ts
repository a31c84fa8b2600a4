import type { OneWayStep } from './step.ts';

/** Restarts the kubelet so that it drops its cache of the replaced state. Its containers keep running. */
export const restartKubeletStep: OneWayStep<'restart-kubelet'> = {
  apply: async (_step, { run, progress }) => {
    progress('restarting the kubelet');
    await run(['systemctl', 'restart', 'kubelet']);
  },
};
