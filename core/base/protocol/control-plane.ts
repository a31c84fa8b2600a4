/**
 * An agent's report on the programs that must run on its node for `kubectl` to work. Contains no keys or credentials.
 */
import * as v from 'valibot';
import { wrongUsageFailure } from '../errors/failure.ts';
import { redactDiffLine } from '../text/redact.ts';
import { cgroupMismatch, failingProbe, restartLoop } from './component-history.ts';
import { rejectedSettingPattern } from './rejected-settings.ts';
import { nonNegativeInt, absolutePath, sha256, isoTimeString, quotedText } from './values.ts';

/** The components' roles in dependency order, with dependencies first. */
export const componentRoles = [
  'runtime',
  'kubelet',
  'etcd',
  'kube-apiserver',
  'load-balancer',
  'kube-controller-manager',
  'kube-scheduler',
] as const;
export type ComponentRole = (typeof componentRoles)[number];

export const componentSupervisor = v.variant('by', [
  v.object({ by: v.literal('systemd'), unit: v.pipe(v.string(), v.regex(/^\w[\w@.:\\-]*\.service$/)) }),
  v.object({
    by: v.literal('static-pod'),
    file: absolutePath,
    namespace: v.string(),
    pod: v.string(),
    container: v.string(),
  }),
]);
export type ComponentSupervisor = v.InferOutput<typeof componentSupervisor>;

/** A cause that the agent has checked on the node, as opposed to one that a log suggests. */
const faultSchema = v.variant('kind', [
  v.object({ kind: v.literal('manifest-missing'), file: absolutePath, isHeldByRebuild: v.optional(v.boolean()) }),
  v.object({
    kind: v.literal('manifests-not-read'),
    folder: absolutePath,
    file: absolutePath,
    isUnset: v.optional(v.boolean()),
  }),
  v.pipe(
    v.object({
      kind: v.literal('file-invalid'),
      file: absolutePath,
      why: quotedText,
      /** Set for a manifest that has no pod definition left to correct. */
      isEmpty: v.optional(v.boolean()),
    }),
    v.transform((fileFault) => ({ ...fileFault, ...parseInvalidFileReason(fileFault.why) })),
  ),
  v.object({ kind: v.literal('file-missing'), file: absolutePath, flag: v.string() }),
  v.object({ kind: v.literal('not-mounted'), file: absolutePath, flag: v.string() }),
  /** If the missing image is the container runtime's sandbox image, `sandboxOf` is the runtime's name. */
  v.object({ kind: v.literal('image-missing'), image: v.string(), sandboxOf: v.optional(v.string()) }),
  v.object({
    kind: v.literal('data-not-mounted'),
    folder: v.string(),
    mountedData: v.optional(absolutePath),
    /** Where the container sees `mountedData`. */
    mountPath: v.optional(v.string()),
    /** Set if the node has no etcd data in `folder` either. */
    hasNoData: v.optional(v.boolean()),
    /** The folder that the volume pointed to before it was changed to `folder`, if it still has data. */
    formerData: v.optional(v.string()),
  }),
  v.object({
    kind: v.literal('port-taken'),
    port: nonNegativeInt,
    pid: nonNegativeInt,
    program: v.string(),
    /** The systemd service that runs the program. Absent if there is none. */
    unit: v.optional(v.string()),
  }),
  v.object({ kind: v.literal('etcd-elsewhere'), servers: quotedText, listensAt: v.string() }),
  v.object({ kind: v.literal('port-blocked'), port: nonNegativeInt, why: v.string() }),
  v.object({
    kind: v.literal('cache-ahead'),
    cached: nonNegativeInt,
    revision: nonNegativeInt,
    /**
     * Examples of objects that differ between the API server's cache and etcd. Absent if etcd hasn't even reached the
     * cache's revision.
     */
    differs: v.optional(v.object({ resource: v.string(), names: v.array(v.string()) })),
  }),
  v.object({ kind: v.literal('empty-prefix'), prefix: v.string() }),
  v.object({ kind: v.literal('second-manifest'), file: absolutePath }),
  v.object({ kind: v.literal('swap-on') }),
  v.object({ kind: v.literal('masked'), unit: v.string() }),
]);
export type ComponentFault = v.InferOutput<typeof faultSchema>;

/** Extracts the parser's line number from `why`. */
function parseInvalidFileReason(why: string): { line?: number } {
  const [, line] = /^line (\d+)/.exec(why) ?? [];
  return line === undefined ? {} : { line: Number(line) };
}

