/** The agent's background jobs that delete, stop or pause something, with their guards. They run on n1. */
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { runBackup, type BackupSpec } from '../../agent/backup/run-backup.ts';
import type { Agent } from '../../agent/run-agent.ts';
import { cleanUpAfterBackup } from '../../agent/backup/clean-up.ts';
import { autoRenewalRequesterName } from '../../core/cluster/access/auto-renewal.ts';
import type { RunRecord } from '../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../core/backups/schedule.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import type { PlanAssumption } from '../../core/cluster/operation/assumptions.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import type { Step } from '../../core/cluster/operation/steps.ts';
import { planOf } from '../core/cluster/operation/plans.ts';
import { alarm, backupsOf, cloned, down, keepBackups, replace, type Row, type SetUp } from './rows.ts';
import type { Stage } from './stage.ts';

const { signal } = new AbortController();
const agentsOf = (stage: Stage) => stage.agents as [Agent, Agent, Agent];
const scheduleOf = ({ backups }: Agent) => backups.schedules[0] as ScheduleRecord;

/** Runs a job. @returns what the agent has logged meanwhile. */
const logOf = (job: (agent: Agent) => Promise<unknown>) => async (stage: Stage) => {
  const [agent] = agentsOf(stage);
  const lines: string[] = [];
  replace(stage, agent.backups.dependencies, { log: (line) => lines.push(line) });
  await job(agent);
  return lines.join('\n');
};

const backUp = (changes: Partial<BackupSpec>) => async (stage: Stage) => {
  const [{ backups }] = agentsOf(stage);
  const schedule = { name: 'nightly', tick: '2026-06-01T00:00:00.000Z' };
  const spec = { store: { name: 'disk' }, cluster: { name: 'prod', uid: 'ours' }, schedule, ...changes };
  return (await runBackup(backups, spec, signal, () => undefined)).failure?.reason;
};

const cleanUpAfter = (outcome: Partial<RunRecord>, keepsAll = false, retention: Partial<ScheduleRecord> = {}) =>
  logOf((agent) => {
    const backupRun = { ...(agent.backups.records.all.find(({ kind }) => kind === 'backup') as RunRecord), ...outcome };
    const schedule = { ...scheduleOf(agent), keep: { last: 1 }, ...retention };
    return cleanUpAfterBackup(agent.backups, schedule, { backupRun, keepsAll, stopSignal: signal }, signal);
  });
const failed = (reason: 'store-full' | 'etcd-silent') => ({ result: 'failed', failure: { reason, what: '' } }) as const;
const keepsCentury = { last: 1, withinSeconds: 100 * 365 * 86_400 };
const deletesOldest = /^deleted n1\/backups\/prod-nightly-2025/;

/** Keeps the file's size, so that only reading it shows the damage. */
const newestDamaged: SetUp = (stage) => stage.damage(`n1/backups/${backupsOf(stage).at(-1)}`);

const busy: SetUp = (stage) => {
  const refusal = new Failure({ reason: 'operation-open', what: 'another operation is open' });
  replace(stage, agentsOf(stage)[2].operations.store, { begin: () => Promise.reject(refusal) });
};

/** An automatic renewal that has begun a phase, and has yet to stop etcd. Only the decision is real. */
function interruptedRenewal(stage: Stage, by = autoRenewalRequesterName('n1')): void {
  const { store } = agentsOf(stage)[0].operations;
  const serving = {
    that: 'serving',
    endpoints: [{ name: 'n3', url: stage.etcd.urls[2] ?? '' }],
  } satisfies PlanAssumption;
  const stop = { kind: 'stop', workloads: [], graceSeconds: 1, startsAgain: false } satisfies Step;
  const steps = [{ id: 'stop.n1', node: 'n1', does: stop }];
  const phases = [{ name: 'stop', what: 'stop', touches: true, steps, assumes: [{ node: 'n2', assumes: serving }] }];
  const plan = { ...planOf('stop!: n1'), kind: 'certs-renew', by, phases } as Plan;
  const journal = [{ event: 'begun', step: 'stop.n1', at: plan.createdAt } as const];
  const { unattended } = agentsOf(stage)[0];
  replace(stage, store, { open: () => Promise.resolve({ plan, journal, closed: false }) });
  replace(stage, unattended, { runStep: () => Promise.resolve(), close: () => Promise.resolve() });
}

/** Runs the job for two polls, so that it sees that the operation makes no progress. */
const watchInterrupted = async (stage: Stage) => {
  const { store } = agentsOf(stage)[0].operations;
  const [open, controller] = [store.open.bind(store), new AbortController()];
  let looks = 0;
  replace(stage, store, { open: () => open().finally(() => (looks += 1) === 2 && controller.abort()) });
  return await logOf((agent) => agent.unattended.run(controller.signal))(stage);
};

