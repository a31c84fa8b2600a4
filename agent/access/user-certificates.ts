import type { CertificateRequest } from '../../core/access/messages.ts';
import { issueCertificate } from '../../core/access/certificates.ts';
import { emptyRegistry, type CertificateRecord, type RevocationRecord } from '../../core/access/register.ts';
import { certificateRoleNames } from '../../core/access/roles.ts';
import { advise, refusalFailure } from '../../core/failure.ts';
import type { AgentIdentity } from './access.ts';

/** Limit on user certificates that are valid at once. More than this suggests a runaway script. */
const mostCertificates = 1_000;
/**
 * Limit on revocations. It is far below the number that agents can read, because other agents may be adding revocations
 * concurrently.
 */
const mostRevocations = 5_000;

/** The caller of a request, as named in records. */
export interface Requester {
  readonly name: string;
  /** Absent for requests over the local socket (root or exec). */
  readonly certificate?: { readonly serial: string; readonly expiresAtMs: number } | undefined;
}

export interface RevokedCertificate {
  readonly certificate: CertificateRecord;
  readonly revocation: RevocationRecord;
}

/**
 * Issues a user certificate, and records it in the register before returning. If the caller authenticated with a
 * certificate, the record names that certificate, and the new certificate expires no later than it does.
 * @throws {Failure} `too-many-certificates`.
 */
export async function issueUserCertificate(
  access: AgentIdentity,
  { publicKey, name, lifeSeconds, role }: CertificateRequest,
  asker: Requester,
): Promise<{ readonly certificate: string; readonly record: CertificateRecord }> {
  const authority = access.authority();
  const nowMs = Date.now();
  refuseTooMany(access, nowMs);
  const lifeMs = Math.min(lifeSeconds * 1000, (asker.certificate?.expiresAtMs ?? Infinity) - nowMs);
  const issued = issueCertificate({ authority, publicKey, role: certificateRoleNames[role], name, lifeMs, nowMs });
  const record: CertificateRecord = {
    serial: issued.serial,
    name,
    issuedAt: new Date(nowMs).toISOString(),
    expiresAt: issued.notAfter.toISOString(),
    issuedBy: asker.name,
    ...(asker.certificate === undefined ? {} : { issuedWith: asker.certificate.serial }),
    ...(role === 'admin' ? {} : { role }),
  };
  await access.merge({ ...emptyRegistry, certificates: [record] });
  return { certificate: issued.certificate, record };
}

function refuseTooMany(access: AgentIdentity, nowMs: number): void {
  const { certificates, revocations } = access.register;
  const isGood = ({ serial, expiresAt }: CertificateRecord) =>
    !access.isRevoked(serial) && Date.parse(expiresAt) > nowMs;
  const good = certificates.filter(isGood);
  if (good.length < mostCertificates && revocations.length < mostRevocations) return;
  throw refusalFailure({
    reason: 'too-many-certificates',
    what: `there are already ${good.length} access files, and ${revocations.length} that were revoked`,
    why: `the limit is ${mostCertificates} valid files, and ${mostRevocations} revoked ones that have not expired`,
    next: advise`$ kubectl etcd access list; then revoke unused ones: $ kubectl etcd access revoke`,
  });
}

/** Finds certificates by name or serial number. */
export function findCertificatesByName({ register }: AgentIdentity, name: string): CertificateRecord[] {
  return register.certificates.filter((record) => record.name === name || record.serial === name.toLowerCase());
}

/**
 * Revokes the certificates that match `name`, and every certificate that was requested using one of them. Existing
 * revocations are unchanged.
 */
export async function revokeCertificates(
  access: AgentIdentity,
  name: string,
  by: string,
): Promise<RevokedCertificate[]> {
  const revokedAt = new Date().toISOString();
  const meant = findCertificatesByName(access, name);
  const revocations = meant.map(({ serial, expiresAt }) => ({ serial, revokedAt, by, expiresAt }));
  // Merging also revokes the certificates that were requested using the revoked ones.
  await access.merge({ ...emptyRegistry, revocations });
  const known = new Map(access.register.revocations.map((record) => [record.serial, record]));
  const all = new Set(meant.map(({ serial }) => serial));
  for (const serial of all)
    for (const issued of access.register.certificates) if (issued.issuedWith === serial) all.add(issued.serial);
  return access.register.certificates
    .flatMap((certificate) => {
      const revocation = known.get(certificate.serial);
      return all.has(certificate.serial) && revocation !== undefined ? [{ certificate, revocation }] : [];
    })
    .sort((one, other) => (one.certificate.issuedAt < other.certificate.issuedAt ? -1 : 1));
}
