import { Gauge, Registry } from 'prom-client';
import { programVersion } from '../../core/base/versions/version.ts';
import type { ScheduleMetrics } from './backup-metrics.ts';
import type { NodeMetrics } from './read-metrics.ts';

const metricPrefix = 'kubectl_etcd_';

/** Builds the node's Prometheus gauges. Each scrape gets a new registry, so that stale values disappear. */
export function buildMetricsRegistry(node: string, metrics: NodeMetrics): Registry {
  const registry = new Registry();
  const set: GaugeSetter = (name, help, value, labels = {}) => {
    if (value === undefined) return;
    const existingMetric = registry.getSingleMetric(metricPrefix + name);
    const gauge =
      existingMetric instanceof Gauge
        ? existingMetric
        : new Gauge({
            name: metricPrefix + name,
            help,
            labelNames: ['node', ...Object.keys(labels)],
            registers: [registry],
          });
    gauge.set({ node, ...labels }, typeof value === 'boolean' ? Number(value) : value);
  };
  set('agent_info', 'Information about the agent; always 1.', 1, { version: programVersion });
  set('agent_enrolled', 'Whether the agent is enrolled. Otherwise it takes no scheduled backups.', metrics.enrolled);
  if (metrics.hasExternalEtcd !== true) setMemberGauges(set, metrics.member);
  setClusterGauges(set, metrics.cluster);
  set('fenced', 'Whether an operation keeps etcd stopped on this node.', metrics.fenced);
  set(
    'former_members_running',
    'Members that were left out of the cluster, but answer at their old addresses.',
    metrics.formerMembersRunning,
  );
  if (metrics.setBack !== undefined) {
    set('member_set_back', 'The member restarted with data missing within the last week; always 1.', 1, {
      missing: metrics.setBack,
    });
  }
  set('member_damaged', "Whether the member's database failed the checks of a backup.", metrics.damaged);
  set('operation_open', 'Whether this node has an unfinished operation.', metrics.operationOpen);
  setVerdictGauges(set, metrics.verdict);
  for (const backup of metrics.backups) setBackupGauges(set, backup);
  for (const { role, notAfterMs } of metrics.certificates) {
    set(
      'certificate_expiry_timestamp_seconds',
      'When a certificate of etcd or the control plane on this node expires (Unix time).',
      notAfterMs / 1000,
      { certificate: role },
    );
  }
  for (const { name: owner, role = 'admin', expiresAt, isDue } of metrics.accessFiles ?? []) {
    const labels = { owner, role };
    set(
      'access_file_expiry_timestamp_seconds',
      'When an access file expires (Unix time).',
      Date.parse(expiresAt) / 1000,
      labels,
    );
    set('access_file_needs_renewal', 'Whether an access file expires soon, or has expired.', isDue, labels);
  }
  return registry;
}

export type GaugeSetter = (
  name: string,
  help: string,
  value: number | boolean | undefined,
  labels?: Readonly<Record<string, string>>,
) => void;

function setMemberGauges(set: GaugeSetter, member: NodeMetrics['member']): void {
  set('member_up', 'Whether the etcd member of this node answers.', member !== undefined);
  if (member === undefined) return;
  const { status, memberId, quotaBytes } = member;
  set('member_has_leader', 'Whether the member has a leader.', status.leader !== '0');
  set('member_is_leader', 'Whether the member is the leader.', status.leader === memberId);
  set('member_is_learner', 'Whether the member is a learner, which does not vote.', status.learner);
  set('member_db_size_bytes', 'Size of the database file.', status.dbSizeBytes);
  set('member_db_in_use_bytes', 'Size of the part of the database file that is in use.', status.dbInUseBytes);
  set('member_quota_bytes', 'Database size at which etcd refuses writes.', quotaBytes);
  set('member_revision', 'Revision of the key space that the member has applied.', status.revision);
  set('member_raft_applied_index', 'The last raft entry that the member has applied.', status.raftAppliedIndex);
  set(
    'member_linearizable_read_seconds',
    'How long a linearizable read took; absent if it timed out.',
    status.readMs === undefined ? undefined : status.readMs / 1000,
  );
}

