/** The facts about a Node that matter when control-plane machines are replaced. */
import * as v from 'valibot';

const rolePrefix = 'node-role.kubernetes.io/';
const strings = v.nullish(v.record(v.string(), v.string()), {});
const taint = v.object({ key: v.string(), value: v.optional(v.string()), effect: v.string() });

export interface NodeRecord {
  readonly name: string;
  readonly addresses: readonly string[];
  readonly isControlPlane: boolean;
  /** The node-role labels. */
  readonly roles: Readonly<Record<string, string>>;
  /** The node-role taints. Kubernetes manages those for node conditions itself. */
  readonly taints: readonly v.InferOutput<typeof taint>[];
  /** Set if its kubelet had `--node-ip`. */
  readonly hasNodeIp?: boolean;
}

export const nodeRecord = v.pipe(
  v.object({
    metadata: v.object({ name: v.string(), labels: strings, annotations: strings }),
    spec: v.nullish(v.object({ taints: v.nullish(v.array(taint)) })),
    status: v.nullish(v.object({ addresses: v.nullish(v.array(v.object({ address: v.string() }))) })),
  }),
  v.transform(({ metadata: { name, labels, annotations }, spec, status }): NodeRecord => ({
    name,
    addresses: (status?.addresses ?? []).map(({ address }) => address),
    isControlPlane: ['control-plane', 'master'].some((role) => labels[`${rolePrefix}${role}`] !== undefined),
    roles: Object.fromEntries(Object.entries(labels).filter(([label]) => label.startsWith(rolePrefix))),
    taints: (spec?.taints ?? []).filter(({ key }) => key.startsWith(rolePrefix)),
    hasNodeIp: annotations['alpha.kubernetes.io/provided-node-ip'] !== undefined,
  })),
);
