/** Tests the alerts on backups, quorum and agents with Prometheus' own promtool. */
import { beforeAll, expect, test } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { cached } from '../lab/cache.ts';
import { run } from '../lab/command.ts';
import { unpackPackages } from '../lab/packages.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const work = temporaryFolder();
let promtool: string;
beforeAll(async () => {
  const packages = await cached({
    name: 'prometheus-1',
    what: "Debian's Prometheus",
    make: ({ directory }) => unpackPackages({ suite: 'bookworm', packages: ['prometheus'], into: directory }),
  });
  promtool = join(packages, 'usr/bin/promtool');
}, 120_000);

const verified = 'backup_last_verified_timestamp_seconds';
const due = 'schedule_must_have_run_timestamp_seconds';
const done = 'schedule_last_done_timestamp_seconds';
const drillFailed = 'drill_last_failure_timestamp_seconds';

/** Metric values, constant or in promtool's notation, and whether the alert fires two days after the epoch. */
const cases: readonly [what: string, alert: string, fires: boolean, said: Readonly<Record<string, number | string>>][] =
  [
    ['a weekly backup, two days old', 'EtcdNoVerifiedBackup', false, { [verified]: 60, [due]: 0, [done]: 0 }],
    ['a manual backup, two days old', 'EtcdNoVerifiedBackup', false, { [verified]: 60 }],
    ['another was due since', 'EtcdNoVerifiedBackup', true, { [verified]: 60, [due]: 86_400, [done]: 0 }],
    ['the broken chain of a suspended schedule', 'EtcdBackupChainBroken', false, { backup_chain_broken: 1 }],
    ['a chain that stays broken', 'EtcdBackupChainBroken', true, { 'backup_problem backup-chain-broken': 1 }],
    ['failures that a backup has followed', 'EtcdBackupFails', false, { backup_failures: '0+1x192' }],
    ['backups that keep failing', 'EtcdBackupFails', true, { 'backup_problem backup-failed': 1 }],
    ['a failed drill that counts for no schedule', 'EtcdDrillFails', false, { [drillFailed]: 60 }],
    ['a failed drill', 'EtcdDrillFails', true, { 'backup_problem drill-failed': 1, [drillFailed]: 60 }],
    [
      'a later drill has passed on another node',
      'EtcdDrillFails',
      false,
      { 'backup_problem drill-failed': 1, [drillFailed]: 60, drill_last_success_timestamp_seconds: 120 },
    ],
    ['an untested key', 'EtcdBackupsAtRisk', true, { 'backup_problem backup-key-untested': 1 }],
    ['a fresh access file', 'EtcdAccessFileExpires', false, { access_file_needs_renewal: 0 }],
    ['an access file near its end', 'EtcdAccessFileExpires', true, { access_file_needs_renewal: 1 }],
    ['a sound member', 'EtcdMemberDamaged', false, { member_damaged: 0 }],
    ['a damaged member', 'EtcdMemberDamaged', true, { member_damaged: 1 }],
    ['the old machines are off', 'EtcdFormerMemberRunning', false, { former_members_running: 0 }],
    ['two old members are back', 'EtcdFormerMemberRunning', true, { former_members_running: 2 }],
    ['quorum is there', 'EtcdQuorumLost', false, { member_up: 1, members_may_be_lost: 1 }],
    ['quorum is lost', 'EtcdQuorumLost', true, { member_up: 1, members_may_be_lost: -1 }],
    ['every member is dead', 'EtcdQuorumLost', true, { member_up: 0 }],
    ['an agent reports', 'EtcdAgentsAbsent', false, { agent_info: 1 }],
    ['the last agent is gone, and its target too', 'EtcdAgentsAbsent', true, { agent_info: '1x96 stale' }],
    ['no agent has ever reported', 'EtcdAgentsAbsent', true, {}],
    ['each member has an agent', 'EtcdAgentMissing', false, { agent_info: 1, voting_members: 1 }],
    ['two of three machines were replaced', 'EtcdAgentMissing', true, { agent_info: 1, voting_members: 3 }],
    ['an enrolled agent', 'EtcdAgentNotEnrolled', false, { agent_enrolled: 1 }],
    ['an agent that waits', 'EtcdAgentNotEnrolled', true, { agent_enrolled: 0 }],
    ['one agent is enrolled', 'EtcdNoAgentEnrolled', false, { agent_enrolled: 1 }],
    ['only new agents are left', 'EtcdNoAgentEnrolled', true, { agent_enrolled: 0 }],
  ];

/** @param metric a name, which may be followed by the value of the label `problem`. */
function seriesOf(metric: string): string {
  const [name, problem = ''] = metric.split(' ');
  return `kubectl_etcd_${name}{job="etcd",schedule="main",node="cp1"${problem && `,problem="${problem}"`}}`;
}

test('each alert fires only when it should', async () => {
  const tests = cases.map(([name, alert, fires, said]) => ({
    name,
    interval: '15m',
    input_series: Object.entries(said).map(([metric, value]) => ({
      series: seriesOf(metric),
      values: typeof value === 'string' ? value : `${value}x192`,
    })),
    promql_expr_test: [
      {
        expr: `count(ALERTS{alertname="${alert}",alertstate="firing"}) or vector(0)`,
        eval_time: '2d',
        exp_samples: [{ labels: '{}', value: fires ? 1 : 0 }],
      },
    ],
  }));
  const manifest = readFileSync(join(import.meta.dirname, '../../manifests/monitoring/prometheusrule.yaml'), 'utf8');
  const files = {
    rules: (parse(manifest) as { spec: object }).spec,
    test: { rule_files: ['rules.yaml'], evaluation_interval: '15m', tests },
  };
  for (const [name, content] of Object.entries(files)) {
    writeFileSync(join(work, `${name}.yaml`), JSON.stringify(content));
  }
  expect(await run([promtool, 'test', 'rules', join(work, 'test.yaml')])).toContain('SUCCESS');
}, 60_000);
