import type { Cluster } from '../../cluster/cluster.ts';
import { largestQuotaBytes } from '../../repairs/config/plan-config.ts';
import type { Remedy } from '../remedy.ts';

const mib = 1024 ** 2;

/**
 * Doubles the quota, up to what etcd recommends. Offers nothing if a disk could not hold that much: a full disk is worse
 * than a full quota.
 */
export function raiseQuotaRemedies({ answering }: Cluster): Remedy[] {
  const sizes = answering.flatMap(({ details: { etcd, member, disk } }) =>
    etcd === undefined || member === undefined
      ? []
      : [{ quotaBytes: etcd.quotaBytes, usedBytes: member.status.dbSizeBytes, freeBytes: disk?.freeBytes ?? 0 }],
  );
  const largestBytes = Math.max(0, ...sizes.flatMap(({ quotaBytes, usedBytes }) => [quotaBytes, usedBytes]));
  const wantedBytes = Math.min(largestQuotaBytes, Math.ceil((2 * largestBytes) / mib) * mib);
  if (wantedBytes <= largestBytes || sizes.some(({ usedBytes, freeBytes }) => wantedBytes - usedBytes > freeBytes))
    return [];
  return [{ kind: 'config-set', setting: 'quota-backend-bytes', value: `${wantedBytes / mib}MiB` }];
}
