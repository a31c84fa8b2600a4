/**
 * The installation's certificates: one CA, which issues a certificate for each agent and each access file. This file
 * defines their contents. sign-certificate.ts encodes and signs them, and OpenSSL validates them in the TLS handshake.
 */
import { createPublicKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { AsnConvert } from '@peculiar/asn1-schema';
import {
  BasicConstraints,
  Certificate,
  ExtendedKeyUsage,
  GeneralName,
  id_ce_basicConstraints,
  id_ce_extKeyUsage,
  id_ce_keyUsage,
  id_ce_subjectAltName,
  id_kp_clientAuth,
  id_kp_serverAuth,
  KeyUsage,
  KeyUsageFlags,
  SubjectAlternativeName,
} from '@peculiar/asn1-x509';
import { backdatedMs, certOrganizationForRole, type Role } from './read-certificate.ts';
import {
  x509Extension,
  distinguishedNameOf,
  renewSelfSigned,
  signCertificate,
  type CertificateAndKey,
  type SignedCertificate,
  type CertificateTemplate,
} from './sign-certificate.ts';

export type { CertificateAndKey, SignedCertificate } from './sign-certificate.ts';

export const dayMs = 24 * 3_600_000;
const caLifetimeMs = 3_652 * dayMs;
export const certificateLifeMs = 365 * dayMs;

/** The maximum length of a common name, according to X.520. */
const maxCommonNameLength = 64;

/** A new P-256 key pair as PEM: PKCS#8 for the private key, SubjectPublicKeyInfo for the public key. */
export function generatePemKeyPair(): { readonly key: string; readonly publicKey: string } {
  const { privateKey, publicKey } = generateKeyPairSync('ec', {
    namedCurve: 'P-256',
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
    publicKeyEncoding: { type: 'spki', format: 'pem' },
  });
  return { key: privateKey, publicKey };
}

/** A new self-signed CA for one cluster's installation. It can't sign intermediate CAs. */
export function createCertificateAuthority(options: {
  readonly clusterName: string;
  readonly nowMs?: number;
}): CertificateAndKey {
  const { key, publicKey } = generatePemKeyPair();
  const name = distinguishedNameOf(
    ['kubectl-etcd'],
    `kubectl-etcd ${options.clusterName}`.slice(0, maxCommonNameLength),
  );
  const { certificate } = signWithLifetime({
    issuer: name,
    subject: name,
    publicKey,
    signingKey: key,
    nowMs: options.nowMs ?? Date.now(),
    lifeMs: caLifetimeMs,
    extensions: [
      x509Extension(id_ce_basicConstraints, new BasicConstraints({ cA: true, pathLenConstraint: 0 }), 'critical'),
      x509Extension(id_ce_keyUsage, new KeyUsage(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign), 'critical'),
    ],
  });
  return { certificate, key };
}

/**
 * Extends the CA if less than a third of its lifetime is left. The expiry moves by whole lifetimes, so all agents
 * compute the same date independently. The key doesn't change, so each agent's copy of the CA validates certificates
 * issued with any other copy.
 */
export function extendAuthority(authority: CertificateAndKey, nowMs: number): CertificateAndKey {
  const original = new X509Certificate(authority.certificate);
  const endMs = original.validToDate.getTime();
  const lifetimesToAdd = Math.ceil((nowMs + caLifetimeMs / 3 - endMs) / caLifetimeMs);
  if (lifetimesToAdd <= 0) return authority;
  const { key } = authority;
  return { certificate: renewSelfSigned(original, key, new Date(endMs + lifetimesToAdd * caLifetimeMs)), key };
}

/**
 * Issues a certificate for `publicKey` (PEM). It never outlives the CA.
 * @throws if the public key isn't a P-256 key.
 */
export function issueCertificate(options: {
  readonly authority: CertificateAndKey;
  readonly publicKey: string;
  readonly role: Role;
  /** The name of the node or user. */
  readonly name: string;
  readonly dnsName?: string | undefined;
  readonly lifeMs?: number | undefined;
  readonly nowMs?: number | undefined;
}): SignedCertificate {
  const { authority, publicKey, role, name, dnsName, lifeMs = certificateLifeMs, nowMs = Date.now() } = options;
  if (createPublicKey(publicKey).asymmetricKeyDetails?.namedCurve !== 'prime256v1') {
    throw new Error('the public key is not a P-256 key');
  }
  const issuer = new X509Certificate(authority.certificate);
  return signWithLifetime({
    issuer: AsnConvert.parse(issuer.raw, Certificate).tbsCertificate.subject,
    subject: distinguishedNameOf([certOrganizationForRole(role)], name.slice(0, maxCommonNameLength)),
    publicKey,
    signingKey: authority.key,
    authority: issuer,
    nowMs,
    lifeMs: Math.min(lifeMs, issuer.validToDate.getTime() - nowMs),
    extensions: [
      x509Extension(id_ce_basicConstraints, new BasicConstraints({ cA: false }), 'critical'),
      x509Extension(id_ce_keyUsage, new KeyUsage(KeyUsageFlags.digitalSignature), 'critical'),
      x509Extension(
        id_ce_extKeyUsage,
        new ExtendedKeyUsage(role === 'agent' ? [id_kp_serverAuth, id_kp_clientAuth] : [id_kp_clientAuth]),
      ),
      ...(dnsName === undefined
        ? []
        : [x509Extension(id_ce_subjectAltName, new SubjectAlternativeName([new GeneralName({ dNSName: dnsName })]))]),
    ],
  });
}

/** Signs a certificate that is valid from a day ago until `lifeMs` from now. */
function signWithLifetime({
  nowMs,
  lifeMs,
  ...template
}: Omit<CertificateTemplate, 'notBefore' | 'notAfter'> & { nowMs: number; lifeMs: number }): SignedCertificate {
  return signCertificate({ ...template, notBefore: new Date(nowMs - backdatedMs), notAfter: new Date(nowMs + lifeMs) });
}