/** An earlier version of a file: in the agent's state directory, or at `copy` on the host. */
export const previousFileVersion = v.object({
  sha256,
  mode: nonNegativeInt,
  uid: nonNegativeInt,
  gid: nonNegativeInt,
  copy: v.optional(absolutePath),
});
export type PreviousFileVersion = v.InferOutput<typeof previousFileVersion>;

const fileChange = v.object({
  path: absolutePath,
  /** Absent if the file is gone. */
  now: v.optional(v.object({ sha256, changedAt: isoTimeString })),
  /** Absent if the file is new. */
  before: v.optional(v.object({ ...previousFileVersion.entries, keptAt: absolutePath })),
  /** The changed lines, each starting with `+` or `-`. Empty for files whose contents are never shown. */
  lines: v.array(v.pipe(v.string(), v.transform(redactDiffLine))),
});
export type FileChange = v.InferOutput<typeof fileChange>;

/** A reason why reverting the files could do harm. */
const revertBlocker = v.picklist(['version', 'encryption', 'credentials', 'members', 'data-directory', 'unproven']);
export type RevertBlocker = v.InferOutput<typeof revertBlocker>;

const earlierVersion = v.object({
  /** When the agent last saw this version work. Absent for a copy that was found on the node. */
  workedAt: v.optional(isoTimeString),
  /** Where a missing manifest was found. */
  movedTo: v.optional(absolutePath),
  changes: v.array(fileChange),
  barriers: v.array(revertBlocker),
  /** Set if an error or a failed check names the edit. `changes` then leaves out other edits, as far as it can. */
  isBlamed: v.optional(v.boolean()),
});
export type LastWorkingConfig = v.InferOutput<typeof earlierVersion>;

const componentSchema = v.object({
  /** The name of the component's pod, or of its unit without `.service`. */
  name: v.string(),
  role: v.picklist(componentRoles),
  runsAs: componentSupervisor,
  /** The file that administrators edit to configure the component. */
  source: v.optional(absolutePath),
  /** The files that may hold a unit's settings. */
  settings: v.optional(v.array(absolutePath)),
  /**
   * `unready`: the component is running, but doesn't respond or isn't ready. `stopped`: it isn't running, but didn't
   * exit with an error.
   */
  state: v.picklist(['working', 'starting', 'unready', 'exiting', 'stopped', 'unknown']),
  startedAt: v.optional(v.string()),
  /** The component's own error message. */
  error: v.optional(quotedText),
  /** The Kubernetes release in its manifest's image tag, such as `v1.33.2`. */
  version: v.optional(v.string()),
  /** Set if systemd won't start the component at boot. */
  isDisabled: v.optional(v.boolean()),
  /** Set if a pod is running, but its manifest has been edited or removed since it started. */
  hasPendingEdit: v.optional(v.boolean()),
  /** The names of its flags, without their values. */
  flags: v.array(v.string()),
  faults: v.array(faultSchema),
  /**
   * An earlier version of the component's files. Set if the component isn't working and its files differ from that
   * version.
   */
  earlier: v.optional(earlierVersion),
  restartLoop: v.optional(restartLoop),
  /** Set if any failing probes will make the kubelet kill the container. */
  failingProbes: v.optional(v.array(failingProbe)),
  /** Why the component's state or probes couldn't be checked. It may then be broken, although it looks healthy. */
  cutShort: v.optional(quotedText),
  /**
   * The kubelet and the runtime use different cgroup drivers. Set on the affected static pods or, if none is affected,
   * on the first static pod.
   */
  cgroupMismatch: v.optional(cgroupMismatch),
  /** The final log lines of the component's last run. */
  lastLines: v.optional(v.array(quotedText)),
  /** Set if etcd has spent much of the last two minutes waiting for its disk. */
  slowSyncs: v.optional(v.object({ count: nonNegativeInt, longestMs: nonNegativeInt })),
  /** Set if etcd hasn't opened its ports yet, but is still within the time that its startup probe allows. */
  isLoading: v.optional(v.boolean()),
  /** Set if the component exited with an error about its settings, and none of its files has changed since. */
  wouldFailAgain: v.optional(v.boolean()),
  /** A kubeconfig that was renewed after the load balancer started. Set only if the load balancer's address is down. */
  outdatedKubeconfig: v.optional(absolutePath),
  /**
   * An edit that would fix the component, offered if there is no earlier version to revert to. Despite its name,
   * `before` describes the proposed content.
   */
  proposedEdit: v.optional(fileChange),
});
export type Component = v.InferOutput<typeof componentSchema>;

