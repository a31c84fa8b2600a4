/** Gives a copy of this node's etcd service the certificates and other files that its settings name. */
import { createPrivateKey } from 'node:crypto';
import { posix } from 'node:path';
import type { CertificateAndKey } from '../../core/access/certificates.ts';
import { findCertificateForKey, parseCertificates } from '../../core/certificates/authority.ts';
import { issueKeyPair } from '../../core/certificates/issue-pair.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { findCaKey } from '../config-files/read-certificates.ts';
import { pathExists } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';

export interface CopiedFile {
  /** The file on this node. It gives the owner and the mode, and the content unless `text` is set. */
  readonly from: string;
  readonly to: string;
  readonly text?: string | undefined;
}

interface Service {
  readonly root: HostFilesystem;
  readonly tls: TlsFiles | undefined;
  /** etcd's options and etcdctl's variables. */
  readonly settings: ReadonlyMap<string, string>;
  /** Maps this node's names to the other node's. The first one that fits is used. */
  readonly names: readonly (readonly [from: string, to: string])[];
  /** Maps this node's addresses to the other node's. */
  readonly hosts: ReadonlyMap<string, string>;
}

/**
 * Lists the files. A key pair that is named after this node, such as member-cp1.pem, is named after the other node. Its
 * content is newly issued if the CA's key is here. Otherwise it is the other node's pair if that is here, or else ours.
 */
export async function filesNamedByService(service: Service): Promise<CopiedFile[]> {
  const { root, tls, settings, names } = service;
  const paths = new Map(
    [...settings]
      .map(([name, value]) => [name.toLowerCase(), value] as const)
      .filter(([name, value]) => /(?:file|cert|key)$/.test(name) && name !== 'config-file' && value.startsWith('/')),
  );
  const own = [tls, tls?.peer].filter((each) => each !== undefined);
  const pairs = new Map(own.map(({ certFile, keyFile }) => [certFile, keyFile]));
  for (const [name, certFile] of paths) {
    const keyFile = name.includes('cert') ? paths.get(name.replace('cert', 'key')) : undefined;
    if (keyFile !== undefined) pairs.set(certFile, keyFile);
  }
  const authorities = own.flatMap(({ trustedCaFile }) => trustedCaFile ?? []);
  const pairFiles = [...pairs].flat();
  const files = new Map<string, CopiedFile>();
  for (const from of [...pairFiles, ...authorities, ...paths.values()])
    if (await pathExists(await root.here(from))) files.set(from, { from, to: from });

  const pathThere = (path: string) => posix.join(posix.dirname(path), renamed(posix.basename(path), names));
  for (const [certFile, keyFile] of pairs) {
    // A shared file, such as a key for two certificates, can't change for only one of them.
    const isSeparate = (file: string) => [...pairFiles, ...authorities].filter((each) => each === file).length === 1;
    if (![certFile, keyFile].every((file) => files.has(file) && isSeparate(file))) continue;
    const [certThere, keyThere] = [pathThere(certFile), pathThere(keyFile)];
    const pair = (await issueLike(certFile, authorities, service)) ?? (await readPair(certThere, keyThere, root));
    files.set(certFile, { from: certFile, to: certThere, text: pair?.certificate });
    files.set(keyFile, { from: keyFile, to: keyThere, text: pair?.key });
  }
  return [...files.values()];
}

/** Undefined if the key of the certificate's CA is not on this node. */
async function issueLike(
  certFile: string,
  caFiles: readonly string[],
  { root, names, hosts, settings }: Service,
): Promise<CertificateAndKey | undefined> {
  // With these options, the other members reject a certificate that lacks a name that they already know.
  const isSet = (option: string) => (settings.get(option) ?? '') !== '';
  const keepsSubject = isSet('peer-cert-allowed-cn');
  const keepsHosts = isSet('peer-cert-allowed-hostname') || isSet('client-cert-allowed-hostname');
  for (const caFile of caFiles) {
    const keyFile = await findCaKey(caFile, root, false);
    const authority = keyFile === undefined ? undefined : await readPair(caFile, keyFile, root);
    if (authority === undefined) continue;
    const issuer = findCertificateForKey(parseCertificates(authority.certificate), authority.key);
    const [leaf, ...chain] = parseCertificates(await root.readText(certFile));
    if (issuer === undefined || leaf?.verify(issuer.publicKey) !== true) continue;
    const own = [...names.slice(0, 1), ...hosts];
    const { certificate, key } = issueKeyPair({
      authority,
      old: String(leaf),
      renameSubject: (commonName) => (keepsSubject ? commonName : renamed(commonName, names)),
      names:
        leaf.subjectAltName === undefined
          ? undefined
          : { remove: keepsHosts ? [] : own.map(([from]) => from), add: [...new Set(own.map(([, to]) => to))] },
    });
    return { certificate: certificate + chain.join(''), key };
  }
  return undefined;
}

/** Undefined if a file is missing or unreadable, or if the two don't belong together. */
async function readPair(
  certFile: string,
  keyFile: string,
  root: HostFilesystem,
): Promise<CertificateAndKey | undefined> {
  try {
    const [certificate, key] = await Promise.all([root.readText(certFile), root.readText(keyFile)]);
    const matches = parseCertificates(certificate).some((each) => each.checkPrivateKey(createPrivateKey(key)));
    return matches ? { certificate, key } : undefined;
  } catch {
    return undefined;
  }
}

/** Replaces a whole name: `cp1` is in `member-cp1.pem`, but not in `member-cp10.pem`. */
function renamed(text: string, names: Service['names']): string {
  for (const [from, to] of names) {
    const whole = new RegExp(`(?<![a-z\\d])${from.replace(/\W/g, '\\$&')}(?![a-z\\d])`, 'i');
    if (whole.test(text)) return text.replace(whole, () => to);
  }
  return text;
}
