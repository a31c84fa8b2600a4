/**
 * Issues the certificates and kubeconfigs that kubeadm would create, for machines without kubeadm. They are modeled on
 * the old node's, with the same CAs but a new name and address.
 */
import { X509Certificate } from 'node:crypto';
import { isIP, SocketAddress } from 'node:net';
import { posix } from 'node:path';
import * as v from 'valibot';
import type { BundleFile } from '../../../core/backups/bundle/bundle.ts';
import { kubeadmIssuedFiles, type BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { kubeconfigText } from '../../../core/cluster/certificates/kubeconfig.ts';
import { minorOf } from '../../../core/base/versions/etcd-versions.ts';
import { parseBoundedYaml } from '../../../core/base/files/bounded-yaml.ts';
import { getValueAtPath } from '../../../core/data/kubernetes/fields.ts';
import type { CertificateProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { kubeletFlags, kubeletFlagsPath, storedClusterConfiguration } from './kubeadm-configuration.ts';
import { MachineSettings } from './machine-settings.ts';
import type { Machine } from './machine.ts';
import type { BackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

/** Whether the machine's kubeadm has the cluster's minor version. Other versions would write different files. */
export function hasKubeadm({ kubeadm }: Pick<Machine, 'kubeadm'>, cluster: ClusterInSnapshot): boolean {
  const version = cluster.kubeadm?.kubernetesVersion ?? '';
  return kubeadm !== undefined && minorOf(kubeadm) === minorOf(version);
}

/** The user names and groups for these kubeconfigs come from their embedded certificates. */
const adminKubeconfigs = ['/etc/kubernetes/admin.conf', '/etc/kubernetes/super-admin.conf'];
const controllerKubeconfigs = ['/etc/kubernetes/controller-manager.conf', '/etc/kubernetes/scheduler.conf'];
/** Kubelet files, which work on any machine once the name and address are replaced. */
const kubeletFilePattern = /^\/var\/lib\/kubelet\/(?!pki\/)|\/kubelet\.service\.d\/10-kubeadm\.conf$/;

/**
 * The first file that `issuePkiFiles` needs but the bundle lacks. If a file is missing, only kubeadm can set up the
 * machine.
 */
export function findMissingPkiInput(files: BundleFiles, { pki }: BackedUpNode): string | undefined {
  const certificatePaths = kubeadmIssuedFiles(pki).filter((path) => path.endsWith('.crt'));
  const requiredPaths = [
    ...certificatePaths,
    ...adminKubeconfigs.slice(0, 1),
    ...controllerKubeconfigs,
    '/var/lib/kubelet/config.yaml',
  ];
  return requiredPaths.find((path) => !files.has(path));
}

/** Creates a new machine's certificates, kubeconfigs and kubelet files. Generates new keys on every call. */
export function issuePkiFiles(machine: MachineAddress, target: RebuildTarget): BundleFile[] {
  const { name, address } = machine;
  const settings = new MachineSettings(machine, target);
  const { files, oldNode, endpoint } = target;
  const textOf = (path: string) => files.get(path)?.toString('utf8') ?? '';
  const textFile = (path: string, text: string, mode = 0o600): BundleFile => ({ path, mode, bytes: Buffer.from(text) });
  const renameHost = (text: string) =>
    settings.hostFor(isIP(text) === 6 ? new SocketAddress({ address: text, family: 'ipv6' }).address : text);
  const issue = (ca: string, profile: CertificateProfile) => {
    const path = posix.join(oldNode.pki, ca);
    return issueKeyPair({ authority: { certificate: textOf(`${path}.crt`), key: textOf(`${path}.key`) }, profile });
  };

  const configuredSans = v.parse(
    v.fallback(v.array(v.string()), []),
    getValueAtPath(parseBoundedYaml(storedClusterConfiguration(target).text), ['apiServer', 'certSANs']),
  );
  const keyPairFiles = kubeadmIssuedFiles(oldNode.pki)
    .filter((path) => path.endsWith('.crt'))
    .flatMap((path) => {
      const isServer = posix.basename(path) === 'apiserver.crt';
      const names = isServer ? [hostOf(`https://${endpoint}`), ...configuredSans] : [];
      const { certificate, key } = issue(issuingCaName(path), profileOf(textOf(path), { renameHost, names }));
      return [textFile(path, certificate, 0o644), textFile(path.replace(/crt$/, 'key'), key)];
    });

  const issueKubeconfig = (path: string, server: string, profile: CertificateProfile) =>
    textFile(
      path,
      kubeconfigText(profile.commonName, {
        server: `https://${server}`,
        authority: textOf(`${oldNode.pki}/ca.crt`),
        ...issue('ca', profile),
      }),
    );
  const reissueKubeconfig = (path: string, server: string) => {
    const [, encodedCertificate] = /client-certificate-data: (\S+)/.exec(textOf(path)) ?? [];
    if (encodedCertificate === undefined) return [];
    const pem = Buffer.from(encodedCertificate, 'base64').toString('utf8');
    return [issueKubeconfig(path, server, profileOf(pem, { renameHost, names: [] }))];
  };
  const kubeletProfile = {
    commonName: `system:node:${name}`,
    organizations: ['system:nodes'],
    dnsNames: [],
    ipAddresses: [],
  };
  const localEndpoint = `${isIP(address) === 6 ? `[${address}]` : address}:${oldNode.port}`;
  const flags = [...kubeletFlags(settings)].map(([flag, value]) => `--${flag}=${value}`);
  return [
    ...keyPairFiles,
    ...adminKubeconfigs.flatMap((path) => reissueKubeconfig(path, endpoint)),
    ...controllerKubeconfigs.flatMap((path) => reissueKubeconfig(path, localEndpoint)),
    issueKubeconfig('/etc/kubernetes/kubelet.conf', endpoint, { ...kubeletProfile, usages: ['client'] }),
    ...[...files]
      .filter(([path]) => kubeletFilePattern.test(path) && path !== kubeletFlagsPath)
      .map(([path, bytes]) => textFile(path, settings.adapt(path, bytes.toString('utf8')), 0o644)),
    textFile(kubeletFlagsPath, `KUBELET_KUBEADM_ARGS="${flags.join(' ')}"\n`, 0o644),
  ];
}

/**
 * Issues the API server's client certificate for kubelets, keeping the old certificate's subject. Newer kubeadm patch
 * releases drop the group from the subject and rely on a role binding, which the restored cluster lacks.
 */
export function issueKubeletClientCert({
  files,
  oldNode: { pki },
}: Pick<RebuildTarget, 'files' | 'oldNode'>): BundleFile[] {
  const basePath = `${pki}/apiserver-kubelet-client`;
  const [oldCertificate, certificate, key] = [`${basePath}.crt`, `${pki}/ca.crt`, `${pki}/ca.key`].map((filePath) =>
    files.get(filePath)?.toString('utf8'),
  );
  if (oldCertificate === undefined || certificate === undefined || key === undefined) return [];
  const keyPair = issueKeyPair({
    authority: { certificate, key },
    profile: profileOf(oldCertificate, { renameHost: (text) => text, names: [] }),
  });
  return [
    { path: `${basePath}.crt`, mode: 0o644, bytes: Buffer.from(keyPair.certificate) },
    { path: `${basePath}.key`, mode: 0o600, bytes: Buffer.from(keyPair.key) },
  ];
}

function issuingCaName(path: string): string {
  if (path.includes('front-proxy')) return 'front-proxy-ca';
  return path.includes('etcd') ? 'etcd/ca' : 'ca';
}

/** The subject, names and usages of a certificate, with the node renamed. */
function profileOf(
  pem: string,
  {
    renameHost,
    names,
  }: { readonly renameHost: (text: string) => string | undefined; readonly names: readonly string[] },
): CertificateProfile {
  // Node's types do not say that a certificate may have no extended key usage.
  const certificate: Omit<X509Certificate, 'keyUsage'> & { readonly keyUsage?: string[] } = new X509Certificate(pem);
  const { subject, subjectAltName = '', keyUsage = [] } = certificate;
  const valuesOf = (text: string, kind: string) =>
    [...text.matchAll(new RegExp(`(?:^|\\n|, )${kind}([^,\\n]+)`, 'g'))].flatMap(
      ([, value = '']) => renameHost(value) ?? [],
    );
  const hosts = [...new Set([...valuesOf(subjectAltName, '(?:DNS|IP Address):'), ...names])];
  const namedUsages = allUsages.filter((usage) => keyUsage.includes(usageOids[usage]));
  return {
    commonName: valuesOf(subject, 'CN=')[0] ?? '',
    organizations: valuesOf(subject, 'O='),
    dnsNames: hosts.filter((host) => isIP(host) === 0),
    ipAddresses: hosts.filter((host) => isIP(host) !== 0),
    // A certificate that names no usage is good for all of them, but an empty list would allow none.
    usages: namedUsages.length > 0 ? namedUsages : [...allUsages],
  };
}

const allUsages = ['server', 'client'] as const;
const usageOids = { server: '1.3.6.1.5.5.7.3.1', client: '1.3.6.1.5.5.7.3.2' } as const;
