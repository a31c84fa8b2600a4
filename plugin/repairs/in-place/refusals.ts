/** The reasons to refuse a rebuild in place, other than its rehearsal. Pure. */
import {
  advise,
  type Failure,
  nothingTouched,
  offeredFlags,
  refusalFailure,
} from '../../../core/base/errors/failure.ts';
import { inLines } from '../../../core/base/errors/advice.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { ClusterInSnapshot } from '../rebuild/recorded-cluster.ts';
import { toFlags } from '../repair.ts';
import type { DataCopy } from './copies.ts';
import type { SharedKeys } from './keys.ts';
import type { InPlaceRequest } from './request.ts';

export function silentNodeRefusal(node: string, failure: Failure): Failure {
  const overrule = { when: `if ${node} is powered off for good`, flags: ['--dead', node] };
  return refusalFailure({
    reason: 'node-not-reached',
    node,
    what: 'it does not answer, and may have the newest data',
    why: failure.message,
    next: advise`switch it on, and name it and the other nodes in --ssh\n${overrule.when}, add ${offeredFlags(overrule.flags)}`,
    overrule,
  });
}

export function otherSetupRefusals({ node, etcd, noEtcd }: NodeState): Failure[] {
  const isOtherSetup =
    etcd === undefined
      ? noEtcd?.reason === 'etcd-external'
      : etcd.host !== 'static-pod' || etcd.managedBy !== undefined;
  return isOtherSetup ? [notKubeadmRefusal("etcd does not run as one of kubeadm's static pods", node)] : [];
}

/** Only machines that were part of the control plane get its keys. */
export function assertKubeadmNodes(
  { kubeadm, nodes: recordedNodes }: ClusterInSnapshot,
  nodes: readonly string[],
  copies: readonly DataCopy[],
): void {
  if (kubeadm === undefined) throw notKubeadmRefusal('the data has no ConfigMap kubeadm-config');
  if (/^ +external:/m.test(kubeadm.text)) throw notKubeadmRefusal("kubeadm's configuration says that etcd is external");
  const stranger = nodes.find(
    (node) =>
      !recordedNodes.some(({ name, isControlPlane }) => name === node && isControlPlane) &&
      !copies.some(({ folder }) => folder?.node === node),
  );
  if (stranger === undefined) return;
  throw refusalFailure({
    reason: 'machine-not-ready',
    node: stranger,
    what: 'this machine has no etcd data, and the chosen copy does not list it as a control-plane node',
    next: advise`leave it out of --ssh, and add it afterwards: $ kubectl etcd member add ${stranger}`,
  });
}

function notKubeadmRefusal(why: string, node?: string): Failure {
  const next = advise`$ kubectl etcd doctor; to replace only the data: $ kubectl etcd restore SNAPSHOT`;
  return refusalFailure({
    reason: 'host-not-supported',
    node,
    what: "--in-place needs kubeadm's control plane",
    why,
    next,
  });
}

/** For --yes. @throws {Failure} `would-lose-writes`, with the command that accepts the losses. */
export function assertLossesAccepted(
  losses: readonly string[],
  keys: Pick<SharedKeys, 'keepsCa' | 'caKeyMayExist'>,
  request: InPlaceRequest,
): void {
  const needsNewKeys = keys.caKeyMayExist && request.newKeys !== true;
  if (losses.length === 0 || (request.allowDataLoss === true && !needsNewKeys)) return;
  const flags = toFlags(request, 'snapshot', 'store', 'dead', 'differentCluster', 'pki', 'supply', 'identity');
  const command = (...moreFlags: string[]) => advise`$ kubectl etcd rebuild ${['--in-place', ...flags, ...moreFlags]}`;
  const keySteps = [
    advise`if you have a copy of /etc/kubernetes/pki: ${command('--pki', 'PATH')}`,
    ...(keys.caKeyMayExist ? [advise`if an encrypted backup has one: ${command('--identity', 'FILE')}`] : []),
  ];
  const acceptingFlags = ['--allow-data-loss', ...(keys.caKeyMayExist ? ['--new-keys'] : [])];
  throw refusalFailure({
    reason: 'would-lose-writes',
    what: `the rehearsal has succeeded, but the rebuild would lose ${losses.join('; ')}`,
    why: keys.caKeyMayExist ? "the CA's key is not on the nodes, but may be kept elsewhere" : undefined,
    next: inLines([
      nothingTouched,
      ...(keys.keepsCa ? [] : keySteps),
      advise`to accept the loss: ${command(...acceptingFlags)}`,
    ]),
  });
}
