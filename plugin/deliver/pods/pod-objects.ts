/** The Kubernetes objects behind temporary pods. Pure. */
import type { NodePlatform } from '../../connect/kubeconfig/cluster.ts';
import { hasLib64 } from './lib64.ts';
import { chooseImageCommonToNodes } from './shared-image.ts';

/** It always exists, so there is no namespace to clean up, and it usually allows privileged pods. */
export const podNamespace = 'kube-system';
export const hostMountPath = '/host';
/**
 * The pod sees its own volumes at these paths of the node: one on disk, and one in memory in case the disk is nearly
 * full. The kubelet deletes both with the pod, even after a power cut.
 */
export const scratchFolders = ['/tmp', '/dev/shm'] as const;
/** How long the pods outlive a plugin that was killed. */
export const graceSeconds = 60;
const labels = { 'app.kubernetes.io/name': 'kubectl-etcd-temporary' };

/** Ends once the agent's folder is gone, so that the pod stops even if no controller deletes it. */
export const waitForAgent = `trap 'exit 0' TERM
while sleep "$1" & wait; do
  ls "$2" "$3" | grep -q kubectl-etcd-temporary || exit 0
done`;

/**
 * A Job that starts no pods, and serves as their timer: at its deadline, Kubernetes deletes it with everything it owns.
 * That also happens if a restore brings it back. We create the pods ourselves, because that works while the controllers
 * are down, and returns the reason if a policy rejects them.
 */
export function ownerJob(name: string, anyNode: NodePlatform) {
  return {
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { name, namespace: podNamespace, labels },
    spec: {
      parallelism: 0,
      completions: 1,
      activeDeadlineSeconds: graceSeconds,
      ttlSecondsAfterFinished: 0,
      template: { spec: podSpec(anyNode) },
    },
  };
}

export function temporaryPod(name: string, node: NodePlatform, job: { readonly name: string; readonly uid: string }) {
  const ownerReferences = [{ apiVersion: 'batch/v1', kind: 'Job', ...job }];
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: podNamespace, labels, ownerReferences },
    spec: podSpec(node),
  };
}

/** Like the pods of `install`, it starts from any image that the node has, and runs only the node's own programs. */
function podSpec(node: NodePlatform) {
  const programs = ['usr', 'bin', 'lib', ...(hasLib64(node) ? ['lib64'] : [])];
  const [onDisk, inMemory] = scratchFolders;
  const container = {
    name: 'agent',
    image: chooseImageCommonToNodes([node], undefined),
    imagePullPolicy: 'IfNotPresent',
    command: ['/bin/sh', '-c', waitForAgent, 'sh', `${graceSeconds}`, hostMountPath + onDisk, hostMountPath + inMemory],
    env: [
      { name: 'NODE_NAME', value: node.name },
      { name: 'PATH', value: '/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin' },
    ],
    securityContext: { privileged: true, runAsUser: 0, runAsGroup: 0 },
    volumeMounts: [
      ...programs.map((name) => ({ name, mountPath: `/${name}`, readOnly: true })),
      { name: 'host', mountPath: hostMountPath, mountPropagation: 'HostToContainer' },
      { name: 'disk', mountPath: hostMountPath + onDisk },
      { name: 'memory', mountPath: hostMountPath + inMemory },
    ],
  };
  // No priority and no requests: this pod must never push out another, and should be the first to go if memory runs out.
  return {
    nodeName: node.name,
    restartPolicy: 'Never',
    terminationGracePeriodSeconds: 2,
    automountServiceAccountToken: false,
    enableServiceLinks: false,
    hostNetwork: true,
    hostPID: true,
    tolerations: [{ operator: 'Exists' }],
    containers: [container],
    volumes: [
      ...programs.map((name) => ({ name, hostPath: { path: `/${name}`, type: 'Directory' } })),
      { name: 'host', hostPath: { path: '/', type: 'Directory' } },
      { name: 'disk', emptyDir: {} },
      { name: 'memory', emptyDir: { medium: 'Memory' } },
    ],
  };
}
