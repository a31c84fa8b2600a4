import { createHash, createPrivateKey, type X509Certificate } from 'node:crypto';
import { networkInterfaces } from 'node:os';
import { posix } from 'node:path';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { findCertificateForKey } from '../../core/cluster/certificates/authority.ts';
import { caIdentityOf, parseCertificates } from '../../core/cluster/certificates/identity.ts';
import type { KeyPairFiles } from '../../core/cluster/certificates/kubeconfig.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure, messageOf, catchFailure } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import type { CertificateReport, CertificateRole } from '../../core/base/protocol/inspection.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';
import { hostOf } from '../../core/base/network/url.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import type { TlsFiles } from './options.ts';

/** The TLS files that a node's API server uses to connect to etcd. */
export interface ApiServerTls extends KeyPairFiles {
  readonly caFile: string | undefined;
  /** The URLs in `--etcd-servers`. */
  readonly servers: readonly string[];
}

/** A certificate's location, and the requirements it must meet. */
export interface CertificateLocation {
  readonly role: CertificateRole;
  readonly file: string;
  readonly keyFile?: string | undefined;
  /** The CA that must have signed it. */
  readonly caFile?: string | undefined;
  /** The hosts that it must be valid for. */
  readonly hosts?: readonly string[] | undefined;
  /** The certificate and key, if `file` is a kubeconfig that embeds them. */
  readonly embedded?: CertificateAndKey;
}

/**
 * All certificates that this node's etcd and its clients use, with the CAs last. Optional files are omitted if missing.
 */
export async function certificateLocations(options: {
  readonly root: HostFilesystem;
  readonly etcd: EtcdSetup;
  readonly tls: TlsFiles | undefined;
  readonly apiServer: ApiServerTls | undefined;
  /**
   * For a node that is about to receive certificates: also lists the missing health check client and CA keys, at their
   * usual paths.
   */
  readonly includeMissing?: boolean;
}): Promise<CertificateLocation[]> {
  const { root, etcd, tls, apiServer, includeMissing = false } = options;
  const caFile = tls?.trustedCaFile;
  const peerCaFile = tls?.peer?.trustedCaFile;
  const healthcheckCertFile =
    caFile === undefined ? undefined : posix.join(posix.dirname(caFile), 'healthcheck-client.crt');
  // If kubeadm's etcd CA is missing, assume that the health check client certificate was lost too, and list it. kubeadm
  // always creates that certificate, and backup scripts use it.
  const isPkiLost = caFile === '/etc/kubernetes/pki/etcd/ca.crt' && !(await pathExists(await root.localPath(caFile)));
  const locations: (CertificateLocation | undefined)[] = [
    tls === undefined || tls.isHalfSet === true
      ? undefined
      : {
          role: 'etcd-server',
          file: tls.certFile,
          keyFile: tls.keyFile,
          caFile,
          hosts: hostsOf([...etcd.advertisedClientUrls, ...urlsOfLocalMember(apiServer?.servers ?? [], etcd)]),
        },
    tls?.peer && {
      role: 'etcd-peer',
      file: tls.peer.certFile,
      keyFile: tls.peer.keyFile,
      caFile: peerCaFile,
      hosts: hostsOf(etcd.peerUrls),
    },
    healthcheckCertFile !== undefined &&
    (includeMissing || isPkiLost || (await pathExists(await root.localPath(healthcheckCertFile))))
      ? {
          role: 'etcd-healthcheck-client',
          file: healthcheckCertFile,
          caFile,
          keyFile: healthcheckCertFile.replace(/\.crt$/, '.key'),
        }
      : undefined,
    apiServer && { role: 'apiserver-etcd-client', file: apiServer.certFile, keyFile: apiServer.keyFile, caFile },
    caFile === undefined
      ? undefined
      : { role: 'etcd-ca', file: caFile, keyFile: await findCaKey(caFile, root, includeMissing) },
    peerCaFile === undefined || peerCaFile === caFile
      ? undefined
      : { role: 'etcd-peer-ca', file: peerCaFile, keyFile: await findCaKey(peerCaFile, root, includeMissing) },
    apiServer?.caFile === undefined || apiServer.caFile === caFile
      ? undefined
      : { role: 'apiserver-etcd-ca', file: apiServer.caFile },
  ];
  return locations.filter((location) => location !== undefined);
}

