/** Plans what a node needs before it can run a member: certificates, their CA, and a manifest. Pure. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/base/errors/failure.ts';
import type { MemberHostState, MemberTemplate } from '../../../core/cluster/operation/member-host.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import type { CertificateReport } from '../../../core/base/protocol/inspection.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import type { KeyPairsToRenew } from '../certs/renewed-nodes.ts';
import { findCaForRole, keyPairReplacement, defaultCertificateProfile, type KeyPairToIssue } from '../new-pair.ts';

export interface NodeSetup extends KeyPairsToRenew {
  /** The text of a new etcd configuration, if the node has none. */
  readonly draft?: string;
  readonly fetch?: StepOfKind<'fetch-authority'>;
  /** The CA certificates that the node gets without their keys. */
  readonly trusted?: StepOfKind<'stage-authorities'>['authorities'];
}

export interface NodeSetupInput {
  readonly node: string;
  readonly host: Pick<MemberHostState, 'certificates'> & { readonly etcd: EtcdSetup };
  readonly template: Pick<MemberTemplate, 'certificates'>;
  /** The node that supplied the template. */
  readonly from: string;
  readonly draft?: string | undefined;
  /**
   * True for a machine that we have just set up. Where every machine has the CA's key, it gets the key even if it needs
   * no certificate. Otherwise the cluster would lose the key once all its machines had been replaced.
   */
  readonly isNewMachine?: boolean | undefined;
  /** Set if the CA's key stays on `from`, which then signs. Has the CAs' certificates, by their paths there. */
  readonly remoteCas?: ReadonlyMap<string, string> | undefined;
  readonly now: Date;
}

/** @throws {Failure} `authority-foreign`, `authority-unusable`, `certificate-shares-key`; exit code 5. */
export function planJoiningNodeSetup(input: NodeSetupInput): NodeSetup {
  const { host, draft } = input;
  const { certificates } = host;
  for (const role of authorityRoles) assertSameAuthority(role, input);
  const unusableReports = new Map<string, CertificateReport>();
  for (const report of certificates) {
    if (isNeeded(report, input) && !isUsable(report, input) && !unusableReports.has(report.file)) {
      unusableReports.set(report.file, report);
    }
  }
  for (const report of unusableReports.values()) assertKeyNotShared(report, input);
  const pairs = [...unusableReports.values()].map((report) => keyPairToIssue(report, input));
  const usedCaFiles = new Set(pairs.map(({ authority }) => authority.certFile));
  const inheritsKey = ({ role, hasKey }: CertificateReport) =>
    input.isNewMachine === true &&
    hasKey === false &&
    input.template.certificates.some(
      (certificate) => certificate.role === role && certificate.facts?.key === 'matches',
    );
  const authorities = certificates
    .filter((report) => isAuthority(report.role) && (usedCaFiles.has(report.file) || inheritsKey(report)))
    .flatMap((report) => authorityToCopy(report, input));
  const setup = {
    ...omitUndefined({ draft }),
    pairs,
    replacements: [...unusableReports.values()].map(keyPairReplacement),
  };
  if (authorities.length === 0) return setup;
  const { from, remoteCas } = input;
  if (remoteCas === undefined) return { ...setup, fetch: { kind: 'fetch-authority', from, authorities } };
  return {
    ...setup,
    pairs: pairs.map((pair) => {
      const source = authorities.find(({ certFile }) => certFile === pair.authority.certFile)?.source;
      return source === undefined ? pair : { ...pair, authority: source, issuedOn: from };
    }),
    trusted: authorities
      .filter(({ certFile }) => certificates.some(({ file, facts }) => file === certFile && facts === undefined))
      .map(({ certFile, source }) => ({ file: certFile, certificate: remoteCas.get(source.certFile) ?? '' })),
  };
}

const authorityRoles = ['etcd-ca', 'etcd-peer-ca'] as const;

export function isAuthority(role: CertificateReport['role']): boolean {
  return authorityRoles.some((candidate) => candidate === role);
}

/**
 * Whether the node needs this certificate and key. The health check's client certificate is specific to kubeadm, and is
 * needed only if the other nodes have it.
 */
function isNeeded({ role, keyFile }: CertificateReport, { host, template }: NodeSetupInput): boolean {
  if (keyFile === undefined || isAuthority(role) || role === 'apiserver-etcd-ca') return false;
  // Without a CA, etcd generates its own certificates (--auto-tls).
  if (!host.certificates.some((certificate) => certificate.role === 'etcd-ca')) return false;
  const templateReport = template.certificates.find((certificate) => certificate.role === role);
  return role !== 'etcd-healthcheck-client' || templateReport?.facts !== undefined;
}

