/** Chooses which of a node's API server certificates and kubeconfigs to renew, and the CA that signs each. */
import { type Advice, kubeadmPhaseStep } from '../../../core/base/errors/advice.ts';
import { advise, refusalFailure } from '../../../core/base/errors/failure.ts';
import {
  clientProfile,
  kubeletProfile,
  type CertificateProfile,
} from '../../../core/cluster/operation/certificate-profile.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import type { CertificateReport } from '../../../core/base/protocol/inspection.ts';
import { type ReachableNode, type Cluster } from '../../cluster/cluster.ts';
import {
  allCertificates,
  isCaRole,
  isFatalCertificateProblem,
  certificateProblems,
} from '../../cluster/certificate-problems.ts';
import { rejectedNames } from '../../cluster/rejected-names.ts';
import { rebuildInPlaceFor } from '../in-place/applies.ts';
import { keyPairReplacement, type KeyPairToIssue } from '../new-pair.ts';
import { repairStep } from '../repair.ts';
import { profileFromOtherNode, withCopiedKeys } from './lost-keys.ts';

export type FileReplacement = StepOfKind<'exchange-files'>['files'][number];

export interface ControlPlaneRenewalFiles {
  readonly pairs: KeyPairToIssue[];
  readonly kubeconfigs: StepOfKind<'issue-kubeconfigs'>['kubeconfigs'];
  /** The kubelet's files are exchanged first, because it has to run before anything else can restart. */
  readonly kubeletFiles: FileReplacement[];
  readonly otherFiles: FileReplacement[];
  /** Certificates that work, but can't be renewed here. */
  readonly skipped: { readonly file: string; readonly why: string }[];
}

/**
 * Chooses the control-plane certificates and kubeconfigs to renew on a node.
 * @throws {Failure} `certificate-not-renewable` if a certificate is broken and can't be renewed.
 */
export function controlPlaneRenewalFiles(node: ReachableNode, cluster: Cluster): ControlPlaneRenewalFiles {
  const { name, details } = withCopiedKeys(node, cluster, true);
  const reports = details.controlPlane;
  if (reports === undefined) {
    throw refusalFailure({
      reason: 'certificate-not-renewable',
      node: name,
      what: "the control plane's certificates could not be read",
      next: advise`$ kubectl etcd doctor`,
    });
  }
  const renewalFiles: ControlPlaneRenewalFiles = {
    pairs: [],
    kubeconfigs: [],
    kubeletFiles: [],
    otherFiles: [],
    skipped: [],
  };
  for (const report of reports.filter(({ role }) => !isCaRole(role))) {
    const { role, file, keyFile, kubeconfig } = report;
    assertOwnFiles(name, report, allCertificates(details));
    // A pair that serves several roles is renewed only once.
    if (renewalFiles.pairs.some(({ certFile }) => certFile === file)) continue;
    // If the old certificate can't be read, this profile supplies the subject and names of the new certificate.
    const profile = role === 'kubelet-client' ? kubeletProfile(name) : profileFromOtherNode(report, node, cluster);
    const caOrReason = findRenewalCa(report, reports, profile);
    if (typeof caOrReason === 'string') {
      const fatalProblem = certificateProblems(report, cluster.nowMs).find(({ trouble }) =>
        isFatalCertificateProblem(trouble),
      );
      if (fatalProblem !== undefined) {
        throw notRenewableRefusal(name, report, `it ${fatalProblem.text}, and ${caOrReason}`, cluster);
      }
      renewalFiles.skipped.push({ file, why: caOrReason });
      continue;
    }
    const files = role === 'kubelet-client' ? renewalFiles.kubeletFiles : renewalFiles.otherFiles;
    if (keyFile !== undefined) {
      const { hadCert, hadKey } = keyPairReplacement(report);
      const missingNames = role === 'apiserver' ? rejectedNames(node, cluster) : [];
      renewalFiles.pairs.push({
        certFile: file,
        keyFile,
        authority: caOrReason,
        profile: profile ?? clientProfile(role),
        ...(missingNames.length > 0 && { names: { add: missingNames, remove: [] } }),
      });
      files.push(...(keyFile === file ? [] : [{ file: keyFile, had: hadKey }]), { file, had: hadCert });
    }
    if (kubeconfig !== undefined) {
      const signerField = keyFile === undefined ? { signedBy: caOrReason } : {};
      renewalFiles.kubeconfigs.push({ file: kubeconfig.file, caFile: caOrReason.certFile, ...signerField });
      files.push({ file: kubeconfig.file, had: true });
    }
  }
  return renewalFiles;
}