/** Selects the URLs that lead to this node's member, although it may not advertise them. kubeadm uses 127.0.0.1. */
function urlsOfLocalMember(urls: readonly string[], { clientUrl }: EtcdSetup): string[] {
  const ownAddresses = Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  const ownHosts = ['localhost', hostOf(clientUrl), ...ownAddresses];
  return urls.filter((url) => URL.parse(url)?.port === new URL(clientUrl).port && ownHosts.includes(hostOf(url)));
}

/** etcd's certificates on a node that runs only an API server. */
export function clientCertificateLocations(apiServer: ApiServerTls | undefined): CertificateLocation[] {
  if (apiServer === undefined) return [];
  const { certFile: file, keyFile, caFile } = apiServer;
  // Don't check the client certificate against this CA. The CA verifies etcd's servers, and the client certificate may
  // come from another CA.
  const caLocations = caFile === undefined ? [] : [{ role: 'apiserver-etcd-ca', file: caFile } as const];
  return [{ role: 'apiserver-etcd-client', file, keyFile }, ...caLocations];
}

/**
 * Finds a CA's key: the file next to the certificate that matches it, or any certificate in a bundle. If none matches,
 * returns the file with the usual name, so that the caller can report it as wrong. The key need not be on the node.
 * @param includeMissing if there is no such file either, returns the path at which the key would belong.
 */
export async function findCaKey(
  file: string,
  root: HostFilesystem,
  includeMissing: boolean,
): Promise<string | undefined> {
  const endings = file.endsWith('.pem') ? ['-key.pem', '.key'] : ['.key', '-key.pem'];
  const usualFiles = endings.map((ending) => file.replace(/\.(?:crt|pem)$/, ending)).filter((name) => name !== file);
  const folder = posix.dirname(file);
  const keyFiles = ((await root.namesIn(folder).catch(() => undefined)) ?? [])
    .filter((name) => /\.key$|key.*\.pem$/.test(name))
    .map((name) => posix.join(folder, name))
    .sort();
  const existingUsualFiles = usualFiles.filter((name) => keyFiles.includes(name));
  const certificates = (await readCaCertificates(file, root)) ?? [];
  for (const keyFile of certificates.length === 0 ? [] : new Set([...existingUsualFiles, ...keyFiles])) {
    const key = await root.readText(keyFile).catch(() => undefined);
    if (certificates.some((certificate) => keyStatusOf(key, certificate) === 'matches')) return keyFile;
  }
  return existingUsualFiles[0] ?? (includeMissing ? usualFiles[0] : undefined);
}

/** Reads a certificate and checks it against its requirements. Never fails: read errors go into the report. */
export async function inspectCertificateFile(
  location: CertificateLocation,
  { root, node }: HostNode,
): Promise<CertificateReport> {
  const { role, file, keyFile, embedded } = location;
  const hasKey = keyFile !== undefined && (await pathExists(await root.localPath(keyFile)));
  const baseReport = { role, file, ...(keyFile === undefined ? {} : { keyFile, hasKey }) };
  try {
    const certificates = parsePemCertificates(embedded?.certificate ?? (await root.readText(file)), file);
    const key = keyFile === undefined ? embedded?.key : await root.readTextIfExists(keyFile).catch(() => '');
    const isAuthority = role.endsWith('-ca');
    const leaf = isAuthority ? findCertificateForKey(certificates, key) : certificates[0];
    if (leaf === undefined) throw certificateUnreadableFailure(file, 'it contains no certificate');
    const authorities = location.caFile === undefined ? undefined : await readCaCertificates(location.caFile, root);
    const usages = usagesOf(leaf);
    return {
      ...baseReport,
      facts: {
        subject: toSingleLine(leaf.subject),
        issuer: toSingleLine(leaf.issuer),
        names: namesOf(leaf),
        notBefore: leaf.validFromDate.toISOString(),
        notAfter: leaf.validToDate.toISOString(),
        fingerprint: fingerprintOf(leaf),
        fingerprints: certificates.map(fingerprintOf),
        ...omitUndefined({ usages, identity: isAuthority ? caIdentityOf(leaf) : undefined }),
        ...((keyFile ?? embedded) === undefined ? {} : { key: keyStatusOf(key, leaf) }),
        ...(authorities === undefined ? {} : { signed: isSigned(leaf, [...certificates.slice(1), ...authorities]) }),
        ...(location.hosts === undefined
          ? {}
          : { notCovered: location.hosts.filter((host) => !coversHost(leaf, host)) }),
      },
    };
  } catch (error) {
    return { ...baseReport, problem: failureToRecord(error, node) };
  }
}

