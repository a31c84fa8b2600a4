/**
 * Renews the certificates of three real etcd members: one at a time under write load, and all at once after they have
 * expired. The cases share one cluster and build on each other.
 */
import { expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../lab/command.ts';
import { healthOverTls, renewIn } from '../support/local/etcd-pki.ts';
import { expired } from '../support/local/expired-pki.ts';
import { killInPhase } from '../support/local/kill-in-phase.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll, testRows } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const yearMs = 365 * 24 * 3_600_000;
const names = ['n1', 'n2', 'n3'];
let work = '';
let etcdDirectory = '';
let cluster: LocalCluster;
useLocalCluster({ tls: true, etcdTls: true }, (ready) => ({ cluster, work, etcdDirectory } = ready));

const plugin = (...words: string[]) => runPlugin(words, { environment: cluster.environment, cwd: work });
const agreed = ['--yes', '--cluster-name', 'local'];
const file = (node: string, name: string) => join(cluster.member(node).directory, 'pki', name);
const serial = (node: string, name = 'server.crt') => new X509Certificate(readFileSync(file(node, name))).serialNumber;
const serials = () =>
  names.flatMap((node) => ['server.crt', 'peer.crt', 'healthcheck-client.crt'].map((name) => serial(node, name)));

function etcdctl(...words: string[]): string {
  const [first = ''] = names;
  const pki = [
    '--cacert',
    file(first, 'ca.crt'),
    '--cert',
    file(first, 'healthcheck-client.crt'),
    '--key',
    file(first, 'healthcheck-client.key'),
  ];
  const endpoints = names.map((name) => cluster.member(name).clientUrl).join(',');
  return execFileSync(
    join(etcdDirectory, 'etcdctl'),
    ['--endpoints', endpoints, ...pki, '--command-timeout=15s', ...words],
    { encoding: 'utf8', env: { ...process.env, ETCDCTL_API: '3' }, stdio: ['ignore', 'pipe', 'pipe'] },
  );
}

test('check lists the etcd and agent certificates of every node', async () => {
  const { code, stdout } = await plugin('certs', 'check', '-o', 'json');
  expect(code).toBe(0);
  const { certificates } = JSON.parse(stdout) as {
    certificates: { node: string; certificate: string; daysLeft: number }[];
  };
  expect(certificates.map(({ node, certificate }) => `${node} ${certificate}`)).toEqual(
    names.flatMap((node) =>
      ['etcd-server', 'etcd-peer', 'etcd-healthcheck-client', 'etcd-ca', 'agent', 'agent-ca'].map(
        (each) => `${node} ${each}`,
      ),
    ),
  );
  expect(Math.min(...certificates.map(({ daysLeft }) => daysLeft))).toBeGreaterThan(363);
  expect((await plugin('certs', 'check')).stdout).toMatch(
    /^local: 18 certificates are fine, the first expires in 36\d days\n/,
  );
});

test('a dry run shows the plan and touches nothing', async () => {
  const before = serials();
  const { code, stdout, stderr } = await plugin('certs', 'renew', '--dry-run');
  expect({ code, stderr }).toMatchObject({ code: 0 });
  expect(stdout).toMatch(/Renew 9 etcd certificates on n1, n2, n3 of local/);
  expect(stdout).toMatch(/renew-3/);
  expect(serials()).toEqual(before);
});

/** Errors that a writer may see even though the cluster has quorum. */
const transientErrors = [
  // etcdctl read its key pair while it was being replaced.
  'no such file',
  'private key does not match',
  // The leader stopped before replicating the write.
  'request timed out',
  // The member was shutting down, and its HTTP server outlived its gRPC server.
  'missing HTTP content-type',
];

test('renews one node at a time without losing quorum or writes', async () => {
  const before = serials();
  const olds = statSync(file('n1', 'server.key'));
  let written = 0;
  const done = new AbortController();
  const writing = (async () => {
    while (!done.signal.aborted) {
      try {
        etcdctl('put', `/k/${written}`, 'v');
      } catch (error) {
        if (transientErrors.some((text) => String(error).includes(text))) continue;
        throw error;
      }
      written += 1;
      await sleep(50);
    }
  })();
  const { code, stdout, stderr } = await plugin('certs', 'renew', ...agreed);
  done.abort();
  await writing;
  expect({ code, stderr }).toMatchObject({ code: 0 });
  expect(stdout).toMatch(/^Renewed in .*Operation c-/);
  expect(serials().filter((each) => before.includes(each))).toEqual([]);
  expect(etcdctl('get', '/k/', '--prefix', '--count-only', '--write-out=fields')).toContain(`"Count" : ${written}`);
  expect(written).toBeGreaterThan(5);
  // The old files are kept, readable only by their owner, and the new files have the original mode.
  const id = /c-[0-9a-z]+/.exec(stdout)?.[0] ?? '';
  const old = file('n1', `.kubectl-etcd/${id}/old/server.key`);
  expect(statSync(old).mode & 0o777).toBe(0o600);
  expect(statSync(dirname(old)).mode & 0o777).toBe(0o700);
  expect(statSync(file('n1', 'server.key')).mode).toBe(olds.mode);
  expect((await plugin('kept', 'list')).stdout).toMatch(/old certificates and keys/);
  expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
}, 120_000);

test('renew brings back a cluster whose certificates have expired on all nodes', async () => {
  for (const name of names) await cluster.killEtcd(name);
  for (const name of names) renewIn(join(cluster.member(name).directory, 'pki'), Date.now() - yearMs - 60_000);
  for (const name of names) await cluster.launchEtcd(name);
  await sleep(3_000);
  const sick = await plugin('doctor', '-o', 'json');
  const { findings } = JSON.parse(sick.stdout) as { findings: { rule: string; commands: string[] }[] };
  expect({ code: sick.code, first: findings[0]?.rule }).toEqual({ code: 4, first: 'certificate-expired' });
  expect(findings[0]?.commands.slice(0, 2)).toEqual(['kubectl etcd doctor --fix', 'kubectl etcd certs renew']);
  expectCode(await plugin('certs', 'check'), 1);
  const { code, stderr } = await plugin('certs', 'renew', ...agreed);
  expect({ code, stderr }).toMatchObject({ code: 0 });
  expectCode(await plugin('certs', 'check'), 0);
  expect(etcdctl('endpoint', 'health')).toMatch(/is healthy/);
  expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
}, 120_000);

testAll(
  "extends an expired CA on doctor's advice, with the same certificate on every node",
  async () => {
    const read = (node: string, name: string) => readFileSync(file(node, name), 'utf8');
    const authority = { certificate: read('n1', 'ca.crt'), key: read('n1', 'ca.key') };
    const old = expired(authority.certificate, [authority], () => true);
    for (const name of names) writeFileSync(file(name, 'ca.crt'), old);
    const { findings } = JSON.parse((await plugin('doctor', '-o', 'json')).stdout) as {
      findings: { rule: string; commands: string[] }[];
    };
    expect(findings.find(({ rule }) => rule === 'authority-expired')?.commands).toEqual([
      'kubectl etcd doctor --fix',
      'kubectl etcd certs renew',
    ]);
    const { code, stderr } = await plugin('certs', 'renew', ...agreed);
    expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining('first extend the CA') });
    expect(new Set(names.map((name) => read(name, 'ca.crt'))).size).toBe(1);
    expect(etcdctl('endpoint', 'health')).toMatch(/is healthy/);
    expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
  },
  120_000,
);

