import * as v from 'valibot';
import { absolutePath } from '../../base/protocol/values.ts';

/** A file that an operation may edit, and where the original is kept in the meantime. */
const editableFileSchema = v.object({
  file: absolutePath,
  aside: absolutePath,
  /** Set if this is etcd's --config-file, which is YAML. */
  isConfigFile: v.optional(v.literal(true)),
});

/** Something that runs on a node and can be stopped and started again. */
export const workload = v.variant('by', [
  v.object({
    by: v.literal('static-pod'),
    component: v.string(),
    /** The manifest's path in the kubelet's directory. */
    file: absolutePath,
    /**
     * Where the manifest is kept while the pod is stopped: on the same file system, outside the kubelet's directory.
     */
    aside: absolutePath,
    /** Set if an earlier operation has left the manifest at `aside`, because etcd wasn't safe to start. */
    isHeld: v.optional(v.literal(true)),
    namespace: v.string(),
    /** The mirror pod's name, which includes the node's name. */
    pod: v.string(),
    container: v.string(),
    /** Set if etcd's options are in a file other than the manifest. */
    configuration: v.optional(editableFileSchema),
  }),
  v.object({
    by: v.literal('systemd'),
    component: v.string(),
    unit: v.string(),
    /**
     * The file with the unit's membership settings: etcd's environment or configuration file, or the file that lists an
     * API server's etcd servers.
     */
    configuration: v.optional(editableFileSchema),
    /** In a rebuild: a marker file that is deleted when the unit is started. */
    mark: v.optional(absolutePath),
  }),
  /** Local mode, in which all nodes are processes on one machine. */
  v.object({ by: v.literal('process'), component: v.string(), configuration: v.optional(editableFileSchema) }),
]);
export type Workload = v.InferOutput<typeof workload>;

export const isEtcd = ({ component }: Workload) => component === 'etcd';
export const isApiServer = ({ component }: Workload) => component === 'kube-apiserver';
export const isControlPlane = (workload: Workload) => !isEtcd(workload);

export function workloadName(candidate: Workload): string {
  return candidate.by === 'systemd' ? candidate.unit : candidate.component;
}

export function isHeldPod(candidate: Workload): boolean {
  return candidate.by === 'static-pod' && candidate.isHeld === true;
}

const noStartDropInText = `# Written by kubectl etcd while an operation keeps this stopped, and taken away when it is started again: kubectl etcd operation list
[Unit]
ConditionPathExists=/run/kubectl-etcd/an-operation-keeps-this-stopped
`;

/** The drop-in that keeps a unit from starting, even at boot, until an operation starts it. */
export function systemdNoStartDropIn(unit: string): { readonly path: string; readonly text: string } {
  return { path: `/etc/systemd/system/${unit}.d/99-kubectl-etcd-stopped.conf`, text: noStartDropInText };
}
