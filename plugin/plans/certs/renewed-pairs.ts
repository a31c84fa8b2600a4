/** Chooses which of a node's certificates to renew, and the CA that signs each. */
import { refusal } from '../../../core/failure.ts';
import type { CertificateReport } from '../../../core/protocol/inspection.ts';
import type { FoundEtcd } from '../../../core/protocol/messages.ts';
import type { ReachedNode } from '../../inspect/facts.ts';
import { isAuthority } from '../../inspect/judge-certificates.ts';
import {
  authorityFor,
  exchangedPair,
  profileFor,
  type ExchangedPair,
  type IssuedPair,
} from '../../operation/new-pair.ts';

export interface RenewedPairs {
  readonly pairs: IssuedPair[];
  readonly exchanged: ExchangedPair[];
}

/** @throws {Failure} `nothing-to-renew`, `certificate-shares-key`, `authority-unusable`; exit code 5. */
export function renewedPairs(node: ReachedNode, etcd: FoundEtcd): RenewedPairs {
  const { certificates } = node.details;
  const leaves = certificates.filter(({ role, keyFile }) => !isAuthority(role) && keyFile !== undefined);
  if (leaves.length === 0)
    throw refusal({
      reason: 'nothing-to-renew',
      what: 'etcd does not use TLS here, so it has no certificates',
      node: node.name,
      next: 'nothing was touched; kubectl etcd certs check lists the certificates',
    });
  const renewed: CertificateReport[] = [];
  for (const report of leaves) {
    const known = renewed.find(({ keyFile }) => keyFile === report.keyFile);
    if (known !== undefined && known.file !== report.file)
      throw refusal({
        reason: 'certificate-shares-key',
        what: `${known.file} and ${report.file} share one key, ${report.keyFile ?? ''}`,
        node: node.name,
        next: 'give each its own key, or renew them the way they were made',
      });
    // A pair that serves several roles is renewed only once.
    if (known === undefined) renewed.push(report);
  }
  return { pairs: renewed.map((report) => pairOf(report, node, etcd)), exchanged: renewed.map(exchangedPair) };
}

function pairOf(
  { role, file, keyFile = '' }: CertificateReport,
  { name, details }: ReachedNode,
  etcd: FoundEtcd,
): IssuedPair {
  const authority = authorityFor(role, details.certificates);
  if (authority?.keyFile === undefined || authority.facts?.key !== 'matches')
    throw refusal({
      reason: 'authority-unusable',
      what: "cannot issue a certificate from etcd's CA",
      node: name,
      why: authorityProblem(authority),
      next: `copy etcd's ca.crt and ca.key to the node, as kubeadm has them in /etc/kubernetes/pki/etcd; or renew the certificates where the CA is`,
    });
  return {
    certFile: file,
    keyFile,
    authority: { certFile: authority.file, keyFile: authority.keyFile },
    profile: profileFor(role, name, etcd),
  };
}

function authorityProblem(authority: CertificateReport | undefined): string {
  if (authority === undefined) return 'etcd has no CA configured: --trusted-ca-file is not set';
  if (authority.problem !== undefined) return authority.problem.why ?? authority.problem.what;
  if (authority.keyFile === undefined) return `there is no key for ${authority.file}`;
  return `${authority.keyFile} is not the key for ${authority.file}`;
}
