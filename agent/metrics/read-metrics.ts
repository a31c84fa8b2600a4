import { isDueForRenewal, watchedAccessFiles } from '../../core/cluster/access/expiry.ts';
import type { AgentRegistry, CertificateRecord } from '../../core/cluster/access/register.ts';
import type { BackupState } from '../../core/backups/node-state.ts';
import { judgeBackups, type BackupVerdict } from '../../core/backups/verdict.ts';
import { asFailure, Failure } from '../../core/base/errors/failure.ts';
import type { CertificateRole } from '../../core/base/protocol/inspection.ts';
import type { MembersReply, MemberStatus, MemberDataRegression } from '../../core/base/protocol/messages.ts';
import { quorumSize } from '../../core/cluster/view/majority.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { controlPlaneCertificates } from '../api-server/control-plane-certificates.ts';
import { certificateLocations, inspectCertificateFile } from '../config-files/read-certificates.ts';
import type { RaftLogPositionTracker } from '../data-guard/log-position-tracker.ts';
import { inspectMembers } from '../../core/cluster/etcd/inspect-member.ts';
import type { FormerMemberWatcher } from '../inspect/former-members.ts';
import type { NodeOperationService } from '../operation/operations.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { computeScheduleMetrics, type BackupMetricsInput, type ScheduleMetrics } from './backup-metrics.ts';

/** The data for one scrape. Anything that couldn't be read in time is undefined or missing. */
export interface NodeMetrics {
  /** Undefined if this node's member does not answer. */
  readonly member:
    | { readonly memberId: string; readonly status: MemberStatus; readonly quotaBytes: number | undefined }
    | undefined;
  /** Set on a node that runs only an API server, and so has no member that could be down. */
  readonly hasExternalEtcd?: boolean;
  readonly cluster:
    | {
        readonly voters: number;
        readonly healthyVoters: number;
        /** -1 if quorum is lost. */
        readonly faultTolerance: number;
        readonly alarms: MembersReply['alarms'];
      }
    | undefined;
  readonly enrolled: boolean;
  readonly fenced: boolean;
  readonly formerMembersRunning?: number | undefined;
  /** Set if the member restarted with data missing; tells whether any entries were lost. */
  readonly setBack: MemberDataRegression['missing'] | undefined;
  /** The member's database failed the checks of a backup. */
  readonly damaged: boolean;
  readonly operationOpen: boolean;
  readonly backups: readonly ScheduleMetrics[];
  readonly verdict?: Pick<BackupVerdict, 'verdict' | 'problems'> | undefined;
  readonly certificates: readonly { readonly role: CertificateRole; readonly notAfterMs: number }[];
  readonly accessFiles?: readonly (Pick<CertificateRecord, 'name' | 'role' | 'expiresAt'> & {
    readonly isDue: boolean;
  })[];
}

export interface MetricSources {
  readonly etcd: LocalEtcdAccessor;
  readonly operations: NodeOperationService;
  readonly raftLogTracker: Pick<RaftLogPositionTracker, 'setBack'>;
  readonly formerMembers: Pick<FormerMemberWatcher, 'running'>;
  readonly register: () => AgentRegistry;
  /** This node's schedules and past runs, and the states of all nodes that answer. */
  readonly backups: () => Promise<BackupMetricsInput & { readonly states: readonly BackupState[] }>;
}

/**
 * Collects metrics about this node, and queries all members through etcd's client API. Changes nothing and never
 * throws, since metrics matter most when everything is down.
 */
export async function readNodeMetrics({
  etcd,
  operations,
  raftLogTracker,
  formerMembers,
  register: getRegistry,
  backups: readBackups,
}: MetricSources): Promise<NodeMetrics> {
  const { node, store, fenceEnforcer } = operations;
  const [memberList, localEtcd, openOperation, certificates, backupInput] = await Promise.all([
    etcd
      .endpoint()
      .then((endpoint) => inspectMembers(endpoint, node))
      .catch(() => undefined),
    etcd.find().catch((error: unknown) => asFailure(error, { reason: 'etcd-not-found', what: 'cannot find etcd' })),
    store.open().catch(() => undefined),
    readCertificateExpiries(etcd, operations).catch(() => []),
    readBackups().catch(() => undefined),
  ]);
  const quotaBytes = localEtcd instanceof Failure ? undefined : localEtcd.etcd.quotaBytes;
  const ownStatus = memberList?.members.find(({ id }) => id === memberList.memberId)?.status;
  return {
    member:
      memberList === undefined || ownStatus === undefined
        ? undefined
        : { memberId: memberList.memberId, status: ownStatus, quotaBytes },
    hasExternalEtcd: localEtcd instanceof Failure && localEtcd.reason === 'etcd-external',
    cluster: memberList === undefined ? undefined : clusterHealthOf(memberList),
    enrolled: operations.dependencies.fences.isEnrolled(),
    fenced: fenceEnforcer.fence !== undefined,
    formerMembersRunning: formerMembers.running?.length,
    setBack: raftLogTracker.setBack?.missing,
    damaged: (await etcd.damage?.current()) !== undefined,
    operationOpen: openOperation !== undefined,
    backups: backupInput === undefined ? [] : computeScheduleMetrics(backupInput, Date.now()),
    verdict: backupInput && verdictIfKnown(backupInput.states),
    certificates,
    accessFiles: watchedAccessFiles(getRegistry(), Date.now()).map((file) => ({
      ...file,
      isDue: isDueForRenewal(file, Date.now()),
    })),
  };
}

function verdictIfKnown(states: readonly BackupState[]): BackupVerdict | undefined {
  try {
    return judgeBackups(states, Date.now());
  } catch {
    // This node doesn't know a schedule's time zone. The runner has logged that, and other nodes report the verdict.
    return undefined;
  }
}

/**
 * Summarizes the cluster's health. A voter counts as healthy only if it can serve a linearizable read, because a member
 * that responds may still be cut off from the others.
 */
export function clusterHealthOf({ members, alarms }: Pick<MembersReply, 'members' | 'alarms'>): NodeMetrics['cluster'] {
  const voters = members.filter(({ learner }) => !learner);
  const healthyVoters = voters.filter(({ status }) => status?.readMs !== undefined).length;
  const margin = healthyVoters - quorumSize(voters.length);
  return { voters: voters.length, healthyVoters, faultTolerance: Math.max(margin, -1), alarms };
}

async function readCertificateExpiries(
  etcd: LocalEtcdAccessor,
  { root, node }: NodeOperationService,
): Promise<{ role: CertificateRole; notAfterMs: number }[]> {
  const [localEtcd, manifests] = await Promise.all([etcd.find(), readManifests(root)]);
  const server = await findApiServer(manifests, { root, node });
  const locations = await certificateLocations({
    root,
    etcd: localEtcd.etcd,
    tls: localEtcd.tls,
    apiServer: server?.etcdTls,
  });
  const reports = await Promise.all(locations.map((location) => inspectCertificateFile(location, { root, node })));
  return [...reports, ...(await controlPlaneCertificates(server, localEtcd.etcd, { root, node }))].flatMap(
    ({ role, facts }) => (facts === undefined ? [] : [{ role, notAfterMs: Date.parse(facts.notAfter) }]),
  );
}
