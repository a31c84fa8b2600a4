/** Finds the shared keys that a node has lost, and another node of the same cluster that still has them. Pure. */
import { isIP } from 'node:net';
import type { CertificateProfile } from '../../../core/operation/certificate-profile.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import type { CertificateReport, NodeDetails, SharedKey } from '../../../core/protocol/inspection.ts';
import { hostOf } from '../../../core/url.ts';
import { reachableNodes, type ReachableNode, type Cluster, reachableNode } from '../../cluster/cluster.ts';
import { allCertificates } from '../../cluster/judge-certificates.ts';

/**
 * A CA's key counts as lost only if the other nodes show that this one should have it. Some owners keep it on a single
 * node, or on none.
 */
export function findLostKeys(node: ReachableNode, cluster: Cluster): SharedKey[] {
  const intact = otherNodes(node, cluster).filter(({ details }) => !lacksFiles(details));
  return (node.details.sharedKeys ?? []).filter(({ role, certFile, missing }) => {
    if (missing.length === 0) return false;
    if (role === 'service-account' || missing.includes(certFile)) return true;
    const theirs = intact.flatMap(({ details }) => keyOf(role, details) ?? []);
    return theirs.length >= 2 && theirs.every(isComplete);
  });
}

/** The step that copies these lost keys from another node, or why they must not be copied. */
export function planKeyCopy(
  node: ReachableNode,
  lost: readonly SharedKey[],
  cluster: Cluster,
): StepOfKind<'fetch-authority'> | string {
  const others = otherNodes(node, cluster);
  const holders = others.filter(({ details }) => lost.every(({ role }) => isComplete(keyOf(role, details))));
  if (holders.length === 0) return 'no other node that answers has all of these keys';
  const [source, ...more] = holders.filter(({ details }) => isSameCluster(node.details, details));
  if (source === undefined)
    return `the files left on ${node.name} do not show that it is in one cluster with ${holders.map(({ name }) => name).join(', ')}`;
  const rival = more.find(({ details }) => compareKeys(source.details, details).includes(false));
  if (rival !== undefined) return `${source.name} and ${rival.name} have different keys`;
  const keyless = others.find(
    ({ details }) => !lacksFiles(details) && lost.some(({ role }) => keyOf(role, details)?.missing.length === 1),
  );
  if (keyless !== undefined)
    return `${keyless.name} works without a CA's key, so that key may be meant to stay on ${source.name}`;
  const authorities = lost.flatMap(({ role, certFile, keyFile }) => {
    const theirs = keyOf(role, source.details);
    if (theirs?.fingerprint === undefined) return [];
    const files = { certFile: theirs.certFile, keyFile: theirs.keyFile };
    return { source: files, certFile, keyFile, fingerprint: theirs.fingerprint };
  });
  return { kind: 'fetch-authority', from: source.name, authorities };
}

/** The copy that a renewal begins with, if any. @param all false if only etcd's certificates are renewed. */
export function keyCopyFor(
  node: ReachableNode,
  cluster: Cluster,
  all: boolean,
): StepOfKind<'fetch-authority'> | undefined {
  const lost = findLostKeys(node, cluster).filter((key) => all || isKeyOfEtcd(key));
  const copy = lost.length === 0 ? undefined : planKeyCopy(node, lost, cluster);
  return typeof copy === 'string' ? undefined : copy;
}

export function isKeyOfEtcd({ role }: SharedKey): boolean {
  return role.startsWith('etcd-');
}

/** The node as it will be once its lost keys are copied. */
export function withCopiedKeys(node: ReachableNode, cluster: Cluster, all: boolean): ReachableNode {
  const copy = keyCopyFor(node, cluster, all);
  const from = reachableNode(cluster, copy?.from);
  if (copy === undefined || from === undefined) return node;
  const copied = (report: CertificateReport): CertificateReport => {
    const pair = copy.authorities.find(({ certFile }) => certFile === report.file);
    const theirs = allCertificates(from.details).find(({ file }) => file === pair?.source.certFile);
    return pair && theirs ? { ...theirs, role: report.role, file: pair.certFile, keyFile: pair.keyFile } : report;
  };
  const details: NodeDetails = node.details;
  const { certificates, controlPlane = [] } = details;
  return {
    ...node,
    details: { ...details, certificates: certificates.map(copied), controlPlane: controlPlane.map(copied) },
  };
}

