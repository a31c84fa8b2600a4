import type { OneWayStep } from './step.ts';

/** What a kubelet has seen of the state that was replaced is forgotten; its containers go on meanwhile. */
export const restartKubeletStep: OneWayStep<'restart-kubelet'> = {
  apply: async (_step, { run, progress }) => {
    progress('restarting the kubelet');
    await run(['systemctl', 'restart', 'kubelet']);
  },
};
