/** What the backup says about the lost machine cp1. */
export const oldMachine = {
  name: 'cp1',
  address: '10.0.0.1',
  hosts: ['cp1', '10.0.0.1'],
  member: { name: 'cp1', peerUrls: 'https://10.0.0.1:2380', hosts: ['10.0.0.1'] },
  peerHosts: new Map(),
  virtualAddresses: [],
  port: 6443,
  pki: '/etc/kubernetes/pki',
  dataDir: '/var/lib/etcd',
  units: [],
  kubeletConf: '/etc/kubernetes/kubelet.conf',
  kubeletClient: { certificateFile: '/client.crt', keyFile: '/client.key' },
  images: [],
  endpoint: 'api:6443',
};
