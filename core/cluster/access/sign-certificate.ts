/**
 * Encodes X.509 certificates with @peculiar/asn1-x509 and signs them with node:crypto. The caller decides their
 * contents.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  randomBytes,
  sign,
  X509Certificate,
  type KeyObject,
} from 'node:crypto';
import { AsnConvert, OctetString } from '@peculiar/asn1-schema';
import {
  AlgorithmIdentifier,
  AttributeTypeAndValue,
  AttributeValue,
  AuthorityKeyIdentifier,
  Certificate,
  Extension,
  Extensions,
  id_ce_authorityKeyIdentifier,
  id_ce_subjectKeyIdentifier,
  KeyIdentifier,
  Name,
  RelativeDistinguishedName,
  SubjectKeyIdentifier,
  SubjectPublicKeyInfo,
  TBSCertificate,
  Validity,
  Version,
} from '@peculiar/asn1-x509';
import type { AccessCertificateInfo } from './read-certificate.ts';

/** A certificate and its key, as PEM. The key is a secret: it goes into files of mode 0600 and nowhere else. */
export interface CertificateAndKey {
  readonly certificate: string;
  readonly key: string;
}

export interface SignedCertificate extends Pick<AccessCertificateInfo, 'serial' | 'notBefore' | 'notAfter'> {
  readonly certificate: string;
}

export interface CertificateTemplate {
  readonly issuer: Name;
  readonly subject: Name;
  /** PEM. */
  readonly publicKey: string;
  /** PEM: RSA, or one of the NIST curves. */
  readonly signingKey: string;
  /** The signing CA; absent for a self-signed certificate. */
  readonly authority?: X509Certificate;
  readonly notBefore: Date;
  readonly notAfter: Date;
  /** Excludes the key identifiers, which `signCertificate` adds. */
  readonly extensions: readonly Extension[];
}

const spki = { type: 'spki', format: 'der' } as const;
const oid = { commonName: '2.5.4.3', organization: '2.5.4.10' } as const;

/** A subject or issuer name. */
export function distinguishedNameOf(organizations: readonly string[], commonName: string): Name {
  const attribute = (type: string, text: string) =>
    new RelativeDistinguishedName([
      new AttributeTypeAndValue({ type, value: new AttributeValue({ utf8String: text }) }),
    ]);
  return new Name([
    ...organizations.map((name) => attribute(oid.organization, name)),
    attribute(oid.commonName, commonName),
  ]);
}

/** Signs a certificate with a new serial number. @throws if the signing key's type is unsupported. */
export function signCertificate(options: CertificateTemplate): SignedCertificate {
  const { issuer, subject, signingKey, authority, extensions } = options;
  const publicKey = createPublicKey(options.publicKey);
  const serial = newSerial();
  const notBefore = truncateToSeconds(options.notBefore);
  const notAfter = truncateToSeconds(options.notAfter);
  const subjectKeyId = keyIdentifierOf(publicKey);
  const authorityKeyId = authority === undefined ? subjectKeyId : authorityIdentifier(authority);
  const tbsCertificate = new TBSCertificate({
    version: Version.v3,
    serialNumber: new Uint8Array(serial).buffer,
    issuer,
    validity: new Validity({ notBefore, notAfter }),
    subject,
    subjectPublicKeyInfo: AsnConvert.parse(publicKey.export(spki), SubjectPublicKeyInfo),
    extensions: new Extensions([
      ...extensions,
      x509Extension(id_ce_subjectKeyIdentifier, new SubjectKeyIdentifier(subjectKeyId)),
      x509Extension(
        id_ce_authorityKeyIdentifier,
        new AuthorityKeyIdentifier({ keyIdentifier: new KeyIdentifier(authorityKeyId) }),
      ),
    ]),
  });
  return { certificate: signToPem(tbsCertificate, signingKey), serial: serial.toString('hex'), notBefore, notAfter };
}

