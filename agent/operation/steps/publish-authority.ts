import * as v from 'valibot';
import { withExtended } from '../../../core/certificates/authority.ts';
import { editKubeconfig, readKubeconfig } from '../../../core/certificates/kubeconfig.ts';
import { apiFor } from './cluster-records.ts';
import type { OneWayStep } from './step.ts';

const path = '/api/v1/namespaces/kube-public/configmaps/cluster-info';
const clusterInfo = v.object({ data: v.object({ kubeconfig: v.string() }) });

/**
 * Writes the extended CA to cluster-info, where joining nodes read it. The controller-manager then re-signs
 * cluster-info and updates kube-root-ca.crt in every namespace.
 */
export const publishAuthorityStep: OneWayStep<'publish-authority'> = {
  apply: async (step, context) => {
    const api = apiFor(step, context);
    const found = v.safeParse(clusterInfo, await api.get(path));
    // Only kubeadm creates this ConfigMap.
    if (!found.success) return;
    const old = found.output.data.kubeconfig;
    const { authority } = readKubeconfig(old, 'cluster-info');
    if (authority === undefined) return;
    const kubeconfig = editKubeconfig(old, 'cluster-info', { authority: withExtended(authority, step.certificate) });
    await api.patch(path, { data: { kubeconfig } });
  },
};
