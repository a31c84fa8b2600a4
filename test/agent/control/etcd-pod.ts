/** etcd as kubeadm runs it on cp1. */
export const etcdPod = {
  by: 'static-pod',
  component: 'etcd',
  file: '/etc/kubernetes/manifests/etcd.yaml',
  aside: '/etc/kubernetes/kubectl-etcd/f-23456/etcd.yaml',
  namespace: 'kube-system',
  pod: 'etcd-cp1',
  container: 'etcd',
} as const;