/**
 * Refuses if the certificate or key file belongs to another role. A wrong flag may pair a key with a CA's certificate
 * or with another key's certificate, and renewing the pair would overwrite that file.
 * @throws {Failure} `certificate-not-renewable`.
 */
export function assertOwnFiles(
  node: string,
  { role, file, keyFile, facts }: CertificateReport,
  reports: readonly CertificateReport[],
): void {
  if (isCaRole(role) || facts?.key !== 'other') return;
  const owner = reports.find(
    (report) =>
      (report.file === file || report.keyFile === keyFile) &&
      (isCaRole(report.role) || report.facts?.key === 'matches'),
  );
  if (owner === undefined) return;
  const conflictingFile = owner.file === file ? file : (keyFile ?? file);
  throw refusalFailure({
    reason: 'certificate-not-renewable',
    what: `cannot renew the ${role} certificate`,
    node,
    why: `that would overwrite ${conflictingFile}, which belongs to ${owner.role}`,
    next: advise`correct the flag that names ${conflictingFile} for ${role}; then: $ kubectl etcd doctor`,
  });
}

/** The CA that can renew this certificate, or why there is none. */
export function findRenewalCa(
  report: CertificateReport,
  reports: readonly CertificateReport[],
  profile?: CertificateProfile,
): KeyPairToIssue['authority'] | string {
  const { role, file, keyFile, facts } = report;
  const ca = reports.find(
    (report) => report.role === (role === 'front-proxy-client' ? 'front-proxy-ca' : 'kubernetes-ca'),
  );
  if (ca?.facts === undefined) return `its CA ${ca === undefined ? 'is not configured' : `${ca.file} cannot be read`}`;
  if (ca.keyFile === undefined || ca.facts.key !== 'matches') return `the key of ${ca.file} is not on the node`;
  if (facts === undefined && (profile === undefined || keyFile === undefined)) return 'there is nothing to copy';
  if (
    role.startsWith('apiserver') &&
    facts !== undefined &&
    (facts.signed === false || facts.issuer !== ca.facts.subject)
  ) {
    return `it comes from another CA, ${facts.issuer}`;
  }
  const sameKeyReport = reports.find(
    (report) => keyFile !== undefined && report.keyFile === keyFile && report.file !== file,
  );
  if (sameKeyReport !== undefined) return `it shares its key with ${sameKeyReport.file}`;
  return { certFile: ca.file, keyFile: ca.keyFile };
}

function notRenewableRefusal(node: string, report: CertificateReport, why: string, cluster: Cluster) {
  const what = `cannot renew ${report.file}`;
  return refusalFailure({
    reason: 'certificate-not-renewable',
    what,
    node,
    why,
    next: replacementSteps(report, cluster),
  });
}

function replacementSteps({ role, file, keyFile, facts }: CertificateReport, cluster: Cluster): Advice[] {
  const doctorStep = { note: 'then', args: ['doctor'] };
  if (facts !== undefined) return ["renew it on the machine that has its CA's key, and put it on the node", doctorStep];
  const rebuild = rebuildInPlaceFor(cluster);
  if (rebuild !== undefined) return [repairStep(rebuild)];
  const phase = keyFile === undefined ? ['kubeconfig', role.replace(/\.conf$|-client$/, '')] : ['certs', role];
  return [
    `on the node, move away what is left of ${[file, keyFile].filter(Boolean).join(' and ')}`,
    { note: "recreate it from your cluster's configuration", ...kubeadmPhaseStep(phase.join(' ')) },
    doctorStep,
  ];
}
