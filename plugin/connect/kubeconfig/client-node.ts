/**
 * The parts of the Kubernetes client that we use. The build leaves out what only its other methods need
 * (packaging/slow-packages.ts).
 */
import { KubeConfig as ClientConfig } from '@kubernetes/client-node/dist/config.js';

export { ClientConfig };
export type KubeConfig = Pick<ClientConfig, 'getCurrentCluster' | 'getCurrentUser' | 'applyToHTTPSOptions'>;
export type { Cluster, Context, KubernetesObject, User } from '@kubernetes/client-node';
