/** Identifies a cluster's Kubernetes CA, both in its ca.crt and among its objects, so that the two can be compared. */
import { getStringAtPath } from '../../data/kubernetes/fields.ts';
import { decodeObject } from '../../data/kubernetes/object.ts';
import { caIdentityOf, parseCertificates } from './identity.ts';

/** The ConfigMaps in which the control plane publishes its CA, each with the entry that holds it. */
const caEntryByEtcdKey: ReadonlyMap<string, string> = new Map([
  ['/registry/configmaps/kube-system/kube-root-ca.crt', 'ca.crt'],
  ['/registry/configmaps/kube-system/extension-apiserver-authentication', 'client-ca-file'],
]);

/**
 * The identities of the CAs in a PEM bundle; empty if it is unreadable. Skips any CA that signed another CA in the
 * bundle, because such a root may be shared by all of a company's clusters, and so doesn't identify one.
 */
export function caIdentitiesInPemBundle(pem: string): string[] {
  try {
    const certificates = parseCertificates(pem);
    return certificates
      .filter(
        (certificate) =>
          !certificates.some(
            (other) => caIdentityOf(other) !== caIdentityOf(certificate) && other.verify(certificate.publicKey),
          ),
      )
      .map(caIdentityOf);
  } catch {
    return [];
  }
}

/**
 * The identities of the CAs in an etcd value. Empty unless the key is one of the ConfigMaps that publish the cluster's
 * CA.
 */
export function caIdentitiesInEtcdValue(key: string, value: Buffer): string[] {
  const entry = caEntryByEtcdKey.get(key);
  if (entry === undefined) return [];
  const decoded = decodeObject(value);
  return 'object' in decoded ? caIdentitiesInPemBundle(getStringAtPath(decoded.object, 'data', entry) ?? '') : [];
}

/** The URL of the API servers, if the etcd value is kubeadm's ConfigMap cluster-info. */
export function serverInEtcdValue(key: string, value: Buffer): string | undefined {
  if (key !== '/registry/configmaps/kube-public/cluster-info') return undefined;
  const decoded = decodeObject(value);
  const kubeconfig = 'object' in decoded ? getStringAtPath(decoded.object, 'data', 'kubeconfig') : undefined;
  const [, server] = /^\s*server: *["']?(https:\/\/[^\s"']{1,300})/m.exec(kubeconfig ?? '') ?? [];
  return server !== undefined && URL.canParse(server) ? server : undefined;
}