testAll(
  'refuses to roll back an interrupted renewal that has brought the cluster back',
  async () => {
    for (const name of names) await cluster.killEtcd(name);
    for (const name of names) renewIn(join(cluster.member(name).directory, 'pki'), Date.now() - yearMs - 60_000);
    const ran = await runPlugin(['certs', 'renew', ...agreed], {
      environment: { ...cluster.environment, ...pluginCoordinates },
      meanwhile: (child) =>
        child.stderr?.on('data', (chunk: Buffer) => /settle on/.test(chunk.toString()) && child.kill('SIGKILL')),
    });
    expect(ran.signal).toBe('SIGKILL');
    etcdctl('put', '/back', 'v');
    const doctor = (await plugin('doctor')).stdout;
    expect(doctor).toMatch(/not possible now: kubectl etcd operation rollback/);
    const [id = ''] = /\bc-\w{5}\b/.exec(doctor) ?? [];
    const refused = await plugin('operation', 'rollback', id, ...agreed);
    expect(refused).toMatchObject({ code: 5, stderr: expect.stringContaining('would take the cluster down again') });
    expectCode(await plugin('operation', 'rollback', id, '--force', '--dry-run'), 0);
    expectCode(await plugin('operation', 'resume', id), 0);
  },
  120_000,
);

testAll(
  'doctor --fix finishes a renewal of all nodes that was killed while exchanging the files, and again while starting etcd',
  async () => {
    for (const name of names) await cluster.killEtcd(name);
    for (const name of names) renewIn(join(cluster.member(name).directory, 'pki'), Date.now() - yearMs - 60_000);
    const before = serials();
    const environment = { ...process.env, ...cluster.environment };
    await killInPhase('exchange', ['certs', 'renew', ...agreed], environment, work);
    await killInPhase('start-etcd', ['doctor', '--fix', ...agreed], environment, work);
    expectCode(await plugin('doctor', '--fix', ...agreed), 0);
    expect(serials().filter((each) => before.includes(each))).toEqual([]);
    expectCode(await plugin('certs', 'check'), 0);
    expect(expectCode(await plugin('status'), 0).stdout).toContain('3 of 3 healthy');
  },
  120_000,
);