function setClusterGauges(set: GaugeSetter, cluster: NodeMetrics['cluster']): void {
  if (cluster === undefined) return;
  set('voting_members', 'Number of voting members, according to this member.', cluster.voters);
  set(
    'voting_members_healthy',
    'Number of voting members that answer this agent and confirm reads.',
    cluster.healthyVoters,
  );
  set(
    'members_may_be_lost',
    'How many more voting members may fail before quorum is lost; -1 if it is lost.',
    cluster.faultTolerance,
  );
  for (const { memberId, alarm } of cluster.alarms) {
    set('alarm', 'An active etcd alarm; always 1.', 1, { member: memberId, alarm });
  }
}

function setVerdictGauges(set: GaugeSetter, verdict: NodeMetrics['verdict']): void {
  if (verdict === undefined) return;
  set(
    'backups_restorable',
    'Whether a recent backup of this cluster can be restored, and nothing is known to be wrong with the backups.',
    verdict.verdict === 'restorable',
  );
  for (const { kind, schedule } of verdict.problems) {
    set('backup_problem', 'A problem that `schedule status` reports; always 1.', 1, {
      schedule: schedule ?? '-',
      problem: kind,
    });
  }
}

function setBackupGauges(set: GaugeSetter, { schedule, failures, ...metrics }: ScheduleMetrics): void {
  const labels = { schedule };
  const toSeconds = (ms: number | undefined) => (ms === undefined ? undefined : ms / 1000);
  const { lastBackup, lastDrill } = metrics;
  set('schedule_next_tick_timestamp_seconds', 'When the next backup is due.', toSeconds(metrics.nextTickMs), labels);
  set(
    'schedule_must_have_run_timestamp_seconds',
    'Scheduled time of the latest backup whose deadline has passed.',
    toSeconds(metrics.mustHaveRunMs),
    labels,
  );
  set(
    'schedule_last_done_timestamp_seconds',
    'Scheduled time of the newest restorable backup, taken by any node.',
    toSeconds(metrics.lastDoneMs),
    labels,
  );
  set(
    'backup_last_success_timestamp_seconds',
    'Start time of the newest backup taken by this node.',
    toSeconds(lastBackup?.atMs),
    labels,
  );
  set(
    'backup_last_duration_seconds',
    'Duration of the newest backup taken by this node.',
    toSeconds(lastBackup?.tookMs),
    labels,
  );
  set(
    'backup_last_size_bytes',
    'Database size of the newest backup taken by this node.',
    lastBackup?.sizeBytes,
    labels,
  );
  set(
    'backup_last_stored_bytes',
    'Stored size of the newest backup taken by this node.',
    lastBackup?.storedBytes,
    labels,
  );
  set('backup_last_revision', 'Revision of the newest backup taken by this node.', lastBackup?.revision, labels);
  set(
    'backup_last_verified_timestamp_seconds',
    'The newest moment that can be restored from a complete, undamaged chain of verified backups.',
    toSeconds(metrics.lastVerifiedMs),
    labels,
  );
  set(
    'backup_chain_broken',
    'Whether the newest backups cannot be restored: a file is missing or damaged, or a drill has failed.',
    metrics.isBroken === undefined ? undefined : Number(metrics.isBroken),
    labels,
  );
  for (const [reason, count] of failures) {
    set('backup_failures', 'Failed backups in the records that this node keeps, by reason.', count, {
      ...labels,
      reason,
    });
  }
  set(
    'drill_last_success_timestamp_seconds',
    'When a test restore last succeeded.',
    toSeconds(lastDrill?.atMs),
    labels,
  );
  set(
    'drill_last_duration_seconds',
    'Duration of the last successful test restore.',
    toSeconds(lastDrill?.tookMs),
    labels,
  );
  set(
    'drill_last_failure_timestamp_seconds',
    'When a test restore last failed.',
    toSeconds(metrics.lastDrillFailureMs),
    labels,
  );
}
