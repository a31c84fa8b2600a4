/** Chooses the CAs to extend, and the node that supplies each one's new certificate. Pure. */
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { CertificateReport } from '../../../core/base/protocol/inspection.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { allCertificates, isCaRole, isEtcdCertificate } from '../../cluster/certificate-problems.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { withCopiedKeys } from './lost-keys.ts';

/**
 * A plan to extend one CA's validity. The new CA certificate is signed on a single node and copied from there, so that
 * all nodes get an identical certificate.
 */
export interface CaValidityExtension {
  /**
   * The node that supplies the new certificate. `extend` is false if an earlier renewal already extended the CA there.
   */
  readonly source: { readonly node: string; readonly file: string; readonly extend: boolean };
  readonly files: readonly { readonly node: string; readonly file: string }[];
  /** Set if the CA isn't valid yet: the time by which its new certificate must be valid. */
  readonly validByMs?: number;
}

/** An extension, together with the certificate that its source node returned. */
export interface ExtendedCaCertificate extends CaValidityExtension {
  readonly certificate: string;
}

type CaCopy = CertificateReport & { readonly node: string; readonly facts: NonNullable<CertificateReport['facts']> };

/** An extended CA is valid for ten years, so a CA with at least nine years left was created or extended recently. */
const recentCaValidityMs = 9 * 365 * 24 * 3_600_000;

/**
 * The CAs to extend. Always includes those that have expired or aren't valid yet, since they can't sign anything, and
 * includes the others only with `extendCa`.
 * @throws {Failure} `authority-unusable`, `protocol-mismatch`; exit code 5.
 */
export function planCaValidityExtensions(
  cluster: Cluster,
  { all, extendCa, only: requestedNode }: RenewScope,
): CaValidityExtension[] {
  const nodes = reachableNodes(cluster);
  // Put the unmodified nodes first, so that one of them is chosen as the signer. Signing happens before the plan runs,
  // when the lost keys haven't been copied yet.
  const nodesWithKeys = nodes.map((node) => withCopiedKeys(node, cluster, all === true));
  const copies = [...new Set([...nodes, ...nodesWithKeys])].flatMap(({ name: node, details }) =>
    allCertificates(details).flatMap(({ facts, ...report }): CaCopy[] =>
      facts !== undefined && isCaRole(report.role) && (all === true || isEtcdCertificate(report.role))
        ? [{ ...report, facts, node }]
        : [],
    ),
  );
  const remainingMs = ({ facts }: CaCopy) => Date.parse(facts.notAfter) - cluster.nowMs;
  const nodeTimeMs = (node: string) => cluster.nowMs + (nodes.find(({ name }) => name === node)?.clock?.aheadMs ?? 0);
  const latestClockMs = Math.max(cluster.nowMs, ...nodes.map(({ name }) => nodeTimeMs(name)));
  const isNotYetValid = ({ node, facts }: CaCopy) => nodeTimeMs(node) < Date.parse(facts.notBefore);
  const isRecent = (copy: CaCopy) => remainingMs(copy) >= recentCaValidityMs && !isNotYetValid(copy);
  const copiesByIdentity = Map.groupBy(copies, ({ facts }) => facts.identity ?? facts.fingerprint);
  return [...copiesByIdentity.values()].flatMap((caCopies): CaValidityExtension[] => {
    const olderCopies = caCopies.filter((copy) => (requestedNode ?? copy.node) === copy.node && !isRecent(copy));
    const notYetValidCopy = olderCopies.find(isNotYetValid);
    if (notYetValidCopy !== undefined && latestClockMs >= Date.parse(notYetValidCopy.facts.notBefore)) {
      throw clockBehindRefusal(notYetValidCopy, nodeTimeMs(notYetValidCopy.node));
    }
    const dueCopy = notYetValidCopy ?? olderCopies.find((copy) => extendCa === true || remainingMs(copy) < 0);
    if (dueCopy === undefined) return [];
    const recentCopy = caCopies.find(isRecent);
    const signer = caCopies.find(({ facts }) => facts.key === 'matches' && facts.subject === facts.issuer);
    const source = recentCopy ?? signer;
    if (source === undefined) throw cannotExtendRefusal(dueCopy);
    const files = new Map(olderCopies.map(({ node, file }) => [`${node} ${file}`, { node, file }]));
    return [
      {
        source: { node: source.node, file: source.file, extend: recentCopy === undefined },
        files: [...files.values()],
        ...(notYetValidCopy && { validByMs: nodeTimeMs(notYetValidCopy.node) }),
      },
    ];
  });
}

/**
 * The refusal for a CA that isn't valid yet by this node's clock, but is by another machine's. Issuing new certificates
 * would only hide that a clock is wrong.
 */
function clockBehindRefusal({ node, file }: CaCopy, timeMs: number): Failure {
  return refusalFailure({
    reason: 'authority-unusable',
    what: `the CA ${file} is not valid yet by this node's clock, which is behind another machine's`,
    node,
    why: `it is ${new Date(timeMs).toISOString()} there`,
    next: advise`on the machine whose clock is wrong: $ timedatectl set-ntp true`,
  });
}

function cannotExtendRefusal({ node, file, facts }: CaCopy): Failure {
  const isRoot = facts.subject === facts.issuer;
  return refusalFailure({
    reason: 'authority-unusable',
    what: `cannot extend the validity of the CA ${file}`,
    node,
    why: isRoot ? 'none of the nodes that answer has its key' : `it was signed by another CA, ${facts.issuer}`,
    next: isRoot
      ? advise`on the machine that has the CA's key: $ openssl x509 -in ca.crt -signkey ca.key -days 3650 -out extended.crt; on every node: $ cp extended.crt ${file}; then restart etcd and the API server`
      : advise`have that CA sign it again with the same key and subject, and put the result in ${file} on every node; then restart etcd and the API server`,
  });
}
