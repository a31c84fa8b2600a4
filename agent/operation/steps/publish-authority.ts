import * as v from 'valibot';
import { withRenewedCa } from '../../../core/certificates/authority.ts';
import { editKubeconfig, readKubeconfig } from '../../../core/certificates/kubeconfig.ts';
import { clusterInfoPath } from '../../api-server/cluster-info.ts';
import { createStepKubernetesClient, restartKubeProxy, restartWorkload } from './cluster-records.ts';
import { isOwnMemberOut } from './settle.ts';
import type { StepDriverWithoutUndo } from './step.ts';

const clusterInfo = v.object({ data: v.object({ kubeconfig: v.string() }) });
const rootCaPath = '/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt';
const rootCa = v.object({ data: v.object({ 'ca.crt': v.string() }) });

/**
 * Gives the extended CA to joining nodes, and to kube-proxy and CoreDNS, which every Service depends on. Restarts those
 * pods, because they read the CA only at startup.
 */
export const publishRenewedCaStep: StepDriverWithoutUndo<'publish-authority'> = {
  apply: async (step, context) => {
    if (step.unlessMemberIsOut === true && (await isOwnMemberOut(context))) return;
    const api = createStepKubernetesClient(step, context);
    await updateClusterInfo(api, step.certificate);
    // The controller-manager updates this ConfigMap in every namespace, but possibly only after the pods have
    // restarted.
    const old = v.safeParse(rootCa, await api.get(rootCaPath));
    if (old.success)
      await api.patch(rootCaPath, { data: { 'ca.crt': withRenewedCa(old.output.data['ca.crt'], step.certificate) } });
    await restartKubeProxy(api, context.operation);
    await restartWorkload(api, '/apis/apps/v1/namespaces/kube-system/deployments/coredns', context.operation);
  },
};

/**
 * Updates the CA in the cluster-info ConfigMap, which only kubeadm creates. The controller-manager then signs it again.
 */
async function updateClusterInfo(
  api: ReturnType<typeof createStepKubernetesClient>,
  certificate: string,
): Promise<void> {
  const found = v.safeParse(clusterInfo, await api.get(clusterInfoPath));
  if (!found.success) return;
  const old = found.output.data.kubeconfig;
  const { authority } = readKubeconfig(old, 'cluster-info');
  if (authority === undefined) return;
  const kubeconfig = editKubeconfig(old, 'cluster-info', { authority: withRenewedCa(authority, certificate) });
  await api.patch(clusterInfoPath, { data: { kubeconfig } });
}