export const jobs: Readonly<Record<string, Row>> = {
  'schedules (backup)': {
    given: keepBackups,
    run: backUp({}),
    acts: /^wrote n1\/backups\/prod-nightly/,
    guards: {
      "if the member holds another cluster's data": [
        /backup-of-other-cluster/,
        (stage) => {
          const member = { etcdVersion: '3.5.21', etcdClusterId: '7', clusterUid: 'theirs', revision: 14 };
          replace(stage, agentsOf(stage)[0].backups, { member: () => Promise.resolve(member) });
        },
      ],
    },
    elsewhere: { "no schedule uses the store's withdrawn key": 'safeguards/backups' },
  },
  'schedules (backup with private keys)': {
    run: backUp({ withPki: true }),
    guards: { 'without encryption': [/pki-needs-encryption/] },
  },
  'schedules (backup through a program)': {
    run: backUp({ store: { definition: { url: 'exec://upload', options: {} } } }),
    guards: {
      'if others may replace the program': [
        /store-program-unsafe/,
        (stage) => {
          const program = 'n1/etc/kubectl-etcd/stores/upload';
          stage.write(program, '');
          chmodSync(join(stage.folder, program), 0o777);
        },
      ],
    },
  },
  'schedules (retention)': {
    given: keepBackups,
    run: cleanUpAfter({}),
    acts: deletesOldest,
    guards: {
      'while a restore is open': [
        /operation r-23456 is open/,
        (stage) => replace(stage, agentsOf(stage)[0].backups, { findOpenRestore: () => Promise.resolve('r-23456') }),
      ],
      'on a clone': [/n1 may be a clone/, cloned],
      'until a redeployed agent has read its values': [
        /has not read the values/,
        (stage) => replace(stage, agentsOf(stage)[0].backups, { awaitsValues: true }),
      ],
    },
    elsewhere: { 'a reverted machine deletes nothing': 'safeguards/backups' },
  },
  'schedules (retention in a full store)': {
    given: keepBackups,
    run: cleanUpAfter(failed('store-full')),
    acts: deletesOldest,
    guards: { 'if the newest backup is damaged': [/^/, newestDamaged, { changes: /^wrote \S+\.damaged [^\n]*$/ }] },
  },
  'schedules (the default maximum age in a full store)': {
    given: keepBackups,
    run: cleanUpAfter(failed('store-full'), false, { keep: keepsCentury, hasDefaultMaxAge: true }),
    acts: deletesOldest,
    guards: { 'if the newest backup is damaged': [/^/, newestDamaged, { changes: /^wrote \S+\.damaged [^\n]*$/ }] },
  },
  'schedules (the default maximum age)': {
    run: cleanUpAfter({}, false, { keep: keepsCentury, hasDefaultMaxAge: true }),
    guards: { 'while the store has room': [/^$/] },
  },
  "schedules (the user's maximum age)": {
    run: cleanUpAfter(failed('store-full'), false, { keep: keepsCentury }),
    guards: { 'even in a full store': [/^$/] },
  },
  'schedules (after a failed backup)': { run: cleanUpAfter(failed('etcd-silent')), guards: { always: [/^$/] } },
  'schedules (after an extra backup)': { run: cleanUpAfter({}, true), guards: { always: [/^$/] } },
  'schedules (defragmentation)': {
    given: (stage) => stage.etcd.set('n1 n3', { sizeBytes: 2 ** 16 }),
    run: logOf((agent) => agent.defrag.afterBackup({ ...scheduleOf(agent), defrag: { freePercent: 50 } }, signal)),
    acts: /^etcd: Defragment via n2$/,
    guards: {
      'if a member is down': [/n3 is unhealthy/, down('n3')],
      'if an alarm is raised': [/alarm CORRUPT/, alarm('CORRUPT')],
      'if another node has an operation open': [/another operation is open/, busy],
    },
  },
  fences: { elsewhere: { "stops nothing on a node that isn't fenced": 'fence-enforcer' } },
  'raft log': { elsewhere: { 'unblocking never deletes a file': 'empty-guard' } },
  coordinator: { elsewhere: { 'a node refuses the steps of a replaced coordinator': 'plugin/operation/coordinator' } },
  'interrupted operations': {
    given: interruptedRenewal,
    run: watchInterrupted,
    acts: /^finished operation/,
    guards: {
      'if the restart would cost the quorum': [/this member must restart, but n3/, down('n3')],
      'if a user has started the operation': [/^$/, (stage) => interruptedRenewal(stage, 'anna')],
    },
  },
  renewal: { elsewhere: { 'in the last week, automatic renewal accepts a risk': 'certs/automatic' } },
  declaration: {
    elsewhere: {
      'removes only what it declared': 'declaration/reconcile',
      "an agent whose adoption has failed doesn't remove itself": 'leave-with-daemonset',
    },
  },
};

/** These only read, report, or delete the agent's own temporary files. */
export const harmlessJobs: readonly string[] = [
  ['history', 'memory', 'revisions', 'page checks', 'known-good configuration'],
  ['former members', 'notifications', 'news of former members'],
  ['drill leftovers', 'fetched backups', 'opened snapshots'],
].flat();
