/** Reasons why a component that is running now won't stay up. */
import * as v from 'valibot';

export const probeKinds = ['startup', 'liveness', 'readiness'] as const;

const podProbe = v.object({
  kind: v.picklist(probeKinds),
  /** The probe's URL, without the query string. Absent for exec and gRPC probes. */
  target: v.optional(v.string()),
  /** How long after the container's start the kubelet gives up, if the probe never passes. */
  allowsMs: v.number(),
});
export type PodProbe = v.InferOutput<typeof podProbe>;

export const failingProbe = v.object({
  ...podProbe.entries,
  why: v.string(),
  status: v.optional(v.number()),
  /** Where the component answered a correct request. Set only if that proves the probe wrong. */
  answersAt: v.optional(v.string()),
});

/**
 * Describes a component that has had several short runs in a row. All fields except `restarts` refer to the most recent
 * run that ended.
 */
export const restartLoop = v.object({
  /** The restart count from the kubelet or systemd, which may include old restarts. */
  restarts: v.number(),
  /**
   * What ended the run. `sandbox`: the pod's sandbox was stopped or replaced. `signal`: a person or an unidentified
   * program killed the process.
   */
  endedBy: v.fallback(v.picklist(['itself', 'probe', 'memory', 'sandbox', 'signal', 'unknown']), 'unknown'),
  livedMs: v.optional(v.number()),
  endedAt: v.optional(v.string()),
  exitCode: v.optional(v.number()),
  /** The component's own error message. */
  error: v.optional(v.string()),
  probe: v.optional(podProbe),
  /** Set if the startup probe caused etcd to be killed before it began to serve. */
  startsSlowly: v.optional(v.boolean()),
  memoryLimit: v.optional(v.string()),
});
export type RestartLoop = v.InferOutput<typeof restartLoop>;

const cgroupDriverSchema = v.picklist(['systemd', 'cgroupfs']);
export const cgroupMismatch = v.object({
  kubelet: cgroupDriverSchema,
  runtime: cgroupDriverSchema,
  runtimeName: v.string(),
  /** The path of containerd's main configuration file. */
  configFile: v.optional(v.string()),
});
export type CgroupMismatch = v.InferOutput<typeof cgroupMismatch>;
