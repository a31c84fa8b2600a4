/** A manifest that somebody has put back between two steps is not taken for the one that an operation has placed. */
import { expect, test } from '@jest/globals';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { HostRoot } from '../../../../agent/host/fs/root.ts';
import { StaticPodControl } from '../../../../agent/host/static-pod/static-pod-control.ts';

const file = '/etc/kubernetes/manifests/etcd.yaml';
const aside = '/etc/kubernetes/kubectl-etcd/r-23456/etcd.yaml';
const edit = (text: string) => text.replace('state=new', 'state=existing');

test.each<[what: string, placed: string, reason: RegExp]>([
  // Then the container runtime is asked, and there is none.
  ['as the operation has placed it', 'state=existing', /^runtime-/],
  ['as kubeadm has written it anew', 'state=new', /^manifest-came-back$/],
  ['another one', 'flags of somebody', /^manifest-came-back$/],
])('%s', async (_, placed, reason) => {
  const root = mkdtempSync('/tmp/kespc-');
  try {
    for (const [path, text] of [
      [file, placed],
      [aside, 'state=new'],
    ] as const) {
      mkdirSync(dirname(join(root, path)), { recursive: true });
      writeFileSync(join(root, path), text);
    }
    const control = new StaticPodControl(
      {
        by: 'static-pod',
        component: 'etcd',
        file,
        aside,
        namespace: 'kube-system',
        pod: 'etcd-cp1',
        container: 'etcd',
      },
      { node: 'cp1', root: new HostRoot(root), run: () => Promise.reject(new Error('nothing is run here')) } as never,
    );
    const options = { signal: new AbortController().signal, progress: () => undefined, edit };
    await expect(control.start(options)).rejects.toMatchObject({ reason: expect.stringMatching(reason) as unknown });
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
});
