/**
 * @jest-environment-options {"timeScale": 0.002}
 */
import { expect, test } from '@jest/globals';
import { restartKubeletStep } from '../../../../agent/operation/steps/restart-kubelet.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const file = '/etc/kubernetes/manifests/etcd.yaml';
const etcd = { component: 'etcd', container: 'etcd', namespace: 'kube-system', pod: 'etcd-n1', file, aside: file };

test("gives the kubelet's own error if it doesn't stay up", async () => {
  await using scratch = await scratchRoot({ '/etc/kubernetes/pki/ca.crt': '' });
  const journal = '1800000000.1 n1 kubelet[7]: panic: could not restore state from checkpoint\n';
  const context = {
    root: scratch.root,
    node: 'n1',
    signal: new AbortController().signal,
    progress: () => undefined,
    run: ([program]: readonly string[]) => Promise.resolve(program === 'journalctl' ? journal : ''),
  } as unknown as StepContext;
  const step: StepOfKind<'restart-kubelet'> = { kind: 'restart-kubelet', readyFor: [{ by: 'static-pod', ...etcd }] };
  await expect(restartKubeletStep.apply(step, context)).rejects.toThrow(
    'n1: the kubelet keeps exiting: could not restore state from checkpoint',
  );
});