test('copies the CA to a node that has lost it', async () => {
  for (const name of ['ca.crt', 'ca.key', 'peer.crt']) rmSync(file('n3', name));
  expect(await plugin('certs', 'renew', 'n3', ...agreed)).toMatchObject({ code: 0 });
  expect(readFileSync(file('n3', 'ca.key'))).toEqual(readFileSync(file('n1', 'ca.key')));
}, 60_000);

test('the only node with the CA key signs for the others, and keeps the key to itself', async () => {
  const keys = ['n2', 'n3'].map((node) => file(node, 'ca.key'));
  const before = serial('n3');
  for (const key of keys) rmSync(key);
  const ran = await plugin('certs', 'renew', 'n3', ...agreed);
  const copies = keys.filter((key) => existsSync(key));
  for (const key of keys) writeFileSync(key, readFileSync(file('n1', 'ca.key')), { mode: 0o600 });
  expectCode(ran, 0);
  expect({ copies, isRenewed: serial('n3') !== before }).toEqual({ copies: [], isRenewed: true });
}, 60_000);

test('changes nothing if the CA key is gone', async () => {
  const before = names.map((node) => ({ serial: serial(node), mode: statSync(file(node, 'server.crt')).mode }));
  // Delete the key no later than when the plan is shown.
  const keys = names.map((node) => file(node, 'ca.key'));
  const kept = readFileSync(file('n1', 'ca.key'));
  const ran = await runPlugin(['certs', 'renew', ...agreed], {
    environment: cluster.environment,
    meanwhile: (child) =>
      child.stderr?.once('data', () => {
        for (const key of keys) rmSync(key, { force: true });
      }),
  });
  for (const key of keys) writeFileSync(key, kept, { mode: 0o600 });
  expect({ code: ran.code, stderr: ran.stderr }).toMatchObject({ code: 5 });
  expect(names.map((node) => ({ serial: serial(node), mode: statSync(file(node, 'server.crt')).mode }))).toEqual(
    before,
  );
  expect(JSON.parse((await plugin('operation', 'list', '-o', 'json')).stdout)).toMatchObject({
    operations: expect.not.arrayContaining([expect.objectContaining({ open: true })]),
  });
  expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
}, 60_000);

testRows<[outcome: string, verb: string, words: string[], renewed: boolean]>({
  usual: [['rolled back', 'rollback', agreed, false]],
  others: [['resumed', 'resume', [], true]],
})(
  'a renewal whose plugin is killed halfway can be %s',
  async (_, verb, words, renewed) => {
    const before = serials();
    const ran = await runPlugin(['certs', 'renew', ...agreed], {
      environment: { ...cluster.environment, ...pluginCoordinates },
      meanwhile: (child) =>
        child.stderr?.on('data', (chunk: Buffer) => /renew-2 on/.test(chunk.toString()) && child.kill('SIGKILL')),
    });
    expect(ran.signal).toBe('SIGKILL');
    const listed = JSON.parse((await plugin('operation', 'list', '-o', 'json')).stdout) as {
      operations: { id: string; open: boolean }[];
    };
    const id = listed.operations.find(({ open }) => open)?.id ?? '';
    expect((await plugin('doctor')).stdout).toContain(`operation ${id} is not finished`);
    const { code, stderr } = await plugin('operation', verb, id, ...words);
    expect({ code, stderr }).toMatchObject({ code: 0 });
    const same = serials().filter((each) => before.includes(each)).length;
    expect(same).toBe(renewed ? 0 : before.length);
    expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
  },
  120_000,
);

test.each([
  ['an unknown node', ['n9'], 2, 'unknown-node'],
  ['to renew without confirmation', [], 5, 'not-confirmed'],
])('refuses %s', async (_, words, exit, reason) => {
  const before = serials();
  const { code, stderr } = await plugin('-v', 'certs', 'renew', ...words);
  expect({ code, told: stderr.includes(reason) }).toEqual({ code: exit, told: true });
  expect(serials()).toEqual(before);
});

test('with one member down, refuses to renew a healthy member but renews the member that is down', async () => {
  await cluster.killEtcd('n3');
  // n3 may have been the leader, so wait for an election.
  for (const { clientUrl, directory } of cluster.members.slice(0, 2)) {
    const isHealthy = async () =>
      (await healthOverTls(clientUrl, join(directory, 'pki')))?.health === 'true' || 'not yet';
    await until('a leader', isHealthy, { timeoutMs: 30_000 });
  }
  const before = serials();
  const all = await plugin('-v', 'certs', 'renew', 'n1', ...agreed);
  expect({ code: all.code, told: all.stderr.includes('no-member-to-spare') }).toEqual({ code: 5, told: true });
  const own = await plugin('certs', 'renew', 'n3', ...agreed);
  expect({ code: own.code, stderr: own.stderr }).toMatchObject({ code: 0 });
  expect(names.filter((node) => !before.includes(serial(node)))).toEqual(['n3']);
  expect(await plugin('doctor')).toMatchObject({ code: 0, signal: null });
}, 60_000);
