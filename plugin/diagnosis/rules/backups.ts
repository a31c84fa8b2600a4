/** Rules for snapshots, schedules and drills. */
import { type Advice, toAdviceStep } from '../../../core/base/errors/advice.ts';
import { newestScheduleRecords, newestVerifiedRestorePoint, listBackupRuns } from '../../../core/backups/assess.ts';
import { isEncrypted } from '../../../core/backups/encoding.ts';
import type { BackupState } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import { judgeBackups } from '../../../core/backups/verdict.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { justifiedBy, isDrastic } from '../../repairs/justification.ts';
import { formatAge } from '../../report/units.ts';
import type { Findings, Rule } from '../finding.ts';
import { evidenceOf } from '../restorable-text.ts';

const dayMs = 24 * 3_600_000;

/**
 * Notes that there is no snapshot from the last 24 hours. Only snapshots that the agents know about count, not files
 * that users save themselves.
 */
export const noRecentSnapshotRule: Rule = (cluster) => {
  // Without quorum, another finding already advises saving a snapshot.
  if (cluster.quorum !== 'kept') return [];
  if (hasRecentSnapshot(cluster)) return [];
  const { newest, ageMs, backup, backupAgeMs } = newestSnapshots(cluster);
  const isUnscheduled = newestScheduleRecords(backupStatesOf(cluster)).every(({ paused }) => paused === true);
  return {
    severity: 'info',
    rule: 'no-recent-snapshot',
    what: 'no known snapshot in the last 24 hours',
    where: [],
    evidence: [
      ...(isUnscheduled && backupStatesOf(cluster).length > 0 ? ['no schedule takes backups'] : []),
      ...jobEvidence(cluster),
      ...(backup === undefined
        ? []
        : [`the newest verified backup is ${formatAge(backupAgeMs)} old: ${backup.name} in ${backup.store}`]),
      newest === undefined
        ? 'no operation has left one on a node'
        : `the newest one the agents know of is ${formatAge(ageMs)} old: ${newest.path} on ${newest.name}`,
      'agents know their own backups and what operations left on the nodes, but not files on your machine',
    ],
    commands: [visibleSnapshotAdvice(cluster)],
  };
};

function hasRecentSnapshot(cluster: Cluster): boolean {
  const { ageMs, backupAgeMs } = newestSnapshots(cluster);
  return Math.min(ageMs, backupAgeMs, newestJobSnapshot(cluster)?.ageMs ?? Infinity) < dayMs;
}

/** The newest snapshot that a job with the backup role has downloaded. The agents don't see where the job stores it. */
function newestJobSnapshot({ nodes, nowMs }: Cluster): { readonly ageMs: number; readonly text: string } | undefined {
  const [newest] = nodes.flatMap(({ report }) => report?.lastJobSnapshot ?? []).sort((a, b) => (a.at < b.at ? 1 : -1));
  if (newest === undefined) return undefined;
  const ageMs = nowMs - Date.parse(newest.at);
  return {
    ageMs,
    text: `the job ${newest.by} took a snapshot ${formatAge(ageMs)} ago; only the job knows whether it was stored`,
  };
}

function jobEvidence(cluster: Cluster): string[] {
  return [newestJobSnapshot(cluster)?.text ?? []].flat();
}

/** The newest snapshot that an operation has left on a node, and the newest backup in a store. */
function newestSnapshots(cluster: Cluster) {
  const snapshots = reachableNodes(cluster).flatMap(({ name, details }) =>
    details.snapshots.map((snapshot) => ({ name, ...snapshot })),
  );
  const [newest] = snapshots.toSorted((a, b) => (a.takenAt < b.takenAt ? 1 : -1));
  const ageMs = newest === undefined ? Infinity : cluster.nowMs - Date.parse(newest.takenAt);
  const backup = newestVerifiedRestorePoint(backupStatesOf(cluster));
  const backupAgeMs = backup === undefined ? Infinity : cluster.nowMs - Date.parse(backup.time);
  return { newest, ageMs, backup, backupAgeMs };
}

/** A command that saves a snapshot where the agents can see it. A local file wouldn't clear the finding. */
function visibleSnapshotAdvice(cluster: Cluster): Advice {
  const schedule = newestScheduleRecords(backupStatesOf(cluster)).find(({ paused }) => paused !== true);
  if (schedule !== undefined) return { args: ['schedule', 'run', schedule.name] };
  const [store] = cluster.nodes.flatMap(({ stores = [] }) => stores);
  return store === undefined
    ? { args: ['install', '--backup-to', 's3://BUCKET/PREFIX', '--every', '2h'] }
    : { args: ['snapshot', 'save', '--store', store.name] };
}

