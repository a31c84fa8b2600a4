/**
 * Requests that a rebuild sends to the agent on a new machine. They check the container runtime and ports before the
 * rebuild, and the Nodes after it.
 */
import * as v from 'valibot';

export const runtimeRequest = v.object({ socket: v.string(), images: v.array(v.string()) });
export const runtimeReply = v.object({
  /** `containerd`, `cri-o` or `docker`. */
  name: v.string(),
  criVersion: v.string(),
  cgroupDriver: v.optional(v.picklist(['systemd', 'cgroupfs'])),
  /** Whether the runtime tells the kubelet which cgroup driver to use. */
  announcesDriver: v.boolean(),
  hasCgroupV2: v.boolean(),
  /** The path of containerd's main configuration file. */
  configFile: v.optional(v.string()),
  isSandboxImageUnknown: v.optional(v.boolean()),
  /** The images that the runtime doesn't have, out of the requested images and the runtime's own sandbox image. */
  missingImages: v.array(v.string()),
});
export type RuntimeReport = v.InferOutput<typeof runtimeReply>;

export const pullRequest = v.object({ socket: v.string(), image: v.string() });
export const pullTimeoutMs = 600_000;

/** The ports to check, as URLs of the form `tcp://ADDRESS:PORT`. */
export const portsRequest = v.object({ urls: v.pipe(v.array(v.pipe(v.string(), v.url())), v.maxLength(256)) });
export const closedPortsReply = v.object({ closed: v.array(v.object({ url: v.string(), why: v.string() })) });

const readyCondition = v.object({
  status: v.string(),
  message: v.nullish(v.string(), ''),
  lastHeartbeatTime: v.nullish(v.string(), ''),
});

/** This taint keeps most pods off a Node until a cloud controller removes the taint. */
export const uninitializedTaint = 'node.cloudprovider.kubernetes.io/uninitialized';

/** Reads the Ready condition of a Node object. */
export const nodeWithCondition = v.pipe(
  v.object({
    metadata: v.object({ name: v.string() }),
    spec: v.nullish(v.object({ taints: v.nullish(v.array(v.object({ key: v.string() }))) })),
    status: v.nullish(
      v.object({ conditions: v.nullish(v.array(v.object({ type: v.string(), ...readyCondition.entries }))) }),
    ),
  }),
  v.transform(({ metadata: { name }, spec, status }) => ({
    name,
    isUninitialized: spec?.taints?.some(({ key }) => key === uninitializedTaint),
    ready: status?.conditions?.find(({ type }) => type === 'Ready'),
  })),
);

const nodeReadiness = v.object({
  name: v.string(),
  ready: v.optional(readyCondition),
  isUninitialized: v.optional(v.boolean()),
  /** The Node's pods that aren't Ready, each with an owner such as `daemonset/kube-proxy`. */
  unreadyPods: v.optional(v.array(v.object({ namespace: v.string(), name: v.string(), owner: v.string() }))),
  /** When the kubelet last renewed its lease, by the node's clock. */
  renewTime: v.nullish(v.string()),
  /** The kubelet's newest request for a serving certificate, if the request is still awaiting approval. */
  pendingRequest: v.optional(v.string()),
});
export type NodeReadiness = v.InferOutput<typeof nodeReadiness>;
export const nodeReadinessReply = v.object({ nodes: v.array(nodeReadiness) });

/**
 * A file in the agent's state directory, with the time at which a restore found this machine empty and set up etcd on
 * it. That happens before the agent is enrolled, so the agent can no longer see for itself that the machine was empty.
 */
export const foundEmptyFileName = 'found-empty';