/**
 * The profile for a lost certificate of the API server: that of another node, with this node's name and address. Only
 * such a certificate has the cluster's extra names, and the groups that its roles are bound to.
 */
export function profileFromOtherNode(
  { role }: CertificateReport,
  node: ReachableNode,
  cluster: Cluster,
): CertificateProfile | undefined {
  const namesOf = ({ name, details: { apiServer } }: ReachableNode) => [
    name,
    ...(apiServer ? [hostOf(apiServer.url)] : []),
  ];
  for (const other of otherNodes(node, cluster)) {
    const facts = other.details.controlPlane?.find((each) => each.role === role)?.facts;
    if (facts?.signed !== true || !isSameCluster(node.details, other.details)) continue;
    const valuesOf = (key: string) =>
      facts.subject.split(/, | \+ /).flatMap((part) => (part.startsWith(key) ? part.slice(key.length) : []));
    // The cluster's endpoint may be the other node's own address.
    const servers = (node.details.controlPlane ?? []).flatMap(({ kubeconfig }) =>
      kubeconfig && URL.canParse(kubeconfig.server) ? hostOf(kubeconfig.server) : [],
    );
    const shared = facts.names.filter((name) => !namesOf(other).includes(name) || servers.includes(name));
    const names = role === 'apiserver' ? [...new Set([...namesOf(node), ...shared])] : [];
    return {
      commonName: valuesOf('CN=')[0] ?? role,
      organizations: valuesOf('O='),
      dnsNames: names.filter((name) => isIP(name) === 0),
      ipAddresses: names.filter((name) => isIP(name) > 0),
      usages: facts.usages?.filter((usage) => usage !== 'other') ?? ['server', 'client'],
    };
  }
  return undefined;
}

/** Something must connect the two nodes, and nothing that is left on this one may contradict it. */
function isSameCluster(own: NodeDetails, other: NodeDetails): boolean {
  const ca = other.controlPlane?.find(({ role }) => role === 'kubernetes-ca')?.facts?.identity;
  const trusted = (own.controlPlane ?? []).flatMap(({ kubeconfig: { trusts = [] } = {} }) =>
    ca === undefined || trusts.length === 0 ? [] : trusts.some(({ identity }) => identity === ca),
  );
  const signs = [...compareKeys(own, other), ...trusted];
  const isListed = other.member?.members.some(
    ({ name, peerUrls }) => name === own.etcd?.name && peerUrls.some((url) => own.etcd?.peerUrls.includes(url)),
  );
  return !signs.includes(false) && (signs.length > 0 || isListed === true);
}

/** For each shared key that both nodes have a part of, whether it is the same key. */
function compareKeys(one: NodeDetails, other: NodeDetails): boolean[] {
  return (one.sharedKeys ?? []).flatMap(({ role, publicKeys }) => {
    const theirs = keyOf(role, other)?.publicKeys ?? [];
    return theirs.length === 0 ? [] : publicKeys.map((key) => theirs.includes(key));
  });
}

/** Whether a file is missing that the node can't work without. */
function lacksFiles(details: NodeDetails): boolean {
  return allCertificates(details).some(
    ({ problem, hasKey }) => problem?.reason === 'host-file-missing' || hasKey === false,
  );
}

function otherNodes({ name }: ReachableNode, cluster: Cluster): ReachableNode[] {
  return reachableNodes(cluster).filter((each) => each.name !== name && each.details.fencedBy === undefined);
}

function keyOf(role: string, { sharedKeys = [] }: NodeDetails): SharedKey | undefined {
  return sharedKeys.find((each) => each.role === role);
}

function isComplete(key: SharedKey | undefined): boolean {
  return key?.publicKeys.length === 2 && key.publicKeys[0] === key.publicKeys[1];
}
