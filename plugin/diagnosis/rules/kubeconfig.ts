import { reachableNodes } from '../../cluster/cluster.ts';
import type { Rule } from '../finding.ts';
import { repairStep } from '../../repairs/repair.ts';

/**
 * The user's kubeconfig is usually a copy of admin.conf, so it expires with the cluster's certificates, and renewing those
 * doesn't make kubectl work. Only such a copy is replaced automatically.
 */
export const kubeconfigExpiredRule: Rule = (cluster) => {
  const { expiredLogin, nowMs } = cluster;
  const admins = reachableNodes(cluster)
    .flatMap(({ details }) => details.controlPlane ?? [])
    .flatMap(({ role, facts }) => (role === 'admin.conf' ? (facts ?? []) : []));
  // The nodes' certificates come first, and another rule reports them.
  if (expiredLogin === undefined || admins.some(({ notAfter }) => Date.parse(notAfter) <= nowMs)) return [];
  const { subject, expiredAt, soleFile } = expiredLogin;
  const isCopy = soleFile !== undefined && admins.some((admin) => admin.subject === subject);
  const repair = { kind: 'renew-kubeconfig', file: isCopy ? soleFile : undefined } as const;
  return {
    severity: 'warning',
    rule: 'kubeconfig-expired',
    what: `kubectl cannot log in: the certificate in ${soleFile ?? 'your kubeconfig'} expired on ${expiredAt.slice(0, 10)}`,
    where: [],
    evidence: [`it was issued to ${subject}`],
    commands: [repairStep(repair)],
    remedies: isCopy ? [repair] : [],
  };
};
