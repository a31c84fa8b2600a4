/** Finds certificates and their CAs in a bundle by content, because only kubeadm gives them fixed names. Pure. */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import type { CertificateAndKey } from '../../cluster/access/certificates.ts';
import { caIdentityOf, parseCertificates } from '../../cluster/certificates/identity.ts';
import type { BundleCaKeys } from '../../data/snapshot/manifest.ts';

type Files = ReadonlyMap<string, Buffer>;

/** The first certificate in a PEM file, if it has one. */
export function tryParseCertificate(pem: Buffer | string | undefined): X509Certificate | undefined {
  try {
    return pem?.includes('BEGIN CERTIFICATE') === true ? new X509Certificate(pem) : undefined;
  } catch {
    return undefined;
  }
}

/** The CA that signed a certificate, if the bundle has that CA's key. A root CA is its own issuer. */
export function findIssuingCa(certificate: X509Certificate | undefined, files: Files): CertificateAndKey | undefined {
  const contents = [...files.values()];
  const issuer = contents
    .map(tryParseCertificate)
    .find((candidate) => candidate?.ca === true && certificate?.verify(candidate.publicKey) === true);
  const key = issuer && contents.find((bytes) => isKeyOf(issuer, bytes));
  return issuer && key && { certificate: issuer.toString(), key: key.toString('utf8') };
}

export function isKeyOf(certificate: X509Certificate, pem: Buffer): boolean {
  try {
    return pem.includes('PRIVATE KEY') && certificate.checkPrivateKey(createPrivateKey(pem));
  } catch {
    return false;
  }
}

/** The CAs that have signed a certificate in the bundle, and whether the bundle has their keys. */
export function listCaKeys(files: Files): BundleCaKeys {
  const contents = [...files.values()];
  const leaves = contents.flatMap((bytes) => tryParseCertificate(bytes) ?? []).filter(({ ca }) => !ca);
  const issuers = contents
    .flatMap((bytes) => {
      try {
        return parseCertificates(bytes.toString('latin1'));
      } catch {
        return [];
      }
    })
    .filter((issuer) => issuer.ca && leaves.some((leaf) => leaf.checkIssued(issuer) && leaf.verify(issuer.publicKey)));
  return mergeCaKeys(
    issuers.map((issuer) => ({ [caIdentityOf(issuer)]: contents.some((bytes) => isKeyOf(issuer, bytes)) })),
  );
}

/** A bundle with several machines' files has a key if any of the machines has it. */
export function mergeCaKeys(lists: readonly BundleCaKeys[]): BundleCaKeys {
  const entries = lists.flatMap((list) => Object.entries(list));
  return Object.fromEntries(entries.map(([identity]) => [identity, lists.some((list) => list[identity] === true)]));
}
