/** Reads Leases, and tells how long ago they were renewed. */
import * as v from 'valibot';
import type { KubernetesClient } from './kubernetes-client.ts';

const time = v.nullish(v.string());
const lease = v.object({
  metadata: v.object({ name: v.string(), managedFields: v.nullish(v.array(v.object({ time })), []) }),
  spec: v.object({
    holderIdentity: v.nullish(v.string()),
    leaseDurationSeconds: v.nullish(v.number(), 0),
    acquireTime: time,
    renewTime: time,
  }),
});
export type Lease = v.InferOutput<typeof lease>;

const leasesPerPage = 1_000;

export function listLeases(api: KubernetesClient, namespace: string): Promise<Lease[]> {
  return api.list(`/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases`, lease, leasesPerPage);
}

/**
 * `renewTime` is by the holder's clock, and the times in `managedFields` are by an API server's. Either clock may be
 * wrong, so the closer one counts. A time far in the future is no sign of life either.
 */
export function secondsSinceRenewal({ metadata, spec }: Lease, nowMs: number): number {
  const times = [spec.renewTime, ...metadata.managedFields.map((each) => each.time)];
  return Math.round(Math.min(...times.map((each) => Math.abs(nowMs - new Date(each ?? 0).getTime()))) / 1000);
}
