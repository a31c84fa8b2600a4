/** Finds the shared keys that a node has lost, and another node of the same cluster that still has them. Pure. */
import { isIP } from 'node:net';
import { posix } from 'node:path';
import type { CertificateProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import {
  type CertificateReport,
  hasPrivateKey,
  isKeyOfEtcd,
  type NodeDetails,
  type SharedKey,
} from '../../../core/base/protocol/inspection.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { reachableNodes, type ReachableNode, type Cluster, reachableNode } from '../../cluster/cluster.ts';
import { allCertificates } from '../../cluster/certificate-problems.ts';

/**
 * The shared keys that this node has lost. A missing CA key counts as lost only if the other nodes have that key,
 * because some administrators deliberately keep it on a single node, or on none.
 */
export function findLostKeys(node: ReachableNode, cluster: Cluster): SharedKey[] {
  const intactNodes = otherNodes(node, cluster).filter(({ details }) => !lacksFiles(details));
  return (node.details.sharedKeys ?? []).filter(({ role, certFile, keyFile, missing }) => {
    if (missing.length === 0) return false;
    if (role === 'service-account' || missing.includes(certFile)) return true;
    const peerKeys = intactNodes.flatMap(({ details }) => findSharedKey(role, details) ?? []);
    // The name of a missing key is only derived from its certificate's. If no other node has a key of that name, the
    // certificate is a copy or a bundle, and such a file never existed.
    const isNameKnown = peerKeys.some((key) => posix.basename(key.keyFile) === posix.basename(keyFile));
    return isNameKnown && peerKeys.length >= 2 && peerKeys.every(hasPrivateKey);
  });
}

/** The step that copies these lost keys from another node, or why they must not be copied. */
export function planKeyCopy(
  node: ReachableNode,
  lostKeys: readonly SharedKey[],
  cluster: Cluster,
): StepOfKind<'fetch-authority'> | string {
  const peerNodes = otherNodes(node, cluster);
  const nodesWithKeys = peerNodes.filter(({ details }) =>
    lostKeys.every(({ role }) => hasPrivateKey(findSharedKey(role, details))),
  );
  if (nodesWithKeys.length === 0) return 'no other node that answers has all of these keys';
  const [source, ...otherSources] = nodesWithKeys.filter(({ details }) => isSameCluster(node.details, details));
  if (source === undefined) {
    return `the files left on ${node.name} do not show that it is in the same cluster as ${nodesWithKeys.map(({ name }) => name).join(', ')}`;
  }
  const conflictingSource = otherSources.find(({ details }) => compareKeys(source.details, details).includes(false));
  if (conflictingSource !== undefined) return `${source.name} and ${conflictingSource.name} have different keys`;
  const keylessNode = peerNodes.find(
    ({ details }) =>
      !lacksFiles(details) && lostKeys.some(({ role }) => findSharedKey(role, details)?.missing.length === 1),
  );
  if (keylessNode !== undefined) {
    return `${keylessNode.name} works without a CA's key, so that key may be meant to stay on ${source.name}`;
  }
  const authorities = lostKeys.flatMap(({ role, certFile, keyFile }) => {
    const sourceKey = findSharedKey(role, source.details);
    if (sourceKey?.fingerprint === undefined) return [];
    const files = { certFile: sourceKey.certFile, keyFile: sourceKey.keyFile };
    return { source: files, certFile, keyFile, fingerprint: sourceKey.fingerprint };
  });
  return { kind: 'fetch-authority', from: source.name, authorities };
}

/**
 * The step that copies the node's lost keys at the start of a renewal. Undefined if no key is lost, or if the keys must
 * not be copied.
 * @param all false if only etcd's certificates are renewed.
 */
export function keyCopyFor(
  node: ReachableNode,
  cluster: Cluster,
  all: boolean,
): StepOfKind<'fetch-authority'> | undefined {
  const lostKeys = findLostKeys(node, cluster).filter((key) => all || isKeyOfEtcd(key));
  const stepOrReason = lostKeys.length === 0 ? undefined : planKeyCopy(node, lostKeys, cluster);
  return typeof stepOrReason === 'string' ? undefined : stepOrReason;
}

/** The node as it will be once its lost keys are copied. */
export function withCopiedKeys(node: ReachableNode, cluster: Cluster, all: boolean): ReachableNode {
  const copyStep = keyCopyFor(node, cluster, all);
  const sourceNode = reachableNode(cluster, copyStep?.from);
  if (copyStep === undefined || sourceNode === undefined) return node;
  const reportAfterCopy = (report: CertificateReport): CertificateReport => {
    const pair = copyStep.authorities.find(({ certFile }) => certFile === report.file);
    const sourceReport = allCertificates(sourceNode.details).find(({ file }) => file === pair?.source.certFile);
    return pair && sourceReport
      ? { ...sourceReport, role: report.role, file: pair.certFile, keyFile: pair.keyFile }
      : report;
  };
  const details: NodeDetails = node.details;
  const { certificates, controlPlane = [] } = details;
  return {
    ...node,
    details: {
      ...details,
      certificates: certificates.map(reportAfterCopy),
      controlPlane: controlPlane.map(reportAfterCopy),
    },
  };
}

/**
 * Builds the profile for a lost API server certificate from another node's certificate, substituting this node's name
 * and address. Only an existing certificate shows the cluster's extra names, and the groups that its roles are bound
 * to.
 */
export function profileFromOtherNode(
  { role }: CertificateReport,
  node: ReachableNode,
  cluster: Cluster,
): CertificateProfile | undefined {
  const nodeSpecificNames = ({ name, details: { apiServer } }: ReachableNode) => [
    name,
    ...(apiServer ? [hostOf(apiServer.url)] : []),
  ];
  for (const otherNode of otherNodes(node, cluster)) {
    const facts = otherNode.details.controlPlane?.find((candidate) => candidate.role === role)?.facts;
    if (facts?.signed !== true || !isSameCluster(node.details, otherNode.details)) continue;
    const subjectValues = (key: string) =>
      facts.subject.split(/, | \+ /).flatMap((part) => (part.startsWith(key) ? part.slice(key.length) : []));
    // Keep the hosts that this node's kubeconfigs connect to, because the cluster's endpoint may be the other node's
    // own address.
    const servers = (node.details.controlPlane ?? []).flatMap(({ kubeconfig }) =>
      kubeconfig && URL.canParse(kubeconfig.server) ? hostOf(kubeconfig.server) : [],
    );
    const sharedNames = facts.names.filter(
      (name) => !nodeSpecificNames(otherNode).includes(name) || servers.includes(name),
    );
    const names = role === 'apiserver' ? [...new Set([...nodeSpecificNames(node), ...sharedNames])] : [];
    return {
      commonName: subjectValues('CN=')[0] ?? role,
      organizations: subjectValues('O='),
      dnsNames: names.filter((name) => isIP(name) === 0),
      ipAddresses: names.filter((name) => isIP(name) > 0),
      usages: facts.usages?.filter((usage) => usage !== 'other') ?? ['server', 'client'],
    };
  }
  return undefined;
}

/**
 * Whether two nodes belong to the same cluster. Requires some positive evidence, and no remaining file that contradicts
 * it.
 */
function isSameCluster(nodeDetails: NodeDetails, otherDetails: NodeDetails): boolean {
  const caIdentity = otherDetails.controlPlane?.find(({ role }) => role === 'kubernetes-ca')?.facts?.identity;
  const trustMatches = (nodeDetails.controlPlane ?? []).flatMap(({ kubeconfig: { trusts = [] } = {} }) =>
    caIdentity === undefined || trusts.length === 0 ? [] : trusts.some(({ identity }) => identity === caIdentity),
  );
  const matches = [...compareKeys(nodeDetails, otherDetails), ...trustMatches];
  const isListed = otherDetails.member?.members.some(
    ({ name, peerUrls }) =>
      name === nodeDetails.etcd?.name && peerUrls.some((url) => nodeDetails.etcd?.peerUrls.includes(url)),
  );
  return !matches.includes(false) && (matches.length > 0 || isListed === true);
}

/**
 * Compares the shared key pairs of which both nodes still have at least one file. Returns true for each public key that
 * matches, and false for each mismatch.
 */
function compareKeys(details: NodeDetails, otherDetails: NodeDetails): boolean[] {
  return (details.sharedKeys ?? []).flatMap(({ role, publicKeys }) => {
    const otherPublicKeys = findSharedKey(role, otherDetails)?.publicKeys ?? [];
    return otherPublicKeys.length === 0 ? [] : publicKeys.map((key) => otherPublicKeys.includes(key));
  });
}

/** Whether a file is missing that the node can't work without. */
function lacksFiles(details: NodeDetails): boolean {
  return allCertificates(details).some(
    ({ problem, hasKey }) => problem?.reason === 'host-file-missing' || hasKey === false,
  );
}

function otherNodes({ name }: ReachableNode, cluster: Cluster): ReachableNode[] {
  return reachableNodes(cluster).filter((node) => node.name !== name && node.details.fencedBy === undefined);
}

function findSharedKey(role: string, { sharedKeys = [] }: NodeDetails): SharedKey | undefined {
  return sharedKeys.find((key) => key.role === role);
}