/**
 * Re-signs a self-signed certificate with a new validity. Keeps the serial number, because issued certificates may
 * identify their issuer by it.
 */
export function renewSelfSigned(
  original: X509Certificate,
  signingKey: string,
  notAfter: Date,
  notBefore = original.validFromDate,
): string {
  const { tbsCertificate } = AsnConvert.parse(original.raw, Certificate);
  tbsCertificate.validity = new Validity({
    notBefore: truncateToSeconds(notBefore),
    notAfter: truncateToSeconds(notAfter),
  });
  return signToPem(tbsCertificate, signingKey);
}

function signToPem(tbsCertificate: TBSCertificate, signingKey: string): string {
  const { hash, ...algorithm } = signatureAlgorithmFor(signingKey);
  const signatureAlgorithm = new AlgorithmIdentifier(algorithm);
  tbsCertificate.signature = signatureAlgorithm;
  const tbsBytes = Buffer.from(AsnConvert.serialize(tbsCertificate));
  const signatureValue = new Uint8Array(sign(hash, tbsBytes, signingKey)).buffer;
  const der = AsnConvert.serialize(new Certificate({ tbsCertificate, signatureAlgorithm, signatureValue }));
  return new X509Certificate(Buffer.from(der)).toString();
}

export function x509Extension(extnID: string, value: object, critical?: 'critical'): Extension {
  return new Extension({
    extnID,
    critical: critical !== undefined,
    extnValue: new OctetString(AsnConvert.serialize(value)),
  });
}

/** RFC 5758 and RFC 8017: the curve determines the hash, and RSA's parameters are an explicit NULL. */
const algorithmsByCurve: Readonly<Record<string, { readonly algorithm: string; readonly hash: string }>> = {
  prime256v1: { algorithm: '1.2.840.10045.4.3.2', hash: 'sha256' },
  secp384r1: { algorithm: '1.2.840.10045.4.3.3', hash: 'sha384' },
  secp521r1: { algorithm: '1.2.840.10045.4.3.4', hash: 'sha512' },
};
const rsaAlgorithm = { algorithm: '1.2.840.113549.1.1.11', hash: 'sha256' };
const asn1Null = new Uint8Array([5, 0]).buffer;

function signatureAlgorithmFor(key: string) {
  const { asymmetricKeyType: type, asymmetricKeyDetails } = createPrivateKey(key);
  if (type === 'rsa') return { ...rsaAlgorithm, parameters: asn1Null };
  const curveAlgorithm = algorithmsByCurve[asymmetricKeyDetails?.namedCurve ?? ''];
  if (curveAlgorithm === undefined) throw new Error(`a ${type ?? 'unknown'} key cannot sign here`);
  return curveAlgorithm;
}

/** Certificates store times in whole seconds. */
function truncateToSeconds(time: Date): Date {
  return new Date(Math.floor(time.getTime() / 1000) * 1000);
}

/** 126 random bits. The fixed top bits keep the number positive and its length constant in every encoding. */
function newSerial(): Buffer {
  const serial = randomBytes(16);
  serial[0] = ((serial[0] ?? 0) & 0x3f) | 0x40;
  return serial;
}

/** Uses the CA's own key identifier if it has one, because tools derive it in different ways. */
function authorityIdentifier(authority: X509Certificate): ArrayBuffer {
  const { extensions } = AsnConvert.parse(authority.raw, Certificate).tbsCertificate;
  const extension = extensions?.find(({ extnID }) => extnID === id_ce_subjectKeyIdentifier);
  if (extension !== undefined) return AsnConvert.parse(extension.extnValue, SubjectKeyIdentifier).buffer;
  return keyIdentifierOf(authority.publicKey);
}

function keyIdentifierOf(publicKey: KeyObject): ArrayBuffer {
  return new Uint8Array(createHash('sha256').update(publicKey.export(spki)).digest().subarray(0, 20)).buffer;
}
