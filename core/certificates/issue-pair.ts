/** Issues kubeadm-style etcd certificates from the CA whose key is on this node. */
import { createPrivateKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { AsnConvert } from '@peculiar/asn1-schema';
import {
  BasicConstraints,
  Certificate,
  ExtendedKeyUsage,
  GeneralName,
  id_ce_authorityKeyIdentifier,
  id_ce_basicConstraints,
  id_ce_extKeyUsage,
  id_ce_keyUsage,
  id_ce_subjectAltName,
  id_ce_subjectKeyIdentifier,
  id_kp_clientAuth,
  id_kp_serverAuth,
  KeyUsage,
  KeyUsageFlags,
  SubjectAlternativeName,
} from '@peculiar/asn1-x509';
import type { Extension } from '@peculiar/asn1-x509';
import { extension, nameOf, signCertificate, type Credentials } from '../access/sign-certificate.ts';
import { Failure, messageOf } from '../failure.ts';
import type { CertificateProfile } from '../operation/certificate-profile.ts';

export interface IssuedPair extends Credentials {
  readonly notAfter: Date;
}

/** kubeadm's default. */
const certificateLifeMs = 365 * 24 * 3_600_000;
/** Backdating lets a node accept the certificate even if its clock is hours behind, which happens during outages. */
const backdatedMs = 24 * 3_600_000;
const usageOf = { server: id_kp_serverAuth, client: id_kp_clientAuth } as const;

/**
 * Issues a certificate with a new key, modelled on `old` if given, or else on `profile` and valid for a year. It never
 * outlives the CA.
 * @throws {Failure} `authority-unusable`, `certificate-unreadable`.
 */
export function issuePair(options: {
  readonly authority: Credentials;
  readonly old?: string | undefined;
  readonly profile: CertificateProfile;
  readonly nowMs?: number | undefined;
}): IssuedPair {
  const { authority, old, profile, nowMs = Date.now() } = options;
  const issuer = usableAuthority(authority, nowMs);
  const before = old === undefined ? undefined : readOld(old);
  const keys = newKeysLike(before?.x509);
  const notBeforeMs = nowMs - backdatedMs;
  const notAfterMs = before === undefined ? nowMs + certificateLifeMs : notBeforeMs + lifeMsOf(before.x509);
  const issuing = AsnConvert.parse(issuer.raw, Certificate).tbsCertificate.subject;
  const { certificate, notAfter } = signCertificate({
    issuer: issuing,
    subject: before?.subject ?? nameOf(profile.organizations, profile.commonName),
    publicKey: keys.publicKey,
    signingKey: authority.key,
    authority: issuer,
    notBefore: new Date(Math.max(notBeforeMs, issuer.validFromDate.getTime())),
    notAfter: new Date(Math.min(notAfterMs, issuer.validToDate.getTime())),
    extensions: before?.extensions ?? extensionsOf(profile),
  });
  return { certificate, key: keys.key, notAfter };
}

/** @throws {Failure} `authority-unusable`. */
function usableAuthority({ certificate, key }: Credentials, nowMs: number): X509Certificate {
  const x509 = parsed(certificate, (why) => unusable(why));
  if (!x509.ca) throw unusable('it is not a CA certificate');
  if (nowMs > x509.validToDate.getTime()) throw unusable(`it expired on ${x509.validToDate.toISOString()}`);
  if (nowMs < x509.validFromDate.getTime()) throw unusable(`it is only valid from ${x509.validFromDate.toISOString()}`);
  let matches: boolean;
  try {
    matches = x509.checkPrivateKey(createPrivateKey(key));
  } catch (cause) {
    // Pass on only the parser's message, never its input.
    throw unusable(messageOf(cause));
  }
  if (!matches) throw unusable('the key beside it does not match');
  return x509;
}

function readOld(pem: string) {
  const x509 = parsed(
    pem,
    (why) => new Failure({ reason: 'certificate-unreadable', what: 'cannot read the existing certificate', why }),
  );
  const { subject, extensions } = AsnConvert.parse(x509.raw, Certificate).tbsCertificate;
  const own: readonly string[] = [id_ce_subjectKeyIdentifier, id_ce_authorityKeyIdentifier];
  return { x509, subject, extensions: Array.from(extensions ?? []).filter(({ extnID }) => !own.includes(extnID)) };
}

function parsed(pem: string, failure: (why: string) => Failure): X509Certificate {
  try {
    return new X509Certificate(pem);
  } catch (cause) {
    throw failure(messageOf(cause));
  }
}

/** The old certificate's lifetime, but at least two days, since backdating uses up the first. */
function lifeMsOf({ validFromDate, validToDate }: X509Certificate): number {
  return Math.max(2 * backdatedMs, validToDate.getTime() - validFromDate.getTime());
}

/**
 * A key pair of the same type as `old`, as PEM. The private key uses the usual format: PKCS#1 for RSA, as in kubeadm,
 * and SEC1 for EC.
 */
function newKeysLike(old: X509Certificate | undefined): { readonly key: string; readonly publicKey: string } {
  const details = old?.publicKey.asymmetricKeyDetails;
  const publicKeyEncoding = { type: 'spki', format: 'pem' } as const;
  const pair =
    old?.publicKey.asymmetricKeyType === 'ec'
      ? generateKeyPairSync('ec', {
          namedCurve: details?.namedCurve ?? 'P-256',
          privateKeyEncoding: { type: 'sec1', format: 'pem' },
          publicKeyEncoding,
        })
      : generateKeyPairSync('rsa', {
          modulusLength: Math.max(2048, details?.modulusLength ?? 0),
          privateKeyEncoding: { type: 'pkcs1', format: 'pem' },
          publicKeyEncoding,
        });
  return { key: pair.privateKey, publicKey: pair.publicKey };
}

function extensionsOf({ dnsNames, ipAddresses, usages }: CertificateProfile): Extension[] {
  const names = [
    ...dnsNames.map((dNSName) => new GeneralName({ dNSName })),
    ...ipAddresses.map((iPAddress) => new GeneralName({ iPAddress })),
  ];
  const forKeys = KeyUsageFlags.digitalSignature | KeyUsageFlags.keyEncipherment;
  return [
    extension(id_ce_keyUsage, new KeyUsage(forKeys), 'critical'),
    extension(id_ce_extKeyUsage, new ExtendedKeyUsage(usages.map((usage) => usageOf[usage]))),
    extension(id_ce_basicConstraints, new BasicConstraints({ cA: false }), 'critical'),
    ...(names.length === 0 ? [] : [extension(id_ce_subjectAltName, new SubjectAlternativeName(names))]),
  ];
}

function unusable(why: string): Failure {
  return new Failure({
    reason: 'authority-unusable',
    what: "cannot issue a certificate from etcd's CA",
    why,
    next: "copy the CA that etcd trusts, with its key, to the node: kubeadm's are /etc/kubernetes/pki/etcd/ca.crt and ca.key",
  });
}
