/** The rule for an API server whose certificate lacks a name or address that its clients use. */
import { reachableNodes, type Cluster } from '../../../cluster/cluster.ts';
import { clientsRejecting, rejectedNames, servingCertificate } from '../../../cluster/rejected-names.ts';
import { canRenewAllNodes } from '../../../repairs/certs/renew-advice.ts';
import { findRenewalCa } from '../../../repairs/certs/renewed-control-plane.ts';
import { repairStep } from '../../../repairs/repair.ts';
import type { Finding } from '../../finding.ts';
import { restartApiServer } from './problem-findings.ts';

export function findMissingServerNames(cluster: Cluster): Finding[] {
  const nodes = reachableNodes(cluster).filter((node) => rejectedNames(node, cluster).length > 0);
  return nodes.flatMap((node): Finding[] => {
    const [certificate, clients] = [servingCertificate(node), clientsRejecting(node, cluster)];
    if (certificate?.facts === undefined) return [];
    const { names } = certificate.facts;
    const missingNames = rejectedNames(node, cluster);
    const files = clients.flatMap(({ login, on }) => (login === undefined ? [] : `${login.file} on ${on}`));
    const only = nodes.length > 1 && canRenewAllNodes(cluster) ? undefined : node.name;
    const renewal = { kind: 'renew', all: true, only } as const;
    const canRenew = typeof findRenewalCa(certificate, node.details.controlPlane ?? []) !== 'string';
    const manualSteps = [
      {
        on: node.name,
        note: `keep a copy of ${certificate.file} and its key, and have its CA issue one for ${[...names, ...missingNames].join(', ')}`,
      },
      restartApiServer(node.name, 'restart the API server, and wait until it answers'),
    ];
    const alternativeStep = {
      when: 'or, if the clients are meant to use a name that it covers',
      note: `correct the server in ${files.join(', ')}, and restart those clients`,
    };
    return [
      {
        severity: 'warning',
        rule: 'api-server-names',
        what: `the API server's certificate on ${node.name} lacks ${missingNames.join(', ')}, which its clients use`,
        where: [node.name],
        component: 'kube-apiserver',
        evidence: [`${certificate.file} covers ${names.join(', ') || 'nothing'}`],
        commands: [
          ...(canRenew ? [repairStep(renewal)] : manualSteps),
          // Pods can't choose another address.
          ...(files.length === clients.length ? [alternativeStep] : []),
        ],
        remedies: canRenew ? [renewal] : [],
      },
    ];
  });
}
