/**
 * Compares the CA and address in kubeadm's ConfigMap cluster-info with those of this node. They differ after a snapshot
 * has been restored onto a new control plane.
 */
import { isIP } from 'node:net';
import * as v from 'valibot';
import { caIdentityOf, parseCertificates } from '../../core/cluster/certificates/identity.ts';
import { editKubeconfig, readKubeconfig } from '../../core/cluster/certificates/kubeconfig.ts';
import {
  formerControlPlane,
  type EndpointChange,
  type FormerControlPlane,
} from '../../core/base/protocol/certificates.ts';
import { endpointOf, hostOf, isLoopback } from '../../core/base/network/url.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findApiServer } from './api-server.ts';
import type { KubernetesClient } from './kubernetes-client.ts';

export const clusterInfoPath = '/api/v1/namespaces/kube-public/configmaps/cluster-info';
const adminConfPath = '/etc/kubernetes/admin.conf';
/**
 * The annotation that records the former control plane. It holds only public data, because anyone may read
 * cluster-info.
 */
const annotationKey = 'kubectl-etcd/former-control-plane';

const annotationSchema = v.fallback(v.optional(v.pipe(v.string(), v.parseJson(), formerControlPlane)), undefined);
const configMapSchema = v.object({
  metadata: v.object({ annotations: v.nullish(v.object({ [annotationKey]: annotationSchema })) }),
  data: v.object({ kubeconfig: v.string() }),
});

export interface ClusterInfo {
  readonly kubeconfig: string;
  /** The CA that this node's clients trust. */
  readonly authority: string;
  /** The CA published in cluster-info. Set only if it doesn't verify this API server's certificate. */
  readonly outdatedAuthority: string | undefined;
  /** The published server's URL. */
  readonly server: string;
  /** Set if the address in cluster-info doesn't belong to this control plane. */
  readonly endpoint: EndpointChange | undefined;
  /** Set if the CA or the address has been replaced before. */
  readonly former: FormerControlPlane | undefined;
}

/** Undefined unless kubeadm has set up both the cluster and this node. */
export async function readClusterInfo(api: KubernetesClient, host: HostNode): Promise<ClusterInfo | undefined> {
  const adminConfText = await host.root.readTextIfExists(adminConfPath);
  const parsed = v.safeParse(configMapSchema, adminConfText === undefined ? undefined : await api.get(clusterInfoPath));
  if (adminConfText === undefined || !parsed.success) return undefined;
  const { kubeconfig } = parsed.output.data;
  const [publishedConfig, adminConfig] = [
    readKubeconfig(kubeconfig, 'cluster-info'),
    readKubeconfig(adminConfText, adminConfPath),
  ];
  const servingCertFile = (await findApiServer(await readManifests(host.root), host))?.pki.serving?.file;
  const chain = parseCertificates((servingCertFile && (await host.root.readTextIfExists(servingCertFile))) ?? '');
  const [servingCertificate] = chain;
  const verifiesServer = (pem: string) =>
    parseCertificates(pem).some((ca) =>
      chain.some((certificate) => caIdentityOf(certificate) === caIdentityOf(ca) || certificate.verify(ca.publicKey)),
    );
  // If the CA in admin.conf doesn't verify the API server, admin.conf is itself outdated, so we can't compare
  // cluster-info with it.
  if (
    servingCertificate === undefined ||
    adminConfig.authority === undefined ||
    !verifiesServer(adminConfig.authority)
  ) {
    return undefined;
  }
  if (publishedConfig.authority === undefined) return undefined;
  const isCaOutdated = !verifiesServer(publishedConfig.authority);
  const publishedHost = hostOf(publishedConfig.server);
  const isCovered =
    (isIP(publishedHost) === 0
      ? servingCertificate.checkHost(publishedHost)
      : servingCertificate.checkIP(publishedHost)) !== undefined;
  const [publishedEndpoint, adminEndpoint] = [endpointOf(publishedConfig.server), endpointOf(adminConfig.server)];
  // If the CA is unchanged and the certificate covers the published name, that name may be a load balancer that
  // admin.conf bypasses.
  const hasMoved =
    publishedEndpoint !== adminEndpoint && !isLoopback(adminConfig.server) && (isCaOutdated || !isCovered);
  return {
    kubeconfig,
    authority: adminConfig.authority,
    outdatedAuthority: isCaOutdated ? publishedConfig.authority : undefined,
    server: publishedConfig.server,
    endpoint: hasMoved ? { from: publishedEndpoint, to: adminEndpoint } : undefined,
    former: parsed.output.metadata.annotations?.[annotationKey],
  };
}

/** Publishes this control plane, and records the former one, in a single write. */
export async function writeClusterInfo(
  api: KubernetesClient,
  info: ClusterInfo,
  former: FormerControlPlane,
): Promise<void> {
  const authority = info.outdatedAuthority === undefined ? undefined : info.authority;
  const kubeconfig = editKubeconfig(info.kubeconfig, 'cluster-info', { authority, server: former.newServer });
  const annotations = { [annotationKey]: JSON.stringify(former) };
  await api.patch(clusterInfoPath, { metadata: { annotations }, data: { kubeconfig } });
}
