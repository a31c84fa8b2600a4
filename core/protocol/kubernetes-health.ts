/** Whether Kubernetes works, as seen through one node's API server. Contains no secrets. */
import * as v from 'valibot';
import { nonNegativeInt, quotedText } from './values.ts';

/** GET: kubernetesHealth. */
export const kubernetesHealthPath = '/v1/kubernetes-health';

const webhook = v.object({
  type: v.picklist(['validating', 'mutating']),
  configuration: v.string(),
  name: v.string(),
  /** `the Service NAMESPACE/NAME`, or the host of its URL. */
  backend: v.string(),
  failurePolicy: v.string(),
  timeoutSeconds: nonNegativeInt,
});
export type Webhook = v.InferOutput<typeof webhook>;

const testWrite = v.object({
  verb: v.picklist(['create', 'update']),
  resource: v.string(),
  namespace: v.optional(v.string()),
  /** `denied`: a policy or RBAC said no. `slow`: the answer came late, or never. */
  result: v.picklist(['passed', 'denied', 'slow', 'failed']),
  why: v.optional(quotedText),
  /** The webhooks that failed or, for a slow write, those that it may have waited for. */
  webhooks: v.array(webhook),
});
export type TestWrite = v.InferOutput<typeof testWrite>;

export const leaderRoles = ['kube-controller-manager', 'kube-scheduler'] as const;

const leader = v.object({
  role: v.picklist(leaderRoles),
  state: v.picklist(['renewed', 'expired', 'no-election']),
  /** The host name of the last holder. */
  holder: v.optional(v.string()),
  /** The time since the last renewal. Absent if there is no lease. */
  silentSeconds: v.optional(nonNegativeInt),
  /** How long the holder had led at the last renewal. */
  heldSeconds: v.optional(nonNegativeInt),
});
export type Leader = v.InferOutput<typeof leader>;

const silentKubelet = v.object({ node: v.string(), silentSeconds: nonNegativeInt, isControlPlane: v.boolean() });
export type SilentKubelet = v.InferOutput<typeof silentKubelet>;

export const kubernetesHealth = v.object({
  writes: v.array(testWrite),
  /** An expired lease is listed only if this node is meant to run the component. */
  leaders: v.array(leader),
  /** Absent if the nodes' leases could not be read. */
  silentKubelets: v.optional(v.array(silentKubelet)),
  /** The components that lack their permissions, because their ClusterRoleBinding is gone. */
  lostBindings: v.optional(v.array(v.picklist(leaderRoles))),
  /** Why some of the checks were not possible. */
  unchecked: v.optional(v.string()),
});
export type KubernetesHealth = v.InferOutput<typeof kubernetesHealth>;

/** Reads the API server's error for a webhook that it couldn't call. Drops the URL, whose path may hold a secret. */
export function parseWebhookFailure(message: string): { readonly name: string; readonly cause: string } | undefined {
  const [, name, cause = ''] =
    /failed calling webhook "([\w.-]+)": (?:failed to call webhook: )?(?:Post \S+ )?(.{0,200})/.exec(message) ?? [];
  return name === undefined ? undefined : { name, cause };
}
