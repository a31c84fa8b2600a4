/** Making a lost control plane anew by hand, as kubeadm's and etcd's documentation have it, line by line as root types it on a bare machine. */
import type { Node } from '../lab/where.ts';

/** What has been copied to the machine before: the old PKI, the snapshot, and kubeadm's configuration for it. */
export const given = {
  pki: '/root/old-pki',
  snapshot: '/root/snapshot.db',
  configuration: '/root/kubeadm.yaml',
} as const;

export function configurationFor({ name, address }: Node, cluster: string, kubelet: string): string {
  const apiVersion = /^apiVersion: (\S+)$/m.exec(cluster)?.[1] ?? '';
  return [
    `apiVersion: ${apiVersion}\nkind: InitConfiguration\nlocalAPIEndpoint: {advertiseAddress: ${address}}\nnodeRegistration: {name: ${name}}\n`,
    cluster,
    kubelet,
  ].join('---\n');
}

const phase = (what: string) => `kubeadm init phase ${what} --config ${given.configuration}`;

/** On all machines at once: each has its member of the new cluster before anything is started. */
export function rebuildByHand(node: Node, nodes: readonly Node[]): string {
  const peer = ({ address }: Node) => `https://${address}:2380`;
  const initialCluster = nodes.map((each) => `${each.name}=${peer(each)}`).join(',');
  const restore = [
    `/opt/lab/etcdutl snapshot restore ${given.snapshot} --data-dir /var/lib/etcd --name ${node.name}`,
    `--initial-cluster ${initialCluster} --initial-advertise-peer-urls ${peer(node)} --initial-cluster-token rebuilt`,
    '--bump-revision 1000000000 --mark-compacted',
  ].join(' ');
  return [
    `mkdir -p /etc/kubernetes && cp -a ${given.pki} /etc/kubernetes/pki`,
    phase('certs all'),
    phase('kubeconfig all'),
    restore,
    phase('etcd local'),
    phase('control-plane all'),
    `sed -i 's#--initial-cluster=.*#--initial-cluster=${initialCluster}#' /etc/kubernetes/manifests/etcd.yaml`,
    phase('kubelet-start'),
  ].join(' && ');
}