function isUsable({ facts }: CertificateReport, { now }: NodeSetupInput): boolean {
  return (
    facts?.key === 'matches' &&
    facts.signed === true &&
    (facts.notCovered ?? []).length === 0 &&
    Date.parse(facts.notBefore) <= now.getTime() &&
    Date.parse(facts.notAfter) > now.getTime()
  );
}

function keyPairToIssue(
  { role, file, keyFile = '', facts: oldFacts }: CertificateReport,
  { node, host }: NodeSetupInput,
): KeyPairToIssue {
  const authority = findCaForRole(role, host.certificates);
  // If the old certificate is for another node or from another CA, copy nothing from it.
  const ignoresOldCertificate =
    oldFacts !== undefined && (oldFacts.signed !== true || (oldFacts.notCovered ?? []).length > 0);
  return {
    certFile: file,
    keyFile,
    authority: { certFile: authority?.file ?? '', keyFile: authority?.keyFile ?? '' },
    profile: defaultCertificateProfile(role, node, host.etcd),
    ...(ignoresOldCertificate ? { anew: ignoresOldCertificate } : {}),
  };
}

/**
 * The CA to copy to the node. Empty if the node already has the CA's certificate and key.
 * @throws {Failure} `authority-unusable`.
 */
function authorityToCopy(
  { role, file, keyFile, facts, hasKey }: CertificateReport,
  { node, from: templateNode, template }: NodeSetupInput,
): StepOfKind<'fetch-authority'>['authorities'] {
  if (facts?.key === 'matches') return [];
  if (keyFile === undefined) throw unusableCaRefusal(node, `no configuration says where the key for ${file} belongs`);
  if (facts !== undefined && hasKey === true) throw unusableCaRefusal(node, `${keyFile} is not the key for ${file}`);
  const sourceCa = template.certificates.find((certificate) => certificate.role === role);
  if (sourceCa?.keyFile === undefined || sourceCa.facts?.key !== 'matches') {
    throw unusableCaRefusal(node, `${templateNode} does not have its key either: ${sourceCa?.keyFile ?? file}`);
  }
  const { fingerprint } = sourceCa.facts;
  return [{ source: { certFile: sourceCa.file, keyFile: sourceCa.keyFile }, certFile: file, keyFile, fingerprint }];
}

/**
 * Refuses if the node has another cluster's CA, because it and the existing members would reject each other's
 * certificates.
 */
function assertSameAuthority(
  role: CertificateReport['role'],
  { host, template, node, from: templateNode }: NodeSetupInput,
): void {
  const nodeCa = host.certificates.find((certificate) => certificate.role === role)?.facts;
  const clusterCa = template.certificates.find((certificate) => certificate.role === role)?.facts;
  if (nodeCa === undefined || clusterCa === undefined) return;
  if (nodeCa.fingerprints.some((fingerprint) => clusterCa.fingerprints.includes(fingerprint))) return;
  const file = host.certificates.find((certificate) => certificate.role === role)?.file ?? '';
  throw refusalFailure({
    reason: 'authority-foreign',
    what: `${file} is not signed by the CA that this cluster's members trust`,
    node,
    why: `this node's CA is ${nodeCa.subject}, which differs from the CA on ${templateNode}. The node may have belonged to another cluster`,
    next: advise`${nothingTouched}; on the node, move away ${file} and every certificate issued from it; then try again`,
  });
}

/** Refuses if two certificates share a key, because a new key for one would break the other. */
function assertKeyNotShared({ file, keyFile }: CertificateReport, { host, node }: NodeSetupInput): void {
  const sameKeyReport = host.certificates.find(
    (certificate) => certificate.keyFile === keyFile && certificate.file !== file,
  );
  if (sameKeyReport === undefined) return;
  throw refusalFailure({
    reason: 'certificate-shares-key',
    what: `${[file, sameKeyReport.file].sort().join(' and ')} share one key, ${keyFile ?? ''}`,
    node,
    next: advise`${nothingTouched}; give each certificate its own key, or renew them with the tool that created them`,
  });
}

function unusableCaRefusal(node: string, why: string): Failure {
  return refusalFailure({
    reason: 'authority-unusable',
    what: "cannot issue a certificate from etcd's CA",
    node,
    why,
    next: advise`${nothingTouched}; issue the node's certificates on the machine that has the CA's key, and copy only those and the CA's certificate to the node`,
  });
}
