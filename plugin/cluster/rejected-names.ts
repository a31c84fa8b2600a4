/** Finds the names that clients use for an API server, and that its certificate lacks. Pure. */
import type { CertificateReport } from '../../core/base/protocol/inspection.ts';
import type { ProblemOf } from '../../core/base/protocol/kubernetes-health.ts';
import { type Cluster, type ReachableNode, reachableNodes } from './cluster.ts';
import { checksIn, healthReports } from './kubernetes-reports.ts';

interface Client {
  readonly on: string;
  readonly host: string;
  /** Absent if the clients are pods. */
  readonly login?: Pick<ProblemOf<'login'>, 'file' | 'holder'>;
}

export function servingCertificate({ details }: ReachableNode): CertificateReport | undefined {
  return details.controlPlane?.find(({ role }) => role === 'apiserver');
}

/**
 * Lists the clients that reject this node's API server certificate. Behind a load balancer, a client may have reached
 * any node, so we identify the certificate by the names in it. A client that dials a node's own address has reached
 * that node, even if the others have a copy of its certificate. Needs the fact `kubernetes`.
 */
export function clientsRejecting(node: ReachableNode, cluster: Cluster): Client[] {
  const names = servingCertificate(node)?.facts?.names.join();
  const belongsToOtherNode = (host: string) =>
    !node.addresses.includes(host) &&
    reachableNodes(cluster).some(
      (other) => other.addresses.includes(host) && servingCertificate(other)?.facts?.names.join() === names,
    );
  return healthReports(cluster).flatMap((report) =>
    checksIn(report)
      .flatMap(({ problems }) => problems)
      .flatMap((problem) => {
        if (!('uncovered' in problem) || problem.uncovered === undefined || problem.uncovered.names.join() !== names) {
          return [];
        }
        if (belongsToOtherNode(problem.uncovered.host)) return [];
        return { on: report.node, host: problem.uncovered.host, ...(problem.kind === 'login' && { login: problem }) };
      }),
  );
}

export function rejectedNames(node: ReachableNode, cluster: Cluster): string[] {
  return [...new Set(clientsRejecting(node, cluster).map(({ host }) => host))];
}
