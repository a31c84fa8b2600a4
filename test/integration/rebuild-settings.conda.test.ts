/** Gives a rebuild's settings to the real kubeadm and to a real API server. */
import { expect, jest } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { createStepKubernetesClient } from '../../agent/operation/steps/cluster-records.ts';
import { findPodsCalling } from '../../agent/operation/steps/publish-control-plane.ts';
import type { StepContext } from '../../agent/operation/steps/step.ts';
import { markControlPlaneNode, moveEndpoint } from '../../agent/operation/steps/update-records.ts';
import { findHandEdits } from '../../plugin/repairs/rebuild/plan-settings.ts';
import {
  kubeadmConfiguration,
  kubeadmSections,
  storedClusterConfiguration,
} from '../../plugin/repairs/rebuild/kubeadm-configuration.ts';
import { MachineSettings } from '../../plugin/repairs/rebuild/machine-settings.ts';
import { kubernetesBinaries, minorOf } from '../lab/kubernetes-build.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { testAll } from '../support/local/tier.ts';
import { lostCluster, newMachine } from '../plugin/repairs/rebuild/lost-cluster.ts';

jest.setTimeout(300_000);

testAll(
  'kubeadm generates files without a lost value from the configuration, and none of them counts as edited',
  async () => {
    const binaries = await kubernetesBinaries();
    const { target, lostValues } = lostCluster({ minor: minorOf(binaries) });
    const machine = newMachine(1);
    await using root = await mkdtempDisposable('/tmp/kubeadm-');
    await writeFile(join(root.path, 'kubeadm.yaml'), kubeadmConfiguration(new MachineSettings(machine, target)));
    const kubeadm = join(binaries.nodeLayer, 'usr/local/bin/kubeadm');
    for (const phase of ['certs etcd-ca', 'certs etcd-server', 'etcd local', 'control-plane all']) {
      const args = ['init', 'phase', ...phase.split(' '), '--config=/kubeadm.yaml', `--rootfs=${root.path}`];
      // Give kubeadm its own PID namespace. Otherwise, agents in other tests would see it and refuse to act.
      execFileSync('unshare', ['--pid', '--fork', kubeadm, ...args]);
    }
    const read = (path: string) => readFile(join(root.path, 'etc/kubernetes', path), 'utf8');
    expect(new X509Certificate(await read('pki/etcd/server.crt')).subjectAltName).toContain('172.20.0.51');
    const stored = { configuration: storedClusterConfiguration(target).text, address: machine.address };
    for (const name of Object.keys(kubeadmSections)) {
      const text = await read(`manifests/${name}.yaml`);
      expect(lostValues.filter((value) => text.includes(value))).toEqual([]);
      const edited = text.replace('    image:', '    - --v=4\n    image:');
      expect(findHandEdits({ name, text: edited }, stored)).toEqual(['--v']);
    }
  },
);

testAll(
  "keeps other controllers' taints, adds a missing endpoint, and finds the old address behind a ConfigMap",
  async () => {
    await using kubernetes = await LocalKubernetes.start(1, { withoutAgents: true });
    const { directory } = kubernetes;
    const kubectl = (line: string) => kubernetes.kubectl(...line.split(' '));
    const request = 'req -x509 -newkey rsa:2048 -nodes -subj /O=system:masters/CN=a -keyout a.key -out a.crt';
    execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'ignore' });
    await kubernetes.startApiServer(`--client-ca-file=${join(directory, 'a.crt')}`);
    const url = await kubectl('config view -o=jsonpath={.clusters[0].cluster.server}');
    const parts: Partial<StepContext> = {
      node: 'n1',
      root: new HostFilesystem(directory),
      signal: new AbortController().signal,
      progress: () => undefined,
    };
    const context = parts as StepContext;
    const api = createStepKubernetesClient(
      { apiServer: { url, certificateFile: '/a.crt', keyFile: '/a.key' } },
      context,
    );

    const taints = (key: string) => [{ key, effect: 'NoSchedule' }];
    await api.create('/api/v1/nodes', { metadata: { name: 'n1' }, spec: { taints: taints('uninitialized') } });
    // These race, so some of them meet a conflict.
    await Promise.all(
      ['a', 'b', 'c', 'a'].map((key) =>
        markControlPlaneNode(api, { name: 'n1', labels: {}, taints: taints(key) }, context),
      ),
    );
    const keys = await kubectl('get node n1 -o=jsonpath={.spec.taints[*].key}');
    expect(keys.split(' ').sort()).toEqual(['a', 'b', 'c', 'node.kubernetes.io/not-ready', 'uninitialized']);

    const system = '/api/v1/namespaces/kube-system';
    await api.create(`${system}/configmaps`, {
      metadata: { name: 'kubeadm-config' },
      data: { ClusterConfiguration: 'a: b\n' },
    });
    await moveEndpoint(api, { from: 'old:6443', to: 'new:6443' });
    expect(await api.get(`${system}/configmaps/kubeadm-config`)).toMatchObject({
      data: { ClusterConfiguration: 'a: b\ncontrolPlaneEndpoint: new:6443\n' },
    });

    await api.create(`${system}/configmaps`, { metadata: { name: 'api' }, data: { host: 'old' } });
    await api.create(`${system}/serviceaccounts`, { metadata: { name: 'cilium' } });
    await kubectl('create clusterrolebinding cilium --clusterrole=view --serviceaccount=kube-system:cilium');
    const env = [{ name: 'KUBERNETES_SERVICE_HOST', valueFrom: { configMapKeyRef: { name: 'api', key: 'host' } } }];
    const spec = { nodeName: 'n1', serviceAccountName: 'cilium', containers: [{ name: 'c', image: 'c', env }] };
    await api.create(`${system}/pods`, { metadata: { name: 'cilium' }, spec });
    expect([await findPodsCalling(api, ['old']), await findPodsCalling(api, ['other'])]).toEqual([
      ['kube-system/cilium'],
      [],
    ]);
  },
);
