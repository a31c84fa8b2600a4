import { createHash, X509Certificate } from 'node:crypto';

/**
 * The role, stored as the certificate's organization. `agent` serves requests and calls other agents. `plugin` is a
 * user with an access file and full rights. The others are users with fewer rights.
 */
export type Role = 'agent' | 'plugin' | 'backup' | 'read-only';
const roles: readonly Role[] = ['agent', 'plugin', 'backup', 'read-only'];

export interface AccessCertificateInfo {
  /** Undefined if the certificate belongs to neither an agent nor a user. */
  readonly role: Role | undefined;
  /** The name of the node or user. */
  readonly name: string;
  /** Lower-case hexadecimal. */
  readonly serial: string;
  readonly notBefore: Date;
  readonly notAfter: Date;
  /** Lower-case hexadecimal sha256 of the certificate. */
  readonly fingerprint: string;
}

/** Parses a certificate (PEM) without verifying it. @throws if the text isn't a certificate. */
export function readCertificate(certificate: string | X509Certificate): AccessCertificateInfo {
  const x509 = typeof certificate === 'string' ? new X509Certificate(certificate) : certificate;
  // Load node:tls first. Otherwise toLegacyObject half-loads it, which breaks all later TLS connections in this process
  // (Node.js 24.21).
  process.getBuiltinModule('node:tls');
  // The subject is keyed by attribute name. A repeated attribute would be an array, but our certificates never repeat
  // an attribute.
  const subject = x509.toLegacyObject().subject as unknown as Readonly<Record<string, unknown>>;
  return {
    role: roles.find((role) => certOrganizationForRole(role) === subject['O']),
    name: typeof subject['CN'] === 'string' ? subject['CN'] : '',
    serial: x509.serialNumber.toLowerCase(),
    notBefore: x509.validFromDate,
    notAfter: x509.validToDate,
    fingerprint: createHash('sha256').update(x509.raw).digest('hex'),
  };
}

/** Certificates are backdated by this much, so that a clock that is an hour or a time zone behind locks nobody out. */
export const backdatedMs = 24 * 3_600_000;

/**
 * Reads from a CA certificate when the CA was created, and what the cluster was called then. A very long name is
 * truncated.
 */
export function readAuthorityOrigin(certificate: string): { readonly clusterName: string; readonly createdMs: number } {
  const { name, notBefore } = readCertificate(certificate);
  return { clusterName: name.replace(/^kubectl-etcd /, ''), createdMs: notBefore.getTime() + backdatedMs };
}

export function certOrganizationForRole(role: Role): string {
  return `kubectl-etcd:${role}`;
}

/** Whether two certificates (PEM) belong to the same CA. Extending a CA changes its certificate, but not its key. */
export function isSameAuthority(a: string | undefined, b: string | undefined): boolean {
  if (a === undefined || b === undefined) return false;
  try {
    return a === b || new X509Certificate(a).publicKey.equals(new X509Certificate(b).publicKey);
  } catch {
    // Treat a certificate that can't be parsed as a mismatch.
    return false;
  }
}
