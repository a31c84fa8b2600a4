/** Updates kubeadm-config through a real API server. */
import { expect } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { saveFlagsToKubeadmConfigStep } from '../../agent/operation/steps/record-settings.ts';
import type { StepContext } from '../../agent/operation/steps/step.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { testAll } from '../support/local/tier.ts';

const original =
  'apiVersion: kubeadm.k8s.io/v1beta4\netcd:\n  local:\n    dataDir: /var/lib/etcd\nkind: ClusterConfiguration\n';

testAll(
  'writes the settings to kubeadm-config, and can undo the change',
  async () => {
    await using kubernetes = await LocalKubernetes.start();
    const { directory } = kubernetes;
    const request = 'req -x509 -newkey rsa:2048 -nodes -subj /O=system:masters/CN=a -keyout a.key -out a.crt';
    execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'ignore' });
    await kubernetes.startApiServer(`--client-ca-file=${join(directory, 'a.crt')}`);
    const url = await kubernetes.kubectl('config', 'view', '-o=jsonpath={.clusters[0].cluster.server}');
    const apiServer = { url, certificateFile: '/a.crt', keyFile: '/a.key' };
    const step = { kind: 'record-settings', apiServer, etcdFlags: { 'snapshot-count': '500' }, again: '' } as const;
    const parts: Partial<StepContext> = {
      node: 'n1',
      root: new HostFilesystem(directory),
      folder: directory,
      signal: new AbortController().signal,
      progress: () => undefined,
    };
    const context = parts as StepContext;
    // A cluster that kubeadm didn't make has no such ConfigMap.
    expect(await saveFlagsToKubeadmConfigStep.apply(step, context)).toBeUndefined();

    const map = ['configmap', 'kubeadm-config', '--namespace=kube-system'];
    const read = () => kubernetes.kubectl('get', ...map, '-o=jsonpath={.data.ClusterConfiguration}');
    await kubernetes.kubectl('create', ...map, `--from-literal=ClusterConfiguration=${original}`);
    expect(await saveFlagsToKubeadmConfigStep.apply(step, context)).toBeUndefined();
    expect(await read()).toContain('    extraArgs:\n    - name: snapshot-count\n      value: "500"\n');
    await saveFlagsToKubeadmConfigStep.undo(step, context);
    expect(await read()).toBe(original);
  },
  300_000,
);
