import { quorumOf } from '../../core/operation/quorum.ts';
import type { CertificateRole } from '../../core/protocol/inspection.ts';
import type { MembersReply, MemberStatus, SetBack } from '../../core/protocol/messages.ts';
import type { MemberMemory } from '../data-guard/member-memory.ts';
import { surveyMembers } from '../etcd/inspect-member.ts';
import { findApiServer } from '../host/api-server/api-server.ts';
import { certificatePlaces, readCertificateAt } from '../host/read-certificates.ts';
import { readManifests } from '../host/static-pod/manifest-directory.ts';
import type { Operations } from '../operation/operations.ts';
import type { NodeEtcd } from '../serve/routes.ts';
import { backupSignals, type BackupFacts, type BackupSignal } from './backup-signals.ts';

/** All that a scrape tells; what could not be read in time is undefined or missing. */
export interface NodeSignals {
  /** Undefined where the node's own member does not answer. */
  readonly member:
    { readonly memberId: string; readonly status: MemberStatus; readonly quotaBytes: number | undefined } | undefined;
  readonly cluster:
    | {
        readonly voters: number;
        readonly healthyVoters: number;
        /** -1 where quorum is lost. */
        readonly mayLose: number;
        readonly alarms: MembersReply['alarms'];
      }
    | undefined;
  readonly fenced: boolean;
  /** That the node's member came back with less than it had, and whether that is lost. */
  readonly setBack: SetBack['missing'] | undefined;
  /** The member's database failed the page check of a backup. */
  readonly damaged: boolean;
  readonly operationOpen: boolean;
  readonly backups: readonly BackupSignal[];
  readonly certificates: readonly { readonly role: CertificateRole; readonly notAfterMs: number }[];
}

export interface SignalParts {
  readonly etcd: NodeEtcd;
  readonly operations: Operations;
  readonly memory: Pick<MemberMemory, 'setBack'>;
  /** What this node has backed up, and will. */
  readonly backups: () => Promise<BackupFacts>;
}

/** Looks at the node and, over etcd's client API, at all members. Changes nothing, and never fails: a scrape must tell most when all is down. */
export async function readSignals({ etcd, operations, memory, backups }: SignalParts): Promise<NodeSignals> {
  const { node, store, fenceKeeper } = operations;
  const [survey, found, open, certificates, backup] = await Promise.all([
    etcd
      .endpoint()
      .then((endpoint) => surveyMembers(endpoint, node))
      .catch(() => undefined),
    etcd.find().catch(() => undefined),
    store.open().catch(() => undefined),
    readCertificates(etcd, operations).catch(() => []),
    backups().catch(() => undefined),
  ]);
  const own = survey?.members.find(({ id }) => id === survey.memberId)?.status;
  return {
    member:
      survey === undefined || own === undefined
        ? undefined
        : { memberId: survey.memberId, status: own, quotaBytes: found?.etcd.quotaBytes },
    cluster: survey === undefined ? undefined : clusterOf(survey),
    fenced: fenceKeeper.fence !== undefined,
    setBack: memory.setBack?.missing,
    damaged: (await etcd.damage?.current()) !== undefined,
    operationOpen: open !== undefined,
    backups: backup === undefined ? [] : backupSignals(backup, Date.now()),
    certificates,
  };
}

/** A voter counts as healthy where it confirms a read: one that merely answers may have lost the others. */
export function clusterOf({ members, alarms }: Pick<MembersReply, 'members' | 'alarms'>): NodeSignals['cluster'] {
  const voters = members.filter(({ learner }) => !learner);
  const healthyVoters = voters.filter(({ status }) => status?.readMs !== undefined).length;
  const margin = healthyVoters - quorumOf(voters.length);
  return { voters: voters.length, healthyVoters, mayLose: Math.max(margin, -1), alarms };
}

async function readCertificates(
  etcd: NodeEtcd,
  { root, node }: Operations,
): Promise<{ role: CertificateRole; notAfterMs: number }[]> {
  const [found, manifests] = await Promise.all([etcd.find(), readManifests(root)]);
  const apiServer = (await findApiServer(manifests, { root, node }))?.etcdTls;
  const places = await certificatePlaces({ root, etcd: found.etcd, tls: found.tls, apiServer });
  const reports = await Promise.all(places.map((place) => readCertificateAt(place, { root, node })));
  return reports.flatMap(({ role, facts }) =>
    facts === undefined ? [] : [{ role, notAfterMs: Date.parse(facts.notAfter) }],
  );
}