export const controlPlaneReport = v.object({
  /** In the order of `componentRoles`. */
  components: v.array(componentSchema),
  fullDisks: v.array(v.object({ folder: absolutePath, why: v.string() })),
  /** The name under which the kubelet runs the static pods, if that isn't the node's name. */
  renamedTo: v.optional(v.string()),
  /** Set if `rebuild` has set up the machine, but hasn't allowed its API server to start yet. */
  awaitsRebuild: v.optional(v.boolean()),
  /** Set if the manifests, the certificates and etcd's data are all gone, as after `kubeadm reset`. */
  wasReset: v.optional(v.boolean()),
  /** Set if the manifests, the kubeconfigs and the CAs are gone, but the node wasn't reset. */
  hasLostConfiguration: v.optional(v.boolean()),
  /** What someone has restored on the node since it was reset: files in the PKI folder, or data from a snapshot. */
  putBack: v.optional(v.object({ certificates: v.boolean(), data: v.boolean() })),
  /**
   * Set if `kubeadm join` failed on a reset node, after writing the control-plane manifests but before setting up the
   * kubelet and etcd.
   */
  hasFailedJoin: v.optional(v.boolean()),
  /**
   * The open operation, if it has stalled on this node. Components that the operation keeps stopped are omitted from
   * `components`.
   */
  stalledOperation: v.optional(v.string()),
  /** The server in the node's admin.conf. `why` is set if it doesn't answer. */
  endpoint: v.optional(v.object({ url: v.string(), why: v.optional(v.string()) })),
});
export type ControlPlaneReport = v.InferOutput<typeof controlPlaneReport>;

/** `isReady` is absent if the node isn't meant to run an API server. */
export const apiServerReply = v.object({ isReady: v.optional(v.boolean()) });

type Stability = Pick<Component, 'restartLoop' | 'failingProbes' | 'cgroupMismatch'>;
type Condition = Pick<Component, 'state'> & { readonly faults: readonly ComponentFault[] };

/** Whether the component works right now. */
export function isComponentUp({ state, faults }: Condition): boolean {
  return state === 'working' && faults.length === 0;
}

/** Whether the component will go down again, even if it is up now. Restarting such a component won't help. */
export function isUnstable(component: Stability): boolean {
  return (component.restartLoop ?? component.failingProbes ?? component.cgroupMismatch) !== undefined;
}

export function isComponentHealthy(component: Condition & Stability): boolean {
  return isComponentUp(component) && !isUnstable(component);
}

const kubernetesRejectedSettingPattern =
  /unknown flag|invalid (?:argument|value)|is unknown|is not a valid|unrecognized|couldn't parse|failed to load TOML|config file/i;

/** Whether the component exited because it rejects its settings, in which case retrying won't help. */
export function rejectsSettings({ role, error = '' }: Pick<Component, 'role' | 'error'>): boolean {
  return (role === 'etcd' ? rejectedSettingPattern : kubernetesRejectedSettingPattern).test(error);
}

/** Whether the component's own manifest or flags keep it from starting, whatever else is broken. */
export function isMisconfigured(
  component: Pick<Component, 'role' | 'error'> & { readonly faults: readonly ComponentFault[] },
): boolean {
  const definitionFaults = ['manifest-missing', 'file-invalid', 'not-mounted'];
  return rejectsSettings(component) || component.faults.some(({ kind }) => definitionFaults.includes(kind));
}

/**
 * Finds a component by its name, its role, or its name without the `kube-` prefix.
 * @throws {Failure} `unknown-component`.
 */
export function requireComponentByName<NamedComponent extends Pick<Component, 'name' | 'role'>>(
  components: readonly NamedComponent[],
  requestedName: string,
  node: string,
): NamedComponent {
  const match = components.find(({ name, role }) => [name, role, name.replace(/^kube-/, '')].includes(requestedName));
  if (match !== undefined) return match;
  const advice = `one of: ${components.map(({ name }) => name).join(', ') || 'etcd'}`;
  throw wrongUsageFailure({
    reason: 'unknown-component',
    what: `there is no component "${requestedName}"`,
    node,
    next: advice,
  });
}
