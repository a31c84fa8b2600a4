/** The parts of the Kubernetes client that we use. It takes over 0.1 s to load, so import the class only to connect. */
import { KubeConfig as ClientConfig } from '@kubernetes/client-node';

export { ClientConfig };
export type KubeConfig = Pick<ClientConfig, 'getCurrentCluster' | 'getCurrentUser' | 'applyToHTTPSOptions'>;
export type { Cluster, Context, KubernetesObject, User } from '@kubernetes/client-node';
