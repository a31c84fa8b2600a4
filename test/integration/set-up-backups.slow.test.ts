/**
 * Tests the backup setup of `install --backup-to`, with a real etcd, its agent, and a directory on the node as the
 * store. The cases build on each other.
 */
import { expect, test } from '@jest/globals';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { json, text } from 'node:stream/consumers';
import { accessApi } from '../../core/api/routes/access.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { setUpBackups, type BackupFlags } from '../../plugin/backups/set-up-backups.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { Terminal } from '../../plugin/report/terminal.ts';
import { run, until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { rawGet } from '../support/local/raw-endpoints.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/** Where install saves its key, below the home directory. */
const keys = '.kube/kubectl-etcd';
const shell = { AWS_ACCESS_KEY_ID: 'AKIAPERSONAL', AWS_SECRET_ACCESS_KEY: 'personal-secret' };
let work: string;
let cluster: LocalCluster;
useLocalCluster({ members: 1, tls: true }, (ready) => ({ cluster, work } = ready));

async function setUp(
  flags: BackupFlags,
  url = `node://${work}/store`,
): Promise<{ readonly exit: number; readonly said: string }> {
  const { signal } = new AbortController();
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const terminal = new Terminal({ stdin: new PassThrough(), stdout, stderr, env: {} });
  const exit = await setUpBackups({
    url,
    flags,
    clusterName: 'prod',
    directory: join(work, keys),
    connection: await connectByAccessFile(cluster.accessFile, signal),
    context: { terminal, signal, environment: shell, run: () => Promise.resolve() },
  });
  await terminal.flush();
  stdout.end();
  stderr.end();
  return { exit: terminal.exitCodeAfterDoubts(exit), said: (await text(stdout)) + (await text(stderr)) };
}
const plugin = (...argv: string[]) =>
  runPlugin(argv, { environment: { ...cluster.environment, HOME: work }, cwd: work });
const key = () => readFileSync(join(work, keys, 'prod.agekey'), 'utf8');

test("gives a script no key that it didn't ask for, and the nodes no credentials from the shell", async () => {
  await expect(setUp({})).rejects.toMatchObject({ reason: 'store-needs-key', exit: 5 });
  await expect(setUp({ encryption: false }, 's3://bucket/prod')).rejects.toMatchObject({
    reason: 'store-credentials-missing',
    exit: 5,
  });
  expect(existsSync(join(work, keys))).toBe(false);
  expect((await plugin('store', 'list', '-o', 'name')).stdout).toBe('');
}, 60_000);

test('takes an encrypted backup right away, which commands open without --identity', async () => {
  mkdirSync(join(work, keys), { recursive: true });
  const { exit, said } = await setUp({ every: '2h', backupKey: join(work, keys, 'prod.agekey') });
  expect(exit).toBe(0);
  expect(said).toMatch(/Schedule main is set: 0 \*\/2 \* \* \*[^]*Only the key in \S+prod\.agekey, which is new,/);
  expect(said).toMatch(/Checked: it opens \S+\.db\.zst\.age/);
  expect(said).not.toContain('AGE-SECRET-KEY');
  expect(statSync(join(work, keys, 'prod.agekey')).mode & 0o777).toBe(0o600);
  expect(readdirSync(join(work, 'store'), { recursive: true }).join()).toMatch(/\.db\.zst\.age/);
  const verified = await plugin('snapshot', 'verify', 'latest', '--store', 'main');
  expect(verified).toMatchObject({ code: 0, stdout: expect.stringContaining('is intact and unaltered') as unknown });
}, 120_000);

test('uses a saved key only if it matches, and skips unusable key files', async () => {
  const home = join(work, 'other-home');
  mkdirSync(join(home, keys), { recursive: true });
  writeFileSync(join(home, keys, 'broken.agekey'), 'no key', { mode: 0o600 });
  writeFileSync(join(home, keys, 'staging.agekey'), (await generateAgeIdentity()).text, { mode: 0o600 });
  const environment = { ...cluster.environment, HOME: home };
  const status = () => runPlugin(['snapshot', 'status', 'latest', '-v'], { environment, cwd: work });
  expect(await status()).toMatchObject({ code: 2, stderr: expect.stringContaining('seal-identity-needed') });
  writeFileSync(join(home, keys, 'renamed.agekey'), key(), { mode: 0o600 });
  expect(await status()).toMatchObject({ code: 0, stderr: expect.stringContaining('broken.agekey') });
}, 60_000);

test('a second run with a new interval updates the schedule and keeps the store and key', async () => {
  const before = key();
  expect(await setUp({ every: '30m' })).toMatchObject({ exit: 0, said: expect.not.stringContaining('Saved') });
  expect((await plugin('schedule', 'list')).stdout).toMatch(/^main +\*\/30 \* \* \* \*/m);
  expect((await plugin('store', 'list', '-o', 'json')).stdout).toContain(/age1\w+/.exec(before)?.[0]);
  expect(key()).toBe(before);
}, 60_000);

test("a job that has lost the key's file doesn't replace the key", async () => {
  const backupKey = join(work, 'lost.txt');
  await expect(setUp({ backupKey })).rejects.toMatchObject({
    exit: 5,
    what: expect.stringContaining('already has a key'),
  });
  expect(existsSync(backupKey)).toBe(false);
  writeFileSync(backupKey, key(), { mode: 0o600 });
  expect(await setUp({ backupKey })).toMatchObject({ exit: 0, said: expect.not.stringContaining('Saved') });
}, 60_000);

test('a run without an interval preserves changes made to the schedule since the first run', async () => {
  expect(await plugin('schedule', 'set', 'main', '--keep-daily', '90')).toMatchObject({ code: 0 });
  expect(await setUp({})).toMatchObject({ exit: 0, said: expect.stringContaining('main is unchanged') as unknown });
  expect((await plugin('schedule', 'list')).stdout).toMatch(/^main +\*\/30 .*daily 90/m);
}, 60_000);

test("tries a new key at once, says if it cannot check it, and never claims a key that the schedule doesn't use", async () => {
  const [own = '', { recipient: other }] = [/age1\w+/.exec(key())?.[0], await generateAgeIdentity()];
  const changed = await setUp({ encryptTo: [other] });
  expectCode({ code: changed.exit, stdout: changed.said, stderr: '' }, 0);
  expect(changed.said).toMatch(new RegExp(`Saved [^]*encrypted to ${other}\\. Could not check`));
  expectCode(await plugin('schedule', 'set', 'main', '--encrypt-to', own), 0);
  const { exit, said } = await setUp({ encryptTo: [(await generateAgeIdentity()).recipient] });
  expect(exit).toBe(3);
  expect(said).toMatch(/schedule main keeps its own key[^]*prod\.agekey can decrypt[^]*Checked[^]*Earlier backups/);
  expect(await setUp({ encryptTo: [own] })).toMatchObject({ exit: 0 });
  // Retention would keep the last backup of the other key for a week.
  const ofOtherKey = readdirSync(join(work, 'store'))
    .filter((name) => name.endsWith('.json') && readFileSync(join(work, 'store', name), 'utf8').includes(other))
    .map((name) => name.slice(0, -'.json'.length));
  expectCode(await plugin('snapshot', 'delete', 'main', ...ofOtherKey, '--yes', '--cluster-name', 'local'), 0);
}, 60_000);

test('notifies a webhook once about failing backups, and reports a webhook that rejects the message', async () => {
  let isWell = true;
  const heard: { readonly event: string; readonly text: string }[] = [];
  const server = createServer((request, answer) => {
    void json(request).then((body) => {
      if (isWell) heard.push(body as (typeof heard)[number]);
      answer.writeHead(isWell ? 200 : 410).end();
    });
  });
  const url = `http://127.0.0.1:${await listenLocally(server)}/a-secret`;
  writeFileSync(join(work, 'webhook.txt'), `${url}\n`);
  // Make the schedule yearly, so that no automatic backup interferes with the ones counted below.
  const yearly = ['--cron', '0 0 1 1 *'];
  const set = await plugin('schedule', 'set', 'main', ...yearly, '--notify', 'webhook.txt', '-o', 'json');
  expectCode(set, 0);
  expect(set.stdout + (await plugin('schedule', 'list', '-o', 'json')).stdout).not.toContain('a-secret');
  // The agent doesn't reveal the URL to the read-only role either.
  expect(await plugin('access', 'save', 'looks.json', '--name', 'looks', '--role', 'read-only')).toMatchObject({
    code: 0,
  });
  const { signal } = new AbortController();
  const connection = await connectByAccessFile(join(work, 'looks.json'), signal);
  for (const target of [scheduleApi.list.path, backupApi.state.path, accessApi.state.path]) {
    const told = JSON.stringify(await askAnyAgent(connection, rawGet(target), signal));
    expect(told).not.toContain('a-secret');
  }
  const tested = await plugin('schedule', 'set', 'main', '--test-notify');
  expectCode(tested, 0);
  expect(tested.stderr).toMatch(/n1: http:\S+\/\.\.\. accepted the test message/);
  expect(heard.splice(0)).toMatchObject([{ event: 'test' }]);
  isWell = false;
  const rejected = await plugin('schedule', 'set', 'main', '--test-notify');
  expectCode(rejected, 3);
  expect(rejected.stderr).toMatch(/n1 cannot notify http:\S+\/\.\.\.: 127\.0\.0\.1 answers 410/);
  isWell = true;
  const events = () => heard.map(({ event }) => event).join();
  const hears = (expected: string) =>
    until(`told ${expected}`, () => Promise.resolve(events() === expected || events()), { timeoutMs: 60_000 });
  renameSync(join(work, 'store'), join(work, 'elsewhere'));
  writeFileSync(join(work, 'store'), 'no directory');
  for (let run = 0; run < 2; run += 1) expectCode(await plugin('schedule', 'run', 'main'), 1);
  await hears('failed');
  const advice = async () => {
    const { findings } = JSON.parse((await plugin('doctor', '-o', 'json')).stdout) as {
      findings: { rule: string; commands: string[] }[];
    };
    return findings.find(({ rule }) => rule.startsWith('backup-'))?.commands.at(-1);
  };
  expect(await advice()).toBe('kubectl etcd schedule run main');
  rmSync(join(work, 'store'));
  renameSync(join(work, 'elsewhere'), join(work, 'store'));
  isWell = false;
  expectCode(await plugin('schedule', 'run', 'main'), 0);
  expect(await advice()).toBeUndefined();
  const refused = /main: n1 could not notify http:\/\/127\.0\.0\.1:\d+\/\.\.\.: 127\.0\.0\.1 answers 410/;
  const status = async () => (await plugin('schedule', 'status')).stdout;
  await until('status says that it was not heard', async () => refused.test(await status()) || status(), {
    timeoutMs: 60_000,
  });
  expect(heard[0]?.text).toMatch(
    /^local: backups for schedule main are failing: n1: .*kubectl etcd schedule status main$/,
  );
  server.close();
}, 120_000);

test('increments allow restoring any minute, and retention keeps everything they depend on', async () => {
  const done = async (...argv: string[]) => {
    const ran = await plugin(...argv);
    if (ran.code !== 0) throw new Error(`${argv.join(' ')}: ${ran.stderr}`);
    return ran.stdout.trim();
  };
  const manifests = () =>
    readdirSync(join(work, 'store'))
      .filter((name) => name.endsWith('.json'))
      .map((name) => parseManifest(readFileSync(join(work, 'store', name), 'utf8'), name));
  /** @returns the time of the first increment that contains the value. */
  const saved = async (value: string): Promise<string> => {
    const body = JSON.stringify({ key: 'a2V5', value: Buffer.from(value).toString('base64') });
    const put = await fetch(`${cluster.member('n1').clientUrl}/v3/kv/put`, { method: 'POST', body });
    const { header } = (await put.json()) as { header: { revision: string } };
    const found = () =>
      manifests().find((candidate) => candidate.increment && candidate.revision >= Number(header.revision));
    const isThere = () => Promise.resolve(found() !== undefined || readdirSync(join(work, 'store')).join());
    await until('an increment has it', isThere, { timeoutMs: 150_000 });
    return found()?.time ?? '';
  };
  await done('schedule', 'set', 'main', '--increments', '10s', '--jitter', '0', '--keep-all', '--keep-last', '1');
  const first = (await done('schedule', 'run', 'main', '-o', 'name')).replace('snapshot/', '');
  const time = await saved('value-one');
  await done('schedule', 'run', 'main');
  await saved('value-two');
  await done('schedule', 'set', 'main', '--no-increments');
  const left = manifests().map(({ stored }) => stored?.name ?? '');
  expect(left).not.toContain(first);
  expect(left.filter((name) => name.includes('.inc.')).length).toBeGreaterThan(1);
  for (const name of left) await done('snapshot', 'verify', name, '--store', 'main');

  const etcdutl = join(await directoryOfEtcd(), 'etcdutl');
  for (const [which, has] of [
    [`latest@${time}`, [true, false]],
    ['latest', [true, true]],
  ] as const) {
    const folder = `./exported-${has[1]}/`;
    const how = ['--compress', 'none', '-o', 'json'];
    const imported = await done('snapshot', 'import', `node://${work}/store/${which}`, folder, ...how);
    const { revision, stored } = JSON.parse(imported) as { revision: number; stored: { name: string } };
    const file = join(work, folder, stored.name);
    expect(JSON.parse(await run([etcdutl, 'snapshot', 'status', file, '-w', 'json']))).toMatchObject({ revision });
    expect(['value-one', 'value-two'].map((value) => readFileSync(file).includes(value))).toEqual(has);
  }
  // A manual drill is credited to a schedule if it tests that schedule's newest backup.
  await done('drill', 'latest');
  expect(JSON.parse(await done('schedule', 'status', '-o', 'json'))).toMatchObject({
    schedules: [{ name: 'main', lastDrill: { result: 'done' } }],
  });
}, 400_000);
