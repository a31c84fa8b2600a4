/** Chooses which of a node's certificates to renew, and the CA that signs each. */
import { advise, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import type { CertificateReport } from '../../../core/protocol/inspection.ts';
import { type ReachableNode, type Cluster } from '../../cluster/cluster.ts';
import { isCaRole } from '../../cluster/judge-certificates.ts';
import {
  findCaForRole,
  keyPairReplacement,
  defaultCertificateProfile,
  type KeyPairReplacement,
  type KeyPairToIssue,
} from '../new-pair.ts';
import { apiServerNodes, findIssuingEtcdNode } from './external-etcd.ts';

export interface KeyPairsToRenew {
  readonly pairs: KeyPairToIssue[];
  readonly exchanged: KeyPairReplacement[];
}

/** @throws {Failure} `nothing-to-renew`, `certificate-shares-key`, `authority-unusable`; exit code 5. */
export function keyPairsToRenew(node: ReachableNode, inspection: Cluster): KeyPairsToRenew {
  const { certificates } = node.details;
  const leaves = certificates.filter(({ role, keyFile }) => !isCaRole(role) && keyFile !== undefined);
  if (leaves.length === 0)
    throw refusalFailure({
      reason: 'nothing-to-renew',
      what: 'etcd does not use TLS here, so it has no certificates',
      node: node.name,
      next: advise`${nothingTouched}; to list the certificates: $ kubectl etcd certs check`,
    });
  const renewed: CertificateReport[] = [];
  for (const report of leaves) {
    const known = renewed.find(({ keyFile }) => keyFile === report.keyFile);
    if (known !== undefined && known.file !== report.file)
      throw refusalFailure({
        reason: 'certificate-shares-key',
        what: `${known.file} and ${report.file} share one key, ${report.keyFile ?? ''}`,
        node: node.name,
        next: 'give each certificate its own key, or renew them with the tool that created them',
      });
    // A pair that serves several roles is renewed only once.
    if (known === undefined) renewed.push(report);
  }
  return {
    pairs: renewed.map((report) => pairOf(report, node, inspection)),
    exchanged: renewed.map(keyPairReplacement),
  };
}

function pairOf(
  { role, file, keyFile = '' }: CertificateReport,
  { name, details }: ReachableNode,
  inspection: Cluster,
): KeyPairToIssue {
  const authority = findCaForRole(role, details.certificates);
  const issuer =
    authority?.keyFile !== undefined && authority.facts?.key === 'matches'
      ? { authority: { certFile: authority.file, keyFile: authority.keyFile } }
      : findIssuingEtcdNode(role, authority, inspection);
  if (issuer === undefined && apiServerNodes(inspection).length > 0)
    throw refusalFailure({
      reason: 'authority-unusable',
      what: `cannot issue ${file} from etcd's CA`,
      node: name,
      why: "none of the etcd machines that answer has the CA's key",
      next: advise`put the key beside the CA's certificate on an etcd machine; if the etcd machines have no agents: $ kubectl etcd install --ssh MACHINES`,
    });
  if (issuer === undefined)
    throw refusalFailure({
      reason: 'authority-unusable',
      what: "cannot issue a certificate from etcd's CA",
      node: name,
      why: authorityProblem(authority),
      next: advise`copy etcd's ca.crt and ca.key to /etc/kubernetes/pki/etcd on the node; or renew the certificates on the machine that has the CA's key`,
    });
  const profile = defaultCertificateProfile(role, name, details.etcd ?? { advertisedClientUrls: [], peerUrls: [] });
  // One file may serve both clients and peers, at different addresses.
  const add = [
    ...new Set(details.certificates.flatMap((each) => (each.file === file ? (each.facts?.notCovered ?? []) : []))),
  ];
  return { certFile: file, keyFile, ...issuer, profile, ...(add.length === 0 ? {} : { names: { add, remove: [] } }) };
}

function authorityProblem(authority: CertificateReport | undefined): string {
  if (authority === undefined) return 'etcd has no CA configured: --trusted-ca-file is not set';
  if (authority.problem !== undefined) return authority.problem.why ?? authority.problem.what;
  if (authority.keyFile === undefined) return `there is no key for ${authority.file}`;
  return `${authority.keyFile} is not the key for ${authority.file}`;
}
