import * as v from 'valibot';
import { leaderRoles, type Leader } from '../../core/protocol/kubernetes-health.ts';
import type { KubernetesClient } from '../api-server/kubernetes-client.ts';

const rbac = '/apis/rbac.authorization.k8s.io/v1';
const denial = v.object({ status: v.object({ allowed: v.literal(false) }) });

/** The controllers whose ClusterRoleBinding is gone. Another role lets them renew their leases, so they look alive. */
export async function findLostBindings(api: KubernetesClient): Promise<Leader['role'][]> {
  const lost = leaderRoles.map(async (role) => {
    const user = `system:${role}`;
    // A cluster without RBAC has neither.
    if ((await api.has(`${rbac}/clusterrolebindings/${user}`)) || !(await api.has(`${rbac}/clusterroles/${user}`)))
      return [];
    // A binding with another name may have replaced it. A review is not stored.
    const spec = { user, groups: ['system:authenticated'], resourceAttributes: { verb: 'watch', resource: 'pods' } };
    return v.is(denial, await api.create('/apis/authorization.k8s.io/v1/subjectaccessreviews', { spec })) ? [role] : [];
  });
  return (await Promise.all(lost)).flat();
}
