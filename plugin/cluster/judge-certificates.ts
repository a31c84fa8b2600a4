/** Finds problems with a certificate from its contents and its role. Pure. */
import type { CertificateReport, NodeDetails } from '../../core/protocol/inspection.ts';

/** `soon`: expires soon, but is still valid. */
export type CertificateProblemKind =
  | 'missing'
  | 'unreadable'
  | 'expired'
  | 'not-yet-valid'
  | 'key'
  | 'authority'
  | 'names'
  | 'usage'
  | 'soon';

export interface CertificateProblem {
  readonly trouble: CertificateProblemKind;
  /** A phrase to follow the file's name: `expires in 9 days`. */
  readonly text: string;
}

const dayMs = 24 * 3_600_000;
/**
 * Warn this many days before expiry. kubeadm renews on every upgrade, so this affects clusters that aren't upgraded.
 */
export const expiryWarningDays = 30;
/** Warn early, because distributing an extended CA to every client takes time. */
const authoritySoonDays = 180;

/** Lists a certificate's problems, worst first; empty if it is fine. */
export function certificateProblems(report: CertificateReport, nowMs: number): CertificateProblem[] {
  const { role, file, keyFile, facts, problem } = report;
  if (facts === undefined) {
    const missing = problem?.reason === 'host-file-missing';
    return [
      missing
        ? { trouble: 'missing', text: 'is missing' }
        : { trouble: 'unreadable', text: `cannot be read: ${problem?.why ?? problem?.what ?? file}` },
    ];
  }
  const found: (CertificateProblem | false)[] = [
    judgeTime(Date.parse(facts.notBefore), Date.parse(facts.notAfter), nowMs, role),
    judgeTrust(report, nowMs),
    facts.key === 'missing' && { trouble: 'key', text: `has no key: ${keyFile ?? ''} is missing` },
    facts.key === 'unreadable' && { trouble: 'key', text: `has a key that cannot be read: ${keyFile ?? ''}` },
    facts.key === 'other' && { trouble: 'key', text: `does not match its key, ${keyFile ?? ''}` },
    // The API server's own certificates are verified by its clients and kubelets, which may trust other CAs.
    facts.signed === false &&
      role !== 'apiserver' &&
      role !== 'apiserver-kubelet-client' && {
        trouble: 'authority',
        text: `is not signed by the CA that is trusted here (its issuer is ${facts.issuer})`,
      },
    (facts.notCovered ?? []).length > 0 && {
      trouble: 'names',
      text: `does not cover ${(facts.notCovered ?? []).join(', ')}, this member's address; it covers ${facts.names.join(', ') || 'nothing'}`,
    },
    judgeUsage(role, facts.usages),
  ];
  return found
    .filter((judgement) => judgement !== false)
    .sort((one, other) => Number(one.trouble === 'soon') - Number(other.trouble === 'soon'));
}

function judgeTime(
  fromMs: number,
  untilMs: number,
  nowMs: number,
  role: CertificateReport['role'],
): CertificateProblem | false {
  const until = new Date(untilMs).toISOString().slice(0, 10);
  if (nowMs > untilMs) return { trouble: 'expired', text: `expired on ${until}` };
  if (nowMs < fromMs)
    return { trouble: 'not-yet-valid', text: `is not valid before ${new Date(fromMs).toISOString()}` };
  const days = daysLeft(untilMs, nowMs);
  if (days >= (isCaRole(role) ? authoritySoonDays : expiryWarningDays)) return false;
  // The kubelet replaces its certificate by itself, at the latest when a tenth of its lifetime is left.
  if (role === 'kubelet-client' && untilMs - nowMs > (untilMs - fromMs) / 10) return false;
  return {
    trouble: 'soon',
    text:
      days < 2
        ? `expires within ${Math.max(1, Math.floor((untilMs - nowMs) / 3_600_000))} h`
        : `expires in ${days} days`,
  };
}

/** Checks a kubeconfig's embedded copy of the CA, which still expires even if the CA's file was extended. */
function judgeTrust({ kubeconfig, facts }: CertificateReport, nowMs: number): CertificateProblem | false {
  const until = kubeconfig?.trusts
    .map(({ notAfter }) => notAfter)
    .toSorted()
    .at(-1);
  if (until === undefined || Date.parse(until) >= nowMs || Date.parse(facts?.notAfter ?? '') < nowMs) return false;
  return { trouble: 'expired', text: `is used with a copy of the CA that expired on ${until.slice(0, 10)}` };
}

/** Whether a certificate with this problem doesn't work at all. */
export function isFatalCertificateProblem(trouble: CertificateProblemKind): boolean {
  return !['soon', 'names', 'usage'].includes(trouble);
}

/** etcd's certificates, then the rest of the control plane's. */
export function allCertificates({ certificates, controlPlane = [] }: NodeDetails): CertificateReport[] {
  return [...certificates, ...controlPlane];
}

/** Whether the certificate secures connections to or between etcd members. */
export function isEtcdCertificate(role: CertificateReport['role']): boolean {
  return role.includes('etcd-');
}

export function daysLeft(untilMs: number, nowMs: number): number {
  return Math.floor((untilMs - nowMs) / dayMs);
}

export function isCaRole(role: CertificateReport['role']): boolean {
  return role.endsWith('-ca');
}

function judgeUsage(
  role: CertificateReport['role'],
  usages: NonNullable<CertificateReport['facts']>['usages'],
): CertificateProblem | false {
  if (usages === undefined || isCaRole(role)) return false;
  // A peer certificate needs both usages, because members are also clients of each other.
  const wanted = ({ apiserver: ['server'], 'etcd-server': ['server'], 'etcd-peer': ['server', 'client'] } as const)[
    role as string
  ] ?? ['client'];
  const lacking = wanted.filter((usage) => !usages.includes(usage));
  return lacking.length > 0 && { trouble: 'usage', text: `cannot be used as ${lacking.join(' and ')}` };
}
