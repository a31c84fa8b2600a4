/** Rules for snapshots, schedules and drills. */
import type { Advice } from '../../../core/advice.ts';
import type { BackupState, RunRecord } from '../../../core/backup/node-state.ts';
import { formatFailureSummary } from '../../../core/failure.ts';
import { newestScheduleRecords, newestVerifiedRestorePoint } from '../../cluster/backup-states.ts';
import { deriveClusterFacts, reachableNodes } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { formatAge } from '../../report/units.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { assessSchedules, type ScheduleAssessment } from '../judge-backups.ts';
import { describeNewestRestorable } from '../restorable-text.ts';

const dayMs = 24 * 3_600_000;

/** Covers only snapshots that the agents know about, not files that users save themselves. */
export const noRecentSnapshotRule: Rule = (inspection) => {
  // Without quorum, another finding already advises saving a snapshot.
  if (deriveClusterFacts(inspection).quorum !== 'kept') return [];
  const known = reachableNodes(inspection).flatMap(({ name, details }) =>
    details.snapshots.map((snapshot) => ({ name, ...snapshot })),
  );
  const [newest] = known.toSorted((one, other) => (one.takenAt < other.takenAt ? 1 : -1));
  const ageMs = newest === undefined ? Infinity : inspection.nowMs - Date.parse(newest.takenAt);
  const backup = newestVerifiedRestorePoint(backupsOf(inspection));
  const backupAgeMs = backup === undefined ? Infinity : inspection.nowMs - Date.parse(backup.time);
  if (Math.min(ageMs, backupAgeMs) < dayMs) return [];
  return {
    severity: 'info',
    rule: 'no-recent-snapshot',
    what: 'no known snapshot in the last 24 hours',
    where: [],
    evidence: [
      ...(backup === undefined
        ? []
        : [`the newest verified backup is ${formatAge(backupAgeMs)} old: ${backup.name} in ${backup.store}`]),
      newest === undefined
        ? 'no operation has left one on a node'
        : `the newest one the agents know of is ${formatAge(ageMs)} old: ${newest.path} on ${newest.name}`,
      'agents know their own backups and what operations left on the nodes, but not files on your machine',
    ],
    commands: [oneThatAgentsKnow(inspection)],
  };
};

/** A command that saves a snapshot where the agents can see it. A local file wouldn't clear the finding. */
function oneThatAgentsKnow(inspection: Inspection): Advice {
  const schedule = newestScheduleRecords(backupsOf(inspection)).find(({ paused }) => paused !== true);
  if (schedule !== undefined) return { args: ['schedule', 'run', schedule.name] };
  const [store] = inspection.nodes.flatMap(({ stores = [] }) => stores);
  return store === undefined
    ? { args: ['install', '--backup-to', 's3://BUCKET/PREFIX', '--every', '2h'] }
    : { args: ['snapshot', 'save', '--store', store.name] };
}

/** Reports overdue, failing or shrunken backups, broken chains and failed drills. */
export const backupProblemsRule: Rule = (inspection) => {
  const { main } = deriveClusterFacts(inspection);
  // Ignore a `member-outside` failure if the member has since rejoined. The failure stays on record until that node's
  // next backup.
  const isMended = ({ node, failure }: RunRecord) =>
    failure?.reason === 'member-outside' && main?.nodes.includes(node) === true;
  return assessSchedules(backupsOf(inspection), inspection.nowMs).flatMap((schedule) => {
    const failures = schedule.failures.filter((run) => !isMended(run));
    return [
      schedule.overdue ? overdue({ ...schedule, failures }, inspection.nowMs) : failing({ ...schedule, failures }),
      brokenChain(schedule, inspection.nowMs),
      holdsLess(schedule),
      failedDrill(schedule),
    ].flat();
  });
};

function overdue(schedule: ScheduleAssessment, nowMs: number): Finding {
  const { name, dueAt, missing, failures } = schedule;
  return {
    severity: 'warning',
    rule: 'backup-overdue',
    where: [],
    what:
      missing === 'increment'
        ? `the increments of schedule ${name} are overdue`
        : `the backup for schedule ${name} is overdue`,
    evidence: [
      `it was due at ${dueAt ?? 'a time in the past'}`,
      describeNewestRestorable(schedule, nowMs),
      ...failures.map(failedOn),
    ],
    commands: [
      { args: ['schedule', 'status', name] },
      ...cures(failures),
      ...(missing === 'backup' ? [again(name)] : []),
    ],
  };
}

function brokenChain(schedule: ScheduleAssessment, nowMs: number): Findings {
  const { name, store, broken } = schedule;
  if (broken.length === 0) return [];
  return {
    severity: 'warning',
    rule: 'backup-chain-broken',
    where: broken.flatMap(({ node }) => node ?? []),
    what: `the newest backups of schedule ${name} cannot be restored`,
    evidence: [...new Set(broken.map(({ why }) => why)), describeNewestRestorable(schedule, nowMs)],
    commands: [again(name), { args: ['snapshot', 'list', store] }],
  };
}

function failing({ name, failures }: ScheduleAssessment): Findings {
  if (failures.length === 0) return [];
  return {
    severity: 'warning',
    rule: 'backup-failed',
    where: [...new Set(failures.map(({ node }) => node))],
    what: `backups for schedule ${name} are failing`,
    evidence: failures.map(failedOn),
    // Increments are retried automatically within minutes.
    commands: [...cures(failures), ...(failures.some(({ kind }) => kind === 'backup') ? [again(name)] : [])],
  };
}

/** The hints attached to the failures. */
function cures(failures: readonly RunRecord[]): string[] {
  return [...new Set(failures.flatMap(({ failure }) => failure?.next ?? []))];
}

function again(schedule: string): Advice {
  return { args: ['schedule', 'run', schedule] };
}

function holdsLess({ name, store, lastSuccess }: ScheduleAssessment): Findings {
  const less = lastSuccess?.holdsLess;
  if (less === undefined) return [];
  return {
    severity: 'warning',
    rule: 'backup-holds-less',
    where: [],
    what: `the last backup for schedule ${name} holds far less data than an earlier one`,
    evidence: [`${less.why} in ${less.than}, which retention never deletes`],
    commands: [
      { args: ['snapshot', 'diff', less.than, '--store', store] },
      { when: 'if that much data was deleted on purpose', args: ['snapshot', 'delete', store, less.than] },
      again(name),
    ],
  };
}

function failedDrill({ name, store, lastDrill }: ScheduleAssessment): Findings {
  if (lastDrill?.result !== 'failed') return [];
  return {
    severity: 'warning',
    rule: 'drill-failed',
    where: [lastDrill.node],
    what: `the last drill for schedule ${name} failed: its snapshots may not restore`,
    evidence: [formatFailureSummary(lastDrill.failure)],
    commands: [...cures([lastDrill]), { args: ['drill', 'latest', '--store', store] }],
  };
}

function backupsOf({ nodes }: Inspection): BackupState[] {
  return nodes.flatMap(({ backups: state }) => (state === undefined ? [] : [state]));
}

function failedOn(run: RunRecord): string {
  return `${run.node}: ${formatFailureSummary(run.failure)}`;
}
