/** Whether Kubernetes works, as seen through one node's API server. Contains no secrets. */
import * as v from 'valibot';
import { type Component, componentRoles } from './control-plane.ts';
import { nonNegativeInt, quotedText } from './values.ts';

const webhook = v.object({
  type: v.picklist(['validating', 'mutating']),
  configuration: v.string(),
  name: v.string(),
  /** Where the webhook is served: the text `the Service NAMESPACE/NAME`, or the host in the webhook's URL. */
  backend: v.string(),
  failurePolicy: v.string(),
  timeoutSeconds: nonNegativeInt,
});
export type Webhook = v.InferOutput<typeof webhook>;

const testWrite = v.object({
  verb: v.picklist(['create', 'update']),
  resource: v.string(),
  namespace: v.optional(v.string()),
  /**
   * `denied` means that a policy or RBAC rejected the write. `slow` means that the response came late, or not at all.
   */
  result: v.picklist(['passed', 'denied', 'slow', 'failed']),
  why: v.optional(quotedText),
  /** The webhooks that failed. For a slow write, the webhooks that may have delayed the write. */
  webhooks: v.array(webhook),
});
export type TestWrite = v.InferOutput<typeof testWrite>;

export const leaderRoles = ['kube-controller-manager', 'kube-scheduler'] as const;

const leaderSchema = v.object({
  role: v.picklist(leaderRoles),
  state: v.picklist(['renewed', 'expired', 'no-election']),
  /** The last holder: its node's name if that is the reporting node, and otherwise its host name. */
  holder: v.optional(v.string()),
  /** The time since the last renewal. Absent if there is no lease. */
  silentSeconds: v.optional(nonNegativeInt),
  /** How long the holder had been the leader when it last renewed the lease. */
  heldSeconds: v.optional(nonNegativeInt),
});
export type Leader = v.InferOutput<typeof leaderSchema>;

export const leadersReply = v.object({ leaders: v.array(leaderSchema) });

/** Whether a controller has exited because it couldn't renew its lease, or found no API server when it started. */
export function hasLostApiServer({ role, state, error = '' }: Pick<Component, 'role' | 'state' | 'error'>): boolean {
  const isController = leaderRoles.some((leaderRole) => leaderRole === role);
  return isController && state === 'exiting' && /leader ?elect|connection refused/i.test(error);
}

const silentKubelet = v.object({
  node: v.string(),
  silentSeconds: nonNegativeInt,
  isControlPlane: v.boolean(),
  isCordoned: v.optional(v.boolean()),
});
export type SilentKubelet = v.InferOutput<typeof silentKubelet>;

export const loginHolders = ['admin', ...leaderRoles, 'kubelet'] as const;
const componentRoleSchema = v.picklist(componentRoles);
/**
 * Set if the server's certificate doesn't cover the host that a client connects to. `names` lists the names that the
 * certificate does cover.
 */
const uncoveredHostSchema = v.optional(v.object({ host: v.string(), names: v.array(v.string()) }));

const problemSchema = v.variant('kind', [
  v.object({
    kind: v.literal('login'),
    holder: v.picklist(loginHolders),
    file: v.string(),
    trouble: v.picklist(['missing', 'unusable', 'unreachable', 'rejected']),
    uncovered: uncoveredHostSchema,
    why: quotedText,
  }),
  v.object({
    kind: v.literal('permission'),
    /** The name of a role binding in `grants`. */
    binding: v.string(),
    user: v.string(),
    /** The user's kubeconfig. */
    file: v.optional(v.string()),
    denied: v.array(v.string()),
    cause: v.picklist([
      'other-identity',
      'binding-missing',
      'subject-missing',
      'other-role',
      'role-missing',
      'role-changed',
      'unknown',
    ]),
  }),
  v.object({
    kind: v.literal('flag'),
    component: componentRoleSchema,
    flag: v.string(),
    needs: v.string(),
    why: quotedText,
  }),
  v.object({ kind: v.literal('cache') }),
  v.object({
    kind: v.literal('node'),
    trouble: v.picklist(['unregistered', 'unready', 'unreachable']),
    why: quotedText,
  }),
  v.object({ kind: v.literal('stalled'), component: componentRoleSchema, why: quotedText, waitedSeconds: v.number() }),
  v.object({ kind: v.literal('skew'), component: componentRoleSchema, version: v.string(), apiServer: v.string() }),
  v.object({ kind: v.literal('service'), why: v.string(), uncovered: uncoveredHostSchema }),
  v.object({ kind: v.literal('api-service'), name: v.string(), backend: v.string(), why: quotedText }),
  v.object({
    kind: v.literal('kubeadm'),
    name: v.picklist(['kubeadm-config', 'kubelet-config', 'cluster-info']),
    why: quotedText,
  }),
]);
export type KubernetesProblem = v.InferOutput<typeof problemSchema>;
export type ProblemOf<Kind extends KubernetesProblem['kind']> = Extract<KubernetesProblem, { kind: Kind }>;

export type NodeCheckName =
  | 'logins'
  | 'permissions'
  | 'cache'
  | 'node'
  | 'controllers'
  | 'versions'
  | 'service'
  | 'discovery'
  | 'kubeadm';

/** Set if `unchecked` is a timeout or an error. Absent if the check doesn't apply, or the agent may not run it. */
const isCutShort = v.optional(v.boolean());

/**
 * The result of one check. `unchecked` says why the check didn't finish. The check has passed if `problems` is empty
 * and `unchecked` is absent.
 */
const nodeCheck = v.object({
  name: v.string(),
  problems: v.array(problemSchema),
  unchecked: v.optional(quotedText),
  isCutShort,
});
export type NodeCheck = v.InferOutput<typeof nodeCheck>;

/** What kubeadm would write into etcd's manifest on one node. Has `data-dir` and the settings of `config set`. */
const kubeadmEtcd = v.object({
  /** According to the ConfigMap kubeadm-config, by flag name. */
  values: v.record(v.string(), v.string()),
  /** The flags that a kubeadm patch on this node may change. */
  patched: v.array(v.string()),
});
export type KubeadmEtcd = v.InferOutput<typeof kubeadmEtcd>;

export const kubernetesHealth = v.object({
  /** When the checks began, by the node's clock. */
  checkedAt: v.optional(v.string()),
  writes: v.array(testWrite),
  /** An expired lease is listed only if this node is meant to run the component. */
  leaders: v.array(leaderSchema),
  /** Absent if the nodes' leases could not be read. */
  silentKubelets: v.optional(v.array(silentKubelet)),
  /** How many kubelets renew their leases. */
  reportingKubelets: v.optional(nonNegativeInt),
  checks: v.optional(v.array(nodeCheck)),
  /** The Kubernetes version in the ConfigMap kubeadm-config, such as `v1.34.3`. */
  configuredVersion: v.optional(v.string()),
  /** Absent unless kubeadm runs etcd. */
  kubeadmEtcd: v.optional(kubeadmEtcd),
  /** Why the webhooks or leases could not be read. */
  unchecked: v.optional(v.string()),
  isCutShort,
});
export type KubernetesHealth = v.InferOutput<typeof kubernetesHealth>;

/** Reads the API server's error for a webhook that it couldn't call. Drops the URL, whose path may hold a secret. */
export function parseWebhookFailure(message: string): { readonly name: string; readonly cause: string } | undefined {
  const [, name, cause = ''] =
    /failed calling webhook "([\w.-]+)": (?:failed to call webhook: )?(?:Post \S+ )?(.{0,200})/.exec(message) ?? [];
  return name === undefined ? undefined : { name, cause };
}
