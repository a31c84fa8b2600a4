/** Finds and reads the certificates that the control plane needs besides etcd's. */
import { posix } from 'node:path';
import { caIdentityOf, parseCertificates } from '../../core/certificates/identity.ts';
import { readKubeconfig } from '../../core/certificates/kubeconfig.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import type { CertificateReport, CertificateRole } from '../../core/protocol/inspection.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { findCaKey, inspectCertificateFile, type CertificateLocation } from '../config-files/read-certificates.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { DetectedApiServerConfig } from './api-server.ts';

/** kubeadm's kubeconfigs. A node need not have all of them. */
const kubeconfigs: readonly (readonly [CertificateRole, string])[] = [
  ['admin.conf', '/etc/kubernetes/admin.conf'],
  ['super-admin.conf', '/etc/kubernetes/super-admin.conf'],
  ['controller-manager.conf', '/etc/kubernetes/controller-manager.conf'],
  ['scheduler.conf', '/etc/kubernetes/scheduler.conf'],
  ['kubelet-client', '/etc/kubernetes/kubelet.conf'],
];

/**
 * Reports on the API server's certificates, the kubeconfigs and their CAs. Never fails. Empty without an API server,
 * and for distributions, which rotate their certificates themselves.
 */
export async function controlPlaneCertificates(
  server: DetectedApiServerConfig | undefined,
  etcd: Pick<EtcdSetup, 'managedBy'> | undefined,
  on: HostNode,
): Promise<CertificateReport[]> {
  if (server === undefined || etcd?.managedBy !== undefined) return [];
  const { serving, kubeletClient, frontProxyClient, clientCa, frontProxyCa } = server.pki;
  const authority = async (role: CertificateRole, file: string | undefined) =>
    file === undefined
      ? undefined
      : { role, file, keyFile: await findCaKey(file, on.root, false).catch(() => undefined) };
  const read = async (place: CertificateLocation | undefined) => place && (await inspectCertificateFile(place, on));
  const reports = await Promise.all([
    read(serving && { role: 'apiserver', ...serving, caFile: clientCa }),
    read(kubeletClient && { role: 'apiserver-kubelet-client', ...kubeletClient, caFile: clientCa }),
    read(frontProxyClient && { role: 'front-proxy-client', ...frontProxyClient, caFile: frontProxyCa }),
    ...kubeconfigs.map(([role, file]) => readClientOf({ role, file, caFile: clientCa }, on)),
    authority('kubernetes-ca', clientCa).then(read),
    authority('front-proxy-ca', frontProxyCa).then(read),
  ]);
  return reports.filter((report) => report !== undefined);
}

/** Undefined if the kubeconfig doesn't exist, or logs in without a certificate. */
async function readClientOf(place: CertificateLocation, on: HostNode): Promise<CertificateReport | undefined> {
  const { role, file } = place;
  try {
    const text = await on.root.readTextIfThere(file);
    if (text === undefined) return undefined;
    const { server, authority = '', client, clientFiles } = readKubeconfig(text, file);
    const trusts = parseCertificates(authority).map((each) => ({
      identity: caIdentityOf(each),
      notAfter: each.validToDate.toISOString(),
    }));
    const kubeconfig = { file, server, trusts };
    if (client !== undefined)
      return { ...(await inspectCertificateFile({ ...place, embedded: client }, on)), kubeconfig };
    if (clientFiles === undefined) return undefined;
    const beside = (path: string) => posix.resolve(posix.dirname(file), path);
    const files = { file: beside(clientFiles.certFile), keyFile: beside(clientFiles.keyFile) };
    return { ...(await inspectCertificateFile({ ...place, ...files }, on)), kubeconfig };
  } catch (thrown) {
    return { role, file, problem: failureToRecord(thrown, on.node) };
  }
}