/** @throws {Failure} `certificate-unreadable`. */
export function parsePemCertificates(pem: Buffer | string, file: string): readonly X509Certificate[] {
  try {
    return parseCertificates(String(pem));
  } catch (cause) {
    throw certificateUnreadableFailure(file, messageOf(cause), cause);
  }
}

/** Reads the certificates in a CA file. Undefined if the file is unreadable; the CA's own report shows that error. */
async function readCaCertificates(file: string, root: HostFilesystem): Promise<readonly X509Certificate[] | undefined> {
  const certificates = await catchFailure(root.readText(file).then((text) => parsePemCertificates(text, file)));
  return certificates instanceof Failure ? undefined : certificates;
}

function keyStatusOf(text: string | undefined, leaf: X509Certificate) {
  if (text === undefined) return 'missing';
  try {
    return leaf.checkPrivateKey(createPrivateKey(text)) ? 'matches' : 'other';
  } catch {
    // Discard the error, because the parser's message could contain key material.
    return 'unreadable';
  }
}

function isSigned(leaf: X509Certificate, authorities: readonly X509Certificate[]): boolean {
  return authorities.some((authority) => leaf.checkIssued(authority) && leaf.verify(authority.publicKey));
}

export function coversHost(leaf: X509Certificate, host: string): boolean {
  return (/^[\d.]+$|:/.test(host) ? leaf.checkIP(host) : leaf.checkHost(host)) !== undefined;
}

export function hostsOf(urls: readonly string[]): string[] {
  return [...new Set(urls.filter((url) => url.startsWith('https:')).map(hostOf))];
}

export function namesOf({ subjectAltName }: X509Certificate): string[] {
  return [...(subjectAltName ?? '').matchAll(/(?:DNS|IP Address):([^,\s]+)/g)].map(([, name]) => name ?? '');
}

const usageByOid: Readonly<Record<string, 'server' | 'client'>> = {
  '1.3.6.1.5.5.7.3.1': 'server',
  '1.3.6.1.5.5.7.3.2': 'client',
};

/** Despite its type, `keyUsage` is undefined if the certificate has no usage restrictions. */
function usagesOf({ keyUsage }: X509Certificate) {
  const usageOids: unknown = keyUsage;
  if (!Array.isArray(usageOids) || usageOids.includes('2.5.29.37.0')) return undefined;
  return usageOids.map((oid: unknown) => usageByOid[String(oid)] ?? ('other' as const));
}

function fingerprintOf({ raw }: X509Certificate): string {
  return createHash('sha256').update(raw).digest('hex');
}

function toSingleLine(name: string): string {
  return name.split('\n').join(', ');
}

export function certificateUnreadableFailure(file: string, why: string | undefined, cause?: unknown): Failure {
  return new Failure({
    reason: 'certificate-unreadable',
    what: `cannot use ${file}`,
    why,
    next: advise`on the node: $ openssl x509 -noout -text -in ${file}; to replace it: $ kubectl etcd doctor --fix`,
    cause,
  });
}
