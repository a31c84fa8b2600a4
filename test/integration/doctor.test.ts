/** Runs doctor against three real etcd members over TLS while breaking them in various ways. */
import { expect, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import { writeFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

let cluster: LocalCluster;
useLocalCluster({ tls: true, etcdTls: true }, (ready) => (cluster = ready.cluster));

interface Said {
  readonly quorum: { readonly state: string };
  readonly findings: {
    readonly severity: string;
    readonly rule: string;
    readonly where: string[];
    readonly commands: string[];
    readonly what: string;
  }[];
}

async function doctor() {
  const ran = await runPlugin(['doctor', '-o', 'json'], { environment: cluster.environment });
  const said = JSON.parse(ran.stdout) as Said;
  return {
    ...ran,
    said,
    rules: said.findings.map(({ severity, rule, where }) => `${severity} ${rule} ${where.join()}`.trim()),
  };
}

test('reports no problems for three healthy members', async () => {
  await doctor();
  const { code, rules, tookMs } = await doctor();
  // Expected notes: Debian's 3.5 is older than 3.5.26, nothing was saved yet, and the host's disk may be slow.
  expect(rules.filter((rule) => !/^info (?:upgrade-trap|no-recent-snapshot|slow-disk)/.test(rule))).toEqual([]);
  expect(code).toBe(0);
  expectInTime(tookMs, 6_000);
  const table = await runPlugin(['doctor'], { environment: cluster.environment });
  expect(table.stdout.split('\n')[0]).toMatch(/^local: no problems found \(3 of 3 members vote\)/);
});

test('finds a key that does not match its certificate before etcd restarts with it', async () => {
  const file = join(cluster.member('n3').directory, 'pki/peer.key');
  const before = readFileSync(file);
  writeFileSync(file, readFileSync(join(cluster.member('n2').directory, 'pki/peer.key')));
  const { code, rules, said } = await doctor();
  writeFileSync(file, before);
  expect(code).toBe(1);
  expect(rules).toContain('critical certificate-key n3');
  expect(said.findings[0]?.commands).toEqual(['kubectl etcd doctor --fix', 'kubectl etcd certs renew n3']);
});

test('reports a killed member as down, without suggesting recover or restore', async () => {
  await cluster.killEtcd('n3');
  // n3 may have been the leader, so wait for an election.
  await cluster.untilHealthy('n1', 'n2');
  const { code, rules, said } = await doctor();
  expect({ code, first: rules[0], state: said.quorum.state }).toEqual({
    code: 1,
    first: 'critical member-down n3',
    state: 'kept',
  });
  expect(said.findings.flatMap(({ commands }) => commands).join()).not.toMatch(/recover|restore/);
  const other = await runPlugin(['doctor', '--etcd', 'events.yaml'], { environment: cluster.environment });
  expect(other.stdout).toMatch(/^local-events: .*critical/);
  expect(other.stdout).toContain('kubectl etcd logs --etcd events.yaml n3');
  expect(other.stdout).not.toMatch(/kubectl etcd (?:member|recover|restore|certs renew)/);
  await cluster.restartEtcd('n3');
});

testAll(
  "names the process that has locked a member's database instead of blaming the disk",
  async () => {
    await cluster.killEtcd('n3');
    await cluster.untilHealthy('n1', 'n2');
    const database = join(cluster.member('n3').directory, 'data/member/snap/db');
    const holder = spawn('flock', ['--exclusive', '--no-fork', database, 'sleep', '60'], { stdio: 'ignore' });
    try {
      await sleep(500);
      await cluster.launchEtcd('n3');
      await sleep(1_000);
      const { rules, said } = await doctor();
      expect(rules[0]).toBe('critical member-down n3');
      expect(said.findings[0]?.what).toContain(`process ${holder.pid ?? 0} (sleep) has locked ${database}`);
      expect(said.findings[0]?.commands.join()).not.toContain('iostat');
    } finally {
      holder.kill();
    }
    await cluster.untilHealthy('n3');
  },
  60_000,
);

test('reports lost quorum promptly with two members paused, and suggests saving the survivor first', async () => {
  const paused = ['n2', 'n3'].map((name) => cluster.member(name).etcd.pid ?? 0);
  for (const pid of paused) process.kill(pid, 'SIGSTOP');
  try {
    await sleep(3_000);
    const { code, rules, said, tookMs } = await doctor();
    expect({ code, first: rules[0] }).toEqual({ code: 4, first: 'critical quorum-lost n2,n3' });
    expect(said.findings[0]?.commands.slice(0, 2)).toEqual([
      'kubectl etcd doctor --fix',
      'kubectl etcd snapshot save --node n1',
    ]);
    expectInTime(tookMs, 6_000);
  } finally {
    for (const pid of paused) process.kill(pid, 'SIGCONT');
  }
});

testAll(
  'looks again if the members return during the inspection',
  async () => {
    await cluster.untilHealthy('n1', 'n2', 'n3');
    const paused = ['n2', 'n3'].map((name) => cluster.member(name).etcd.pid ?? 0);
    for (const pid of paused) process.kill(pid, 'SIGSTOP');
    await sleep(3_000);
    const before = await doctor();
    const resumeHalfway = async () => {
      await sleep(before.tookMs / 2);
      for (const pid of paused) process.kill(pid, 'SIGCONT');
    };
    const [{ said, stdout }] = await Promise.all([doctor(), resumeHalfway()]);
    expect(before.said.quorum.state).toBe('lost');
    // The members need an election, which may outlast doctor. It then has to say so, and advise waiting.
    expect(said.quorum.state).toMatch(/^(?:kept|leaderless)$/);
    expect(stdout.includes('a leader election may be in progress')).toBe(said.quorum.state === 'leaderless');
    expect(stdout).not.toMatch(/quorum is (?:not )?lost/);
  },
  60_000,
);

test('reports a node on which neither etcd nor the agent responds', async () => {
  await cluster.killEtcd('n3');
  await cluster.killAgent('n3');
  await cluster.untilHealthy('n1', 'n2');
  const { code, said } = await doctor();
  expect(code).toBe(1);
  expect(said.findings[0]).toMatchObject({
    rule: 'member-down',
    where: ['n3'],
    what: 'n3 does not answer: neither etcd nor the agent',
  });
});
