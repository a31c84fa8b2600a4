/** Decides whether an agent may renew its node's certificates unattended. Pure. */
import { advise, refusalFailure } from '../../../core/failure.ts';
import type { CertificateReport, NodeDetails } from '../../../core/protocol/inspection.ts';
import { type InspectedNode, type Cluster, clusterOf } from '../../cluster/cluster.ts';
import {
  allCertificates,
  isCaRole,
  isFatalCertificateProblem,
  certificateProblems,
} from '../../cluster/judge-certificates.ts';
import { findRenewalCa } from './renewed-control-plane.ts';

export const renewalDueDays = 90;

/** Whether a renewable certificate has less than 90 days, and less than a third of its lifetime, left. */
export function isRenewalDue(details: NodeDetails, nowMs: number): boolean {
  const { controlPlane = [] } = details;
  const reports = allCertificates(details);
  const untilMs = ({ facts }: CertificateReport) => Date.parse(facts?.notAfter ?? '');
  return reports.some((report) => {
    const { role, facts, keyFile } = report;
    // The kubelet rotates its own certificate, unless that is embedded in its kubeconfig.
    if (facts === undefined || isCaRole(role) || (role === 'kubelet-client' && keyFile !== undefined)) return false;
    const dueMs = Math.min(renewalDueDays * 24 * 3_600_000, (untilMs(report) - Date.parse(facts.notBefore)) / 3);
    // Skip a certificate that this node can't sign or that expires with its CA. It would be due again after every
    // renewal.
    if (controlPlane.includes(report) && typeof findRenewalCa(report, controlPlane) === 'string') return false;
    const canProlong = reports.some(
      (ca) =>
        isCaRole(ca.role) &&
        ca.facts?.subject === facts.issuer &&
        ca.facts.key === 'matches' &&
        untilMs(ca) > untilMs(report) + dueMs,
    );
    return canProlong && untilMs(report) - nowMs < dueMs;
  });
}

/** @throws {Failure} `cluster-not-healthy`, exit code 5. */
export function assertClusterHealthy(cluster: Cluster): void {
  const { members, quorum } = cluster;
  const troubles = [
    ...(quorum === 'kept' ? [] : ['there is no quorum']),
    ...members
      .filter(({ learner, status }) => (learner ? status === undefined : status?.readMs === undefined))
      .map(({ name, id }) => `member ${name || id} does not serve`),
    ...cluster.nodes.flatMap((node) => {
      const trouble = troubleOn(node, cluster.nowMs);
      return trouble === undefined ? [] : [`${node.name}: ${trouble}`];
    }),
  ];
  if (troubles.length === 0) return;
  throw refusalFailure({
    reason: 'cluster-not-healthy',
    what: 'certificates expire soon, but are renewed automatically only while the cluster is healthy',
    why: troubles.join('; '),
    next: advise`$ kubectl etcd doctor`,
  });
}

/** Hides lost keys from the planner, because a private key moves between nodes only if a person confirms that. */
export function withoutKeyCopies(cluster: Cluster): Cluster {
  const hide = (details: NodeDetails): NodeDetails => ({ ...details, sharedKeys: [] });
  const nodes = cluster.nodes.map((node) =>
    node.details === undefined ? node : { ...node, details: hide(node.details) },
  );
  return clusterOf({ ...cluster, nodes });
}

function troubleOn({ details, memberList, backups, clock }: InspectedNode, nowMs: number): string | undefined {
  if (details === undefined) return 'its agent does not answer';
  if (details.openOperation !== undefined) return `operation ${details.openOperation.id} is open`;
  if (details.apiServer !== undefined && details.apiServer.state !== 'ready') return 'its API server is not ready';
  if (backups?.damage !== undefined) return 'its database is damaged';
  const [alarm] = memberList?.alarms ?? [];
  if (alarm !== undefined) return `alarm ${alarm.alarm} is raised`;
  // A clock that has jumped ahead makes certificates look due for renewal, and the other nodes would reject the new
  // ones.
  if (Math.abs(clock?.aheadMs ?? 0) > 3_600_000) return 'its clock differs by more than an hour';
  const broken = allCertificates(details).find((each) =>
    certificateProblems(each, nowMs).some(({ trouble }) => isFatalCertificateProblem(trouble)),
  );
  return broken && `${broken.file} is unusable`;
}
