/** The keys that all control-plane nodes share: found among saved files, or generated. */
import { createPrivateKey, createPublicKey, generateKeyPairSync, type X509Certificate } from 'node:crypto';
import { posix } from 'node:path';
import { isKeyOf, tryParseCertificate } from '../../../core/backups/bundle/authorities.ts';
import { createKubernetesCa } from '../../../core/cluster/certificates/authority.ts';
import { caIdentitiesInPemBundle } from '../../../core/cluster/certificates/cluster-authorities.ts';
import { caIdentityOf, parseCertificates } from '../../../core/cluster/certificates/identity.ts';
import type { SavedFiles } from './saved-files.ts';

/** Maps kubeadm's file name for each CA to the CA's common name. */
const caCommonNames = { ca: 'kubernetes', 'front-proxy-ca': 'front-proxy-ca', 'etcd/ca': 'etcd-ca' } as const;
export const sharedKeyFiles: readonly string[] = [
  ...Object.keys(caCommonNames).flatMap((name) => [`${name}.crt`, `${name}.key`]),
  'sa.key',
  'sa.pub',
];

export interface ClusterKeys {
  /** Where the old keys were found. Undefined if the CA is new. */
  readonly source: string | undefined;
  /** The keys' files, by their names in kubeadm's PKI folder. */
  readonly files: ReadonlyMap<string, Buffer>;
  /** The keys that were lost and had to be generated: `ca`, `front-proxy-ca`, `etcd/ca` or `sa`. */
  readonly generated: readonly string[];
}

export type KeySearch =
  | { readonly found: Omit<ClusterKeys, 'generated'>; readonly folder: string }
  /** `hasPki` is false if the files have nothing to do with a PKI. */
  | { readonly why: string; readonly hasPki: boolean };

/**
 * Finds the key of the snapshot's CA by its content. The other keys can't all be checked against the snapshot, so they
 * are taken only from the same folder.
 * @param snapshotCaPem the CAs in the snapshot.
 */
export function findClusterKeys({ source, files }: SavedFiles, snapshotCaPem: string, now = new Date()): KeySearch {
  const caIdentities = caIdentitiesInPemBundle(snapshotCaPem);
  if (caIdentities.length === 0) return { why: 'the snapshot has no readable CA to check it against', hasPki: false };
  const snapshotCas = parseCertificates(snapshotCaPem).filter((certificate) =>
    caIdentities.includes(caIdentityOf(certificate)),
  );
  const candidates = [...files].flatMap(([path, key]) => {
    const ca = snapshotCas.find((ca) => isKeyOf(ca, key));
    return ca === undefined ? [] : [collectSiblingKeys(path, { ca, key, files, now })];
  });
  // If there are several copies, take the most complete. On a tie, take the last: with dates in the names, that is the
  // newest.
  const maxCompleteCopy = candidates.toSorted((a, b) => a.keys.size - b.keys.size).at(-1);
  if (maxCompleteCopy === undefined) return diagnoseMissingCaKey(files, caIdentities);
  if (maxCompleteCopy.expiresAt > now) {
    return { found: { source, files: maxCompleteCopy.keys }, folder: maxCompleteCopy.folder };
  }
  return { why: `its CA expired on ${maxCompleteCopy.expiresAt.toISOString().slice(0, 10)}`, hasPki: true };
}

function collectSiblingKeys(
  path: string,
  options: {
    readonly ca: X509Certificate;
    readonly key: Buffer;
    readonly files: SavedFiles['files'];
    readonly now: Date;
  },
) {
  const { ca, key, files, now } = options;
  const folder = posix.dirname(path);
  const readSibling = (name: string) => files.get(`${folder}/${name}`) ?? Buffer.alloc(0);
  // Prefer the saved ca.crt, which may contain a whole chain, unless the snapshot's certificate has been extended
  // since.
  const savedCa = tryParseCertificate(readSibling('ca.crt'));
  const isSavedCaCurrent = savedCa !== undefined && isKeyOf(savedCa, key) && savedCa.validToDate >= ca.validToDate;
  const keys = new Map([
    ['ca.crt', isSavedCaCurrent ? readSibling('ca.crt') : Buffer.from(ca.toString())],
    ['ca.key', key],
    ...readOtherKeys(readSibling, now),
  ]);
  return { folder, keys, expiresAt: (isSavedCaCurrent ? savedCa : ca).validToDate };
}

/** The usable keys of a PKI folder, other than the cluster's CA. Leaves out a CA that has expired at `now`. */
export function readOtherKeys(readSibling: (name: string) => Buffer, now: Date): Map<string, Buffer> {
  const keys = new Map<string, Buffer>();
  for (const name of ['front-proxy-ca', 'etcd/ca']) {
    const certificate = tryParseCertificate(readSibling(`${name}.crt`));
    if (
      certificate !== undefined &&
      certificate.validToDate > now &&
      isKeyOf(certificate, readSibling(`${name}.key`))
    ) {
      for (const file of [`${name}.crt`, `${name}.key`]) keys.set(file, readSibling(file));
    }
  }
  const serviceAccountPublicKey = publicKeyOf(readSibling('sa.key'));
  if (serviceAccountPublicKey !== undefined) {
    keys.set('sa.key', readSibling('sa.key'));
    // Keep the saved sa.pub if it matches, because after a key rotation it also contains the earlier public keys.
    keys.set(
      'sa.pub',
      readSibling('sa.pub').includes(serviceAccountPublicKey)
        ? readSibling('sa.pub')
        : Buffer.from(serviceAccountPublicKey),
    );
  }
  return keys;
}

function diagnoseMissingCaKey(files: SavedFiles['files'], caIdentities: readonly string[]): KeySearch {
  const caCertificates = [...files.values()]
    .flatMap((bytes) => tryParseCertificate(bytes) ?? [])
    .filter(({ ca }) => ca);
  if (caCertificates.some((certificate) => caIdentities.includes(caIdentityOf(certificate)))) {
    return { why: "it has the certificate of the snapshot's CA, but no usable ca.key", hasPki: true };
  }
  if (caCertificates.length === 0) return { why: 'it has no ca.crt and ca.key', hasPki: false };
  return { why: "none of its CAs is the snapshot's, so it is from another cluster, or only etcd's", hasPki: true };
}

function publicKeyOf(key: Buffer): string | undefined {
  try {
    return createPublicKey(createPrivateKey(key)).export({ type: 'spki', format: 'pem' }).toString();
  } catch {
    return undefined;
  }
}

/** Generates every key that wasn't found. */
export function completeClusterKeys(savedKeys: Omit<ClusterKeys, 'generated'> | undefined): ClusterKeys {
  const files = new Map(savedKeys?.files);
  const keysToGenerate = [...Object.keys(caCommonNames), 'sa'].filter((name) => !files.has(`${name}.key`));
  const generate = (name: string) => {
    const { privateKey: key, publicKey } = generateKeyPairSync('rsa', {
      modulusLength: 2048,
      privateKeyEncoding: { type: 'pkcs1', format: 'pem' },
      publicKeyEncoding: { type: 'spki', format: 'pem' },
    });
    files.set(`${name}.key`, Buffer.from(key));
    return { key, publicKey };
  };
  for (const [name, commonName] of Object.entries(caCommonNames)) {
    if (keysToGenerate.includes(name)) {
      files.set(`${name}.crt`, Buffer.from(createKubernetesCa(commonName, generate(name))));
    }
  }
  if (keysToGenerate.includes('sa')) files.set('sa.pub', Buffer.from(generate('sa').publicKey));
  return { source: savedKeys?.source, files, generated: keysToGenerate };
}
