/**
 * Rules for the workers named in --ssh. Workers have no agent, so a worker can be inspected only if it is named there.
 */
import { describeWorkerAddressChanges, workerAddressChanges } from '../../repairs/readdress/worker-moves.ts';
import type { Finding, Rule } from '../finding.ts';
import { type Repair, repairStep } from '../../repairs/repair.ts';

export const workersDisconnectedRule: Rule = (inspection) => {
  const { ssh, nowMs } = inspection;
  if (ssh === undefined) return [];
  const workers = ssh.workers.map((worker) => {
    const { machine, node = machine, expiresAtMs } = worker;
    const certificate =
      expiresAtMs === undefined
        ? ['its kubelet has no readable client certificate']
        : [`its kubelet's certificate or CA expired on ${new Date(expiresAtMs).toISOString().slice(0, 10)}`];
    return {
      machine,
      node,
      certificate: (expiresAtMs ?? 0) < nowMs ? certificate : [],
      address: describeWorkerAddressChanges(worker, workerAddressChanges(worker, ssh.abandonedAddresses)),
    };
  });
  const finding = (trouble: 'certificate' | 'address', why: string): Finding[] => {
    const found = workers.filter((worker) => worker[trouble].length > 0);
    if (found.length === 0) return [];
    const where = found.map(({ node }) => node);
    const repair: Repair = {
      kind: trouble === 'address' ? 'readdress' : 'renew-workers',
      ssh: [...ssh.nodes.slice(0, 1), ...found.map(({ machine }) => machine)],
    };
    return [
      {
        severity: 'warning',
        rule: `worker-${trouble}`,
        what: `the kubelet on ${where.join(', ')} ${why}`,
        where,
        evidence: found.flatMap((worker) => worker[trouble].map((text) => `${worker.node}: ${text}`)),
        commands: [repairStep(repair)],
        remedies: [repair],
      },
    ];
  };
  return [
    ...finding('address', 'uses an outdated address'),
    ...finding('certificate', 'cannot log in to the API server'),
  ];
};
