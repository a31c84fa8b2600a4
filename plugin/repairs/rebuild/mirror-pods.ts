/** Turns mirror pods, the kubelets' copies of their static pods in the cluster, back into manifests. Pure. */
import * as v from 'valibot';
import { stringify } from 'yaml';

export interface StaticPod {
  readonly node: string;
  /** Without the node's name, which the kubelet appends. */
  readonly name: string;
  readonly manifest: string;
  /** Whether the pod was ready when the snapshot was taken. */
  readonly wasReady: boolean;
}

const strings = v.nullish(v.record(v.string(), v.string()), {});
const pod = v.object({
  metadata: v.object({
    // The name becomes a file name.
    name: v.pipe(v.string(), v.regex(/^[a-z0-9][a-z0-9.-]*$/)),
    namespace: v.string(),
    // A kubelet deletes every mirror pod that has no manifest, including those that a user has made up.
    deletionTimestamp: v.optional(v.null()),
    labels: strings,
    annotations: strings,
  }),
  spec: v.looseObject({ nodeName: v.string() }),
  status: v.nullish(v.object({ conditions: v.nullish(v.array(v.object({ type: v.string(), status: v.string() }))) })),
});

/** The kubelet and the admission plugins add these. */
const addedFields = ['nodeName', 'tolerations', 'preemptionPolicy'];

/** Undefined unless the object mirrors a manifest file. */
export function staticPodOf(object: unknown): StaticPod | undefined {
  const read = v.safeParse(pod, object);
  if (!read.success || read.output.metadata.annotations['kubernetes.io/config.source'] !== 'file') return undefined;
  const { metadata, spec, status } = read.output;
  if (metadata.annotations['kubernetes.io/config.mirror'] === undefined) return undefined;
  const name = metadata.name.slice(0, -spec.nodeName.length - 1);
  if (/^(?:etcd$|kube-(?:apiserver|controller-manager|scheduler)$)/.test(name) && metadata.namespace !== 'kube-system')
    return undefined;
  const annotations = without(metadata.annotations, (key) => key.startsWith('kubernetes.io/config.'));
  const manifest = {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { ...metadata, name, annotations },
    spec: without(spec, (key) => addedFields.includes(key)),
  };
  const isUnknown = (key: unknown) => /^unknownField\d+$/.test(String(key));
  return {
    node: spec.nodeName,
    name,
    // The kubelet reads YAML 1.1, in which a bare `yes` is not a string. The layout is kubeadm's.
    manifest: stringify(manifest, (key, value: unknown) => (isUnknown(key) ? undefined : value), {
      version: '1.1',
      indentSeq: false,
      lineWidth: 0,
      sortMapEntries: true,
    }),
    wasReady: status?.conditions?.some((each) => each.type === 'Ready' && each.status === 'True') === true,
  };
}

function without(object: object, isLeftOut: (key: string) => boolean): object {
  return Object.fromEntries(Object.entries(object).filter(([key]) => !isLeftOut(key)));
}
