/** The parts of the Kubernetes client that we use. */
export { KubeConfig } from '@kubernetes/client-node';
export type { Cluster, Context, KubernetesObject, User } from '@kubernetes/client-node';
