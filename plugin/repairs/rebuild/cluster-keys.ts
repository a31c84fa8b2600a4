/** The keys that all control-plane nodes share: found among saved files, or generated. */
import { createPrivateKey, createPublicKey, generateKeyPairSync, type X509Certificate } from 'node:crypto';
import { posix } from 'node:path';
import { isKeyOf, tryParseCertificate } from '../../../core/bundle/authorities.ts';
import { createKubernetesCa } from '../../../core/certificates/authority.ts';
import { caIdentitiesInPemBundle } from '../../../core/certificates/cluster-authorities.ts';
import { caIdentityOf, parseCertificates } from '../../../core/certificates/identity.ts';
import type { SavedFiles } from './saved-files.ts';

/** kubeadm's file names, and the CAs' common names. */
const authorities = { ca: 'kubernetes', 'front-proxy-ca': 'front-proxy-ca', 'etcd/ca': 'etcd-ca' } as const;
export const sharedKeyFiles: readonly string[] = [
  ...Object.keys(authorities).flatMap((name) => [`${name}.crt`, `${name}.key`]),
  'sa.key',
  'sa.pub',
];

export interface ClusterKeys {
  /** Where the old keys were found. Undefined if the CA is new. */
  readonly source: string | undefined;
  /** By their names in kubeadm's PKI folder. */
  readonly files: ReadonlyMap<string, Buffer>;
  /** The keys that were lost: `ca`, `front-proxy-ca`, `etcd/ca` or `sa`. */
  readonly generated: readonly string[];
}

export type KeySearch =
  | { readonly found: Omit<ClusterKeys, 'generated'>; readonly folder: string }
  /** `hasPki` is false if the files have nothing to do with a PKI. */
  | { readonly why: string; readonly hasPki: boolean };

/**
 * Finds the key of the snapshot's CA by its content. The other keys can't all be checked against the snapshot, so they
 * are taken only from the same folder.
 * @param published the CAs in the snapshot, as PEM.
 */
export function findClusterKeys({ source, files }: SavedFiles, published: string, now = new Date()): KeySearch {
  const identities = caIdentitiesInPemBundle(published);
  if (identities.length === 0) return { why: 'the snapshot has no readable CA to check it against', hasPki: false };
  const wanted = parseCertificates(published).filter((each) => identities.includes(caIdentityOf(each)));
  const candidates = [...files].flatMap(([path, key]) => {
    const ca = wanted.find((each) => isKeyOf(each, key));
    return ca === undefined ? [] : [keysBeside(path, { ca, key, files, now })];
  });
  // Of several copies, take the most complete one, and then the last, because dated names sort that way.
  const best = candidates.toSorted((one, other) => one.keys.size - other.keys.size).at(-1);
  if (best === undefined) return whyNoKey(files, identities);
  if (best.expiresAt > now) return { found: { source, files: best.keys }, folder: best.folder };
  return { why: `its CA expired on ${best.expiresAt.toISOString().slice(0, 10)}`, hasPki: true };
}

function keysBeside(
  path: string,
  parts: {
    readonly ca: X509Certificate;
    readonly key: Buffer;
    readonly files: SavedFiles['files'];
    readonly now: Date;
  },
) {
  const { ca, key, files, now } = parts;
  const folder = posix.dirname(path);
  const beside = (name: string) => files.get(`${folder}/${name}`) ?? Buffer.alloc(0);
  // The saved file may have a whole chain, but the snapshot's certificate may have been extended since.
  const saved = tryParseCertificate(beside('ca.crt'));
  const isCurrent = saved !== undefined && isKeyOf(saved, key) && saved.validToDate >= ca.validToDate;
  const keys = new Map([
    ['ca.crt', isCurrent ? beside('ca.crt') : Buffer.from(ca.toString())],
    ['ca.key', key],
  ]);
  for (const name of ['front-proxy-ca', 'etcd/ca']) {
    const certificate = tryParseCertificate(beside(`${name}.crt`));
    if (certificate !== undefined && certificate.validToDate > now && isKeyOf(certificate, beside(`${name}.key`)))
      for (const file of [`${name}.crt`, `${name}.key`]) keys.set(file, beside(file));
  }
  const tokenKey = publicKeyOf(beside('sa.key'));
  if (tokenKey !== undefined) {
    keys.set('sa.key', beside('sa.key'));
    // After a rotation, sa.pub also has the earlier keys.
    keys.set('sa.pub', beside('sa.pub').includes(tokenKey) ? beside('sa.pub') : Buffer.from(tokenKey));
  }
  return { folder, keys, expiresAt: (isCurrent ? saved : ca).validToDate };
}

function whyNoKey(files: SavedFiles['files'], identities: readonly string[]): KeySearch {
  const found = [...files.values()].flatMap((bytes) => tryParseCertificate(bytes) ?? []).filter(({ ca }) => ca);
  if (found.some((each) => identities.includes(caIdentityOf(each))))
    return { why: "it has the certificate of the snapshot's CA, but no usable ca.key", hasPki: true };
  if (found.length === 0) return { why: 'it has no ca.crt and ca.key', hasPki: false };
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
export function completeClusterKeys(found: Omit<ClusterKeys, 'generated'> | undefined): ClusterKeys {
  const files = new Map(found?.files);
  const generated = [...Object.keys(authorities), 'sa'].filter((name) => !files.has(`${name}.key`));
  const generate = (name: string) => {
    const { privateKey: key, publicKey } = generateKeyPairSync('rsa', {
      modulusLength: 2048,
      privateKeyEncoding: { type: 'pkcs1', format: 'pem' },
      publicKeyEncoding: { type: 'spki', format: 'pem' },
    });
    files.set(`${name}.key`, Buffer.from(key));
    return { key, publicKey };
  };
  for (const [name, commonName] of Object.entries(authorities))
    if (generated.includes(name)) files.set(`${name}.crt`, Buffer.from(createKubernetesCa(commonName, generate(name))));
  if (generated.includes('sa')) files.set('sa.pub', Buffer.from(generate('sa').publicKey));
  return { source: found?.source, files, generated };
}