/** Turns each problem that `judgeBackups` reports into a finding. */
export const backupProblemsRule: Rule = (cluster) => {
  const { main, quorum } = cluster;
  const states = backupStatesOf(cluster);
  if (states.length === 0) return [];
  const verdict = judgeBackups(states, cluster.nowMs, { inCluster: main?.nodes ?? [] });
  return verdict.problems.flatMap((problem): Findings => {
    const { kind, schedule: name, nodes, what, next } = problem;
    const isUnscheduled = kind === 'no-backup-schedule';
    // Don't report a missing schedule during an outage, or when `no-recent-snapshot` is reported anyway.
    if (isUnscheduled && (quorum !== 'kept' || !hasRecentSnapshot(cluster))) return [];
    // Attach a justification to the restore step. Otherwise `withAdvice` would drop it, leaving only the steps that
    // accept the data loss.
    const steps = next.map((step) =>
      kind === 'backup-set-back' && isDrastic(step)
        ? { ...toAdviceStep(step), because: justifiedBy('data-missing', ...problem.evidence) }
        : step,
    );
    return {
      // A missing schedule is only a note, because another tool may take the backups. So is a briefly outdated backup,
      // which is normal after every restore.
      severity:
        isUnscheduled || kind === 'backup-left-behind' || (kind === 'backup-outdated' && problem.isSettling === true)
          ? 'info'
          : 'warning',
      rule: kind,
      where: nodes,
      what,
      evidence: [...evidenceOf(problem, verdict, cluster.nowMs), ...(isUnscheduled ? jobEvidence(cluster) : [])],
      commands: [...(kind === 'backup-overdue' ? [{ args: ['schedule', 'status', name ?? ''] }] : []), ...steps],
    };
  });
};

function backupStatesOf({ nodes }: Cluster): BackupState[] {
  return nodes.flatMap(({ backups: state }) => (state === undefined ? [] : [state]));
}

const installerAdvice = 'plan for your installer to set up the new machines, and restore onto those';
const cannotRebuildText =
  'if all control-plane machines were lost, the scheduled backups alone could not rebuild this cluster';

/**
 * Reports that no schedule saves the PKI, which is needed to rebuild on new machines. This is only a note, because
 * users may save the PKI by other means.
 */
export const pkiNotSavedRule: Rule = (cluster) => {
  const states = cluster.nodes.flatMap(({ backups }) => backups ?? []);
  // Report nothing if there is a schedule that this version can't read, because that schedule may save the PKI.
  if (states.some(({ unreadable }) => unreadable.length > 0)) return [];
  // --with-pki would fail without a control plane, or if an installer keeps the PKI elsewhere.
  const nodes = reachableNodes(cluster).map(({ details }) => details);
  if (nodes.every(({ apiServer }) => apiServer === undefined) || detectEtcdInstaller(nodes.map(({ etcd }) => etcd))) {
    return [];
  }
  const schedules = newestScheduleRecords(states)
    .filter(({ paused }) => paused !== true)
    .map((schedule) => ({ ...schedule, encrypts: isScheduleEncrypted(schedule, cluster) }));
  if (schedules.some(({ encrypts }) => encrypts === undefined)) return [];
  const isExternal = nodes.some(({ noEtcd }) => noEtcd?.reason === 'etcd-external');
  const pkiSchedules = schedules.filter((schedule) => schedule.encrypts === true && schedule.withPki === true);
  if (pkiSchedules.length > 0) return incompleteBundleFinding(pkiSchedules, states, isExternal);
  const suggestedSchedule = schedules.find((schedule) => schedule.encrypts) ?? schedules[0];
  if (suggestedSchedule === undefined) return [];
  const command = { args: ['schedule', 'set', suggestedSchedule.name, '--with-pki'] };
  return {
    severity: 'info',
    rule: 'pki-not-saved',
    where: [],
    what: cannotRebuildText,
    evidence: [
      "no schedule saves an encrypted copy of the cluster's PKI (certificates and keys), which is not in etcd",
    ],
    commands: suggestedSchedule.encrypts
      ? [command]
      : [
          {
            note: 'on a machine outside the cluster, create a key and keep it safe',
            run: 'age-keygen -o backup-key.txt',
          },
          {
            note: 'encrypt the backups with the public key from that command',
            args: [...command.args, '--encrypt-to', 'age1...'],
          },
        ],
  };
};

/**
 * Returns a finding only if every schedule's newest recovery bundle is incomplete. A schedule that hasn't run yet is
 * assumed to be fine.
 * @param isExternal whether etcd is external. No later backup would be enough for `rebuild` then.
 */
function incompleteBundleFinding(
  pkiSchedules: readonly ScheduleRecord[],
  states: readonly BackupState[],
  isExternal: boolean,
): Findings {
  const newestBundles = pkiSchedules.map(({ name }) => ({
    name,
    lacks: listBackupRuns(states).find((run) => run.schedule === name && run.lacks !== undefined)?.lacks,
  }));
  const [mostCompleteBundle] = newestBundles.toSorted((a, b) => (a.lacks?.length ?? 0) - (b.lacks?.length ?? 0));
  if (mostCompleteBundle?.lacks === undefined || mostCompleteBundle.lacks.length === 0) return [];
  return {
    severity: 'info',
    rule: 'pki-not-saved',
    where: [],
    what: cannotRebuildText,
    evidence: mostCompleteBundle.lacks,
    commands: isExternal
      ? [installerAdvice]
      : [
          { when: 'if you can add what is missing', args: ['schedule', 'run', mostCompleteBundle.name] },
          `otherwise, ${installerAdvice}`,
        ],
  };
}

/**
 * Whether a schedule encrypts its backups, to either its own recipients or its store's. Undefined if no node reports
 * the store.
 */
function isScheduleEncrypted({ encryptTo, store }: ScheduleRecord, { nodes }: Cluster): boolean | undefined {
  const definitions = nodes.flatMap(({ stores = [] }) => stores.filter(({ name }) => name === store));
  // Use the newest version of the store's definition, because a node that was down may have an outdated one.
  const [newest] = definitions.toSorted((a, b) => b.version - a.version);
  if (newest === undefined && encryptTo === undefined) return undefined;
  const recipients = newest?.['encryptTo'];
  return isEncrypted({ encryptTo }, { encryptTo: Array.isArray(recipients) ? recipients.map(String) : [] });
}
