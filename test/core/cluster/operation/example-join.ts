import type { KubeadmJoin } from '../../../../core/cluster/operation/kubeadm-join.ts';

/** cp1 joins through cp2, and has the cluster's address. */
export const exampleJoin: KubeadmJoin = {
  kind: 'kubeadm-join',
  from: 'cp2',
  name: 'cp1',
  address: '10.0.0.1',
  member: { url: 'https://10.0.0.2:2379', sizeBytes: 0 },
  template: {
    server: 'https://10.0.0.2:6443',
    endpoint: 'https://10.0.0.1:6443',
    minor: 34,
    pki: '/etc/kubernetes/pki',
    dataDir: '/var/lib/etcd',
    files: ['/etc/kubernetes/pki/ca.key'],
    folders: [],
    etcdFlags: [],
    kubeletFlags: { 'node-ip': '10.0.0.2' },
    otherManifests: [],
  },
};
