/** What must change on one node when addresses move. Pure. */
import { advise, refusalFailure } from '../../../core/failure.ts';
import {
  applyAddressMappings,
  type AddressesReply,
  type AddressMappings,
} from '../../../core/operation/address-moves.ts';
import type { Step } from '../../../core/operation/plan.ts';
import { type Workload, isEtcd } from '../../../core/operation/workload.ts';
import type { CertificateReport, NodeDetails } from '../../../core/protocol/inspection.ts';
import type { EtcdSetup } from '../../../core/protocol/messages.ts';
import {
  findCaForRole,
  keyPairReplacement,
  defaultCertificateProfile,
  type KeyPairReplacement,
  type KeyPairToIssue,
} from '../new-pair.ts';
import { workloadsWithStashPaths, type RestorableNode } from '../restore/ready-node.ts';

export interface NodeReaddressPlan {
  readonly node: RestorableNode;
  /** etcd's configuration afterwards. */
  readonly etcd: EtcdSetup;
  readonly moves: AddressMappings;
  readonly files: AddressesReply['files'];
  /** Files that contain an old address, but that the user must edit by hand. */
  readonly left: readonly string[];
  readonly pairs: readonly KeyPairToIssue[];
  readonly exchanged: readonly KeyPairReplacement[];
  /** Whether etcd's own URLs or certificates change. */
  readonly restartsEtcd: boolean;
}

export interface NodeReaddressInput {
  readonly node: RestorableNode;
  readonly details: NodeDetails;
  readonly found: AddressesReply;
  readonly moves: AddressMappings;
  /**
   * Old addresses that the nodes no longer have. The other old addresses stay in the certificates, since connections
   * may still come from them.
   */
  readonly gone: readonly string[];
}

/** @throws {Failure} `authority-unusable`, exit code 5. */
export function planNodeReaddress(facts: NodeReaddressInput): NodeReaddressPlan {
  const { node, details, found, moves } = facts;
  const moved = (url: string) => applyAddressMappings(url, moves);
  const { peerUrls, advertisedClientUrls, clientUrl } = node.etcd;
  const etcd = {
    ...node.etcd,
    peerUrls: peerUrls.map(moved),
    advertisedClientUrls: advertisedClientUrls.map(moved),
    clientUrl: moved(clientUrl),
  };
  const named = found.files.filter(({ addresses }) => moves.some(({ from }) => addresses.includes(from)));
  // When nodes take over each other's addresses, we can't tell a corrected hosts file from an outdated one.
  const isSwap = moves.some(({ from }) => moves.some(({ to }) => to === from));
  const isLeft = ({ path, kind }: (typeof named)[number]) => kind === 'foreign' || (isSwap && path === '/etc/hosts');
  const reissued = [...details.certificates, ...(details.controlPlane ?? [])]
    .filter(({ role }) => ['etcd-server', 'etcd-peer', 'apiserver'].includes(role))
    .filter(({ file }, at, all) => all.findIndex((other) => other.file === file) === at)
    .flatMap((report) => {
      const names = changedNames(report, facts);
      return names.add.length === 0 ? [] : [{ report, pair: { ...pairOf(report, details, etcd), names } }];
    });
  return {
    node,
    etcd,
    moves,
    files: named.filter((each) => !isLeft(each)),
    left: named.filter(isLeft).map(({ path }) => path),
    pairs: reissued.map(({ pair }) => pair),
    exchanged: reissued.map(({ report }) => keyPairReplacement(report)),
    restartsEtcd:
      JSON.stringify(etcd) !== JSON.stringify(node.etcd) || reissued.some(({ report }) => report.role !== 'apiserver'),
  };
}

function changedNames({ facts, role }: CertificateReport, { moves, gone }: NodeReaddressInput) {
  const { names = [], notCovered = [] } = facts ?? {};
  const wanted = [
    ...moves.filter(({ from }) => names.includes(from)).map(({ to }) => to),
    // Someone may have changed etcd's flags by hand, but not its certificates.
    ...(role === 'apiserver' ? [] : notCovered.map((host) => applyAddressMappings(host, moves))),
  ];
  const add = [...new Set(wanted)].filter((name) => !names.includes(name));
  return { add, remove: gone.filter((name) => names.includes(name) && !wanted.includes(name)) };
}

function pairOf({ role, file, keyFile }: CertificateReport, details: NodeDetails, etcd: EtcdSetup): KeyPairToIssue {
  const authority =
    role === 'apiserver'
      ? details.controlPlane?.find((each) => each.role === 'kubernetes-ca')
      : findCaForRole(role, details.certificates);
  if (keyFile === undefined || authority?.keyFile === undefined || authority.facts?.key !== 'matches')
    throw refusalFailure({
      reason: 'authority-unusable',
      node: details.node,
      what: `${file} must name the new address, but the key of its CA is not on this node`,
      next: advise`copy the CA's key next to its certificate, or issue this certificate on the machine that has that key; then run this again`,
    });
  const signer = { certFile: authority.file, keyFile: authority.keyFile };
  return { certFile: file, keyFile, authority: signer, profile: defaultCertificateProfile(role, details.node, etcd) };
}

/**
 * Exchanges the certificates and edits the files, while the workloads are stopped and their manifests are set aside.
 */
export function addressReplacementSteps(id: string, { node, moves, files, exchanged }: NodeReaddressPlan): Step[] {
  const workloads = workloadsWithStashPaths(id, node.nodeState);
  const placed = files.map(({ path }) => {
    const pod = workloads.find((each) => each.by === 'static-pod' && each.file === path);
    return pod?.by === 'static-pod' ? pod.aside : path;
  });
  const reloadsUnits = placed.some((path) => path.includes('/systemd/'));
  const steps: Step[] = [];
  if (exchanged.length > 0) steps.push({ kind: 'exchange-certificates', pairs: [...exchanged] });
  if (placed.length > 0) steps.push({ kind: 'replace-addresses', moves: [...moves], files: placed, reloadsUnits });
  // A kubelet that still connects to the old address waits for timeouts before it starts a static pod.
  if (workloads.some(({ by }) => by === 'static-pod') && files.some(({ kind }) => kind === 'node'))
    steps.push({ kind: 'restart-kubelet' });
  return steps;
}

/**
 * Leaves etcd's configuration unchanged. The other members' addresses in it matter only when a member starts without
 * data.
 */
export function withoutEtcdChanges(change: NodeReaddressPlan): NodeReaddressPlan {
  const { source, configFile, environmentFile } = change.node.etcd;
  return { ...change, files: change.files.filter(({ path }) => ![source, configFile, environmentFile].includes(path)) };
}

export function nonEtcdWorkloads(id: string, { node }: NodeReaddressPlan): Workload[] {
  return workloadsWithStashPaths(id, node.nodeState).filter((each) => !isEtcd(each));
}
