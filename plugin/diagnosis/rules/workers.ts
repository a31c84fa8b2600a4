/**
 * Rules for the workers named in --ssh. Workers have no agent, so a worker can be inspected only if it is named there.
 */
import type { PublicationReport } from '../../../core/base/protocol/certificates.ts';
import { describeWorkerAddressChanges, workerAddressChanges } from '../../repairs/readdress/worker-moves.ts';
import { type JustifiedRepair, repairStep } from '../../repairs/repair.ts';
import { cutOffWorkers, guessWorkerLogins } from '../../workers/publication.ts';
import type { Finding, Rule } from '../finding.ts';

export const workersDisconnectedRule: Rule = (cluster) => {
  const { ssh, nowMs } = cluster;
  if (ssh === undefined) return [];
  const workers = ssh.workers.map((worker) => {
    const { machine, node = machine, expiresAtMs } = worker;
    const certificateEvidence =
      expiresAtMs === undefined
        ? ['its kubelet has no readable client certificate']
        : [`its kubelet's certificate or CA expired on ${new Date(expiresAtMs).toISOString().slice(0, 10)}`];
    return {
      machine,
      node,
      certificate: (expiresAtMs ?? 0) < nowMs ? certificateEvidence : [],
      address: describeWorkerAddressChanges(worker, workerAddressChanges(worker, ssh.abandonedAddresses)),
    };
  });
  const findingsOfKind = (kind: 'certificate' | 'address', why: string): Finding[] => {
    const affectedWorkers = workers.filter((worker) => worker[kind].length > 0);
    if (affectedWorkers.length === 0) return [];
    const nodeNames = affectedWorkers.map(({ node }) => node);
    const repair: JustifiedRepair = {
      kind: kind === 'address' ? 'readdress' : 'renew-workers',
      ssh: [...ssh.nodes.slice(0, 1), ...affectedWorkers.map(({ machine }) => machine)],
    };
    return [
      {
        severity: 'warning',
        rule: `worker-${kind}`,
        what: `the kubelet on ${nodeNames.join(', ')} ${why}`,
        where: nodeNames,
        evidence: affectedWorkers.flatMap((worker) => worker[kind].map((text) => `${worker.node}: ${text}`)),
        commands: [repairStep(repair)],
        remedies: [repair],
      },
    ];
  };
  return [
    ...findingsOfKind('address', 'uses an outdated address'),
    ...findingsOfKind('certificate', 'cannot log in to the API server'),
  ];
};

// The evidence that `formerControlPlaneRule` shows when a cluster's data was restored onto a control plane with a
// different CA, service-account key or address.

const evidenceByKind: Readonly<Record<PublicationReport['outdated'][number], string>> = {
  ca: 'the new CA has not reached all objects; without it in cluster-info, kubeadm join fails',
  tokens: 'pods and Secrets may have service-account tokens that the API server rejects',
  endpoint: 'cluster-info or kube-proxy has an old address of the API server',
};

export const formerControlPlaneRule: Rule = ({ publication, ssh }) => {
  if (publication === undefined) return [];
  const { outdated: outdatedItems, cutOff: disconnectedNodes, sshTargets, mayBeIntended = false } = publication;
  const workers = cutOffWorkers(publication);
  const nodeNames = workers.map(({ name }) => name);
  const sshWorkers = (ssh?.workers ?? []).filter(({ node }) => nodeNames.includes(node ?? ''));
  const otherWorkers = workers.filter(({ name }) => !sshWorkers.some(({ node }) => node === name));
  const machines = sshWorkers.map(({ machine }) => machine);
  const sshDestinations = [...guessWorkerLogins(otherWorkers, sshTargets), ...machines];
  if (outdatedItems.length > 0) {
    return {
      severity: workers.length > 0 && !mayBeIntended ? 'critical' : 'warning',
      rule: 'former-control-plane',
      what: "the cluster's objects still describe a former control plane",
      where: [],
      evidence: [
        ...outdatedItems.map((kind) => evidenceByKind[kind]),
        ...(disconnectedNodes.length === 0
          ? []
          : [`not reporting: ${disconnectedNodes.map(({ name }) => name).join(', ')}`]),
      ],
      commands: [repairStep({ kind: 'publish', ssh: sshDestinations.length === 0 ? undefined : sshDestinations })],
      remedies: mayBeIntended ? [] : [{ kind: 'publish' }],
    };
  }
  if (workers.length === 0 || !publication.wasReplaced) return [];
  const remedy: JustifiedRepair = { kind: 'renew-workers', ssh: [...sshTargets.slice(0, 1), ...machines] };
  return {
    severity: 'warning',
    rule: 'worker-cut-off',
    what: `the kubelet on ${nodeNames.join(', ')} has not connected since the control plane was replaced`,
    where: nodeNames,
    evidence: ['the new control plane has another CA or address'],
    commands: [
      repairStep({ ...remedy, ssh: sshDestinations }),
      { when: 'if a machine is gone for good', run: 'kubectl delete node NAME' },
    ],
    remedies: sshWorkers.length === 0 ? [] : [remedy],
  };
};
