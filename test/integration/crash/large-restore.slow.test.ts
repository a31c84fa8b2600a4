/** Restores a snapshot that is large enough for the nodes to share the work, from a file and from a store. */
import { createReadStream, existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import type { CertificateAndKey } from '../../../core/cluster/access/certificates.ts';
import { newAgeKey } from '../../../core/backups/seal/age-header.ts';
import { signManifest } from '../../../core/backups/seal/sign.ts';
import { ageHeaderOf, resolveAgeFileKey } from '../../../core/backups/seal/unseal.ts';
import { manifestPath, parseManifest, writeManifest } from '../../../core/data/snapshot/manifest.ts';
import { writeLargeSnapshot } from '../../bench/large-database.ts';
import { fixtures } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { type Ran, runPlugin } from '../../support/local/run-plugin.ts';
import { testAll, testEach } from '../../support/local/tier.ts';
import { Scene, consent } from './scene.ts';

jest.setTimeout(180_000);

let scene: Scene;
let identity: string;
let keys: string[];
const fromFile = ['restore', 'large.db', ...consent];
const inStore = () => ['latest', '--store', `node://${scene.work}/store`, '--identity', 'key.txt'];
const fromStore = () => ['restore', ...inStore(), ...consent];
const stateOf = (node: string) => join(scene.folder(node), 'state');
const storedFile = () =>
  join(scene.work, 'store', readdirSync(join(scene.work, 'store')).find((name) => name.endsWith('.age')) ?? '');
/** With no temporary directory, the plugin fails if it tries to fetch the backup itself. */
const withoutDisk = (argv: readonly string[]) =>
  runPlugin(argv, { environment: { ...scene.cluster.environment, TMPDIR: join(scene.work, 'none') }, cwd: scene.work });

beforeAll(async () => {
  scene = await Scene.open();
  await writeLargeSnapshot(join(scene.work, 'large.db'), 12e6, fixtures.etcd35);
  identity = await generateIdentity();
  writeFileSync(join(scene.work, 'key.txt'), identity, { mode: 0o600 });
  mkdirSync(join(scene.work, 'store'));
  expectCode(await scene.plugin(...fromFile), 0);
  keys = scene.keysOn('n1');
  const recipient = await identityToRecipient(identity);
  expectCode(await scene.plugin('snapshot', 'save', `node://${scene.work}/store`, '--encrypt-to', recipient), 0);
});
afterAll(() => scene.close());
beforeEach(() => void scene.etcdctl('n1', 'put', '/later', 'x'));

function filesOnNodes(): string[] {
  return scene.names
    .flatMap((node) => readdirSync(stateOf(node), { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
}

async function expectNoCopyLeft(): Promise<void> {
  const holds = (node: string) =>
    existsSync(join(stateOf(node), 'fetched')) && readdirSync(join(stateOf(node), 'fetched')).length > 0;
  for (let tries = 0; tries < 200 && scene.names.some(holds); tries++) await sleep(50);
  expect(filesOnNodes().filter((file) => file.includes('snapshot.db'))).toEqual([]);
}

async function expectRestored(ran: Ran): Promise<void> {
  expectCode(ran, 0);
  for (const node of scene.names) expect(scene.keysOn(node)).toEqual(keys);
  await expectNoCopyLeft();
}

test('builds once, and saves the old data afterwards', () => {
  const [id = ''] = scene.operationsOn('n1');
  const done = scene.names.flatMap((node) => scene.journalOf(node, id)).filter((record) => record.event === 'done');
  const results = Object.fromEntries(done.map(({ step, result }) => [step, result]));
  expect(results).toMatchObject({
    'save-old-data.n1.save-old-data': { file: 'before.db' },
    'prepare.n2.build': { builtBy: 'n1' },
    'prepare.n3.build': { builtBy: 'n1' },
  });
  expect(keys.length).toBeGreaterThan(500);
});

test('a node fetches an encrypted backup, and no key is written anywhere', async () => {
  const ran = await withoutDisk([...fromStore(), '-o', 'json']);
  await expectRestored(ran);
  const header = (await ageHeaderOf(createReadStream(storedFile()))) ?? Buffer.alloc(0);
  const fileKey = Buffer.from(await resolveAgeFileKey(header, [identity])).toString('base64');
  const records = filesOnNodes().filter((file) => /\.jsonl?$/.test(file));
  const written = [ran.stdout, ran.stderr, ...records.map((file) => readFileSync(file, 'utf8'))].join();
  expect(written).toContain('"isFetched": true');
  expect([fileKey, identity].filter((secret) => written.includes(secret))).toEqual([]);
});

test('a node reports the same losses as this machine, which relays if the node cannot fetch', async () => {
  const argv = [...fromStore(), '--dry-run', '-o', 'json'];
  const comparedIn = ({ stdout }: Ran) => (JSON.parse(stdout) as { compared: object }).compared;
  const onNode = await withoutDisk(argv);
  expect(comparedIn(onNode)).toMatchObject({ lost: { keys: 1 }, snapshot: { keys: keys.length } });
  await expectNoCopyLeft();
  const folder = join(stateOf('n1'), 'fetched');
  rmSync(folder, { recursive: true });
  writeFileSync(folder, '');
  const relayed = await scene.plugin(...argv).finally(() => rmSync(folder));
  expect(relayed.stderr).toContain('goes through this machine, because n1 cannot fetch it');
  expect(comparedIn(relayed)).toEqual(comparedIn(onNode));
});

testAll("restores an older version's encrypted backup through this machine, and says why", async () => {
  const file = manifestPath(storedFile());
  const text = readFileSync(file, 'utf8');
  const older = parseManifest(text, file);
  delete older.stored?.headerSha256;
  const signer = JSON.parse(readFileSync(scene.cluster.accessFile, 'utf8')) as CertificateAndKey;
  await writeManifest(storedFile(), signManifest(older, signer));
  const ran = await scene.plugin(...fromStore()).finally(() => writeFileSync(file, text));
  expect(ran.stderr).toMatch(/goes through this machine.* was saved by an older version/);
  await expectRestored(ran);
});

testAll("refuses a backup with another file's header, and gives the node no key", async () => {
  const [sound, operations] = [readFileSync(storedFile()), scene.operationsOn('n1')];
  const { header } = await newAgeKey([await identityToRecipient(identity)]);
  writeFileSync(storedFile(), Buffer.concat([header, sound.subarray(header.length)]));
  const ran = await scene.plugin(...fromStore()).finally(() => writeFileSync(storedFile(), sound));
  expect(ran.stderr).toContain('so the node was given no key');
  expect(ran.stderr).toContain('was modified, truncated or replaced');
  expect(scene.operationsOn('n1')).toEqual(operations);
});

testAll('refuses an altered backup before any operation is opened', async () => {
  const [sound, operations] = [readFileSync(storedFile()), scene.operationsOn('n1')];
  writeFileSync(storedFile(), Buffer.from(sound).fill(0, 100_000, 100_016));
  const ran = await withoutDisk(fromStore()).finally(() => writeFileSync(storedFile(), sound));
  expect(ran.stderr).toContain('was modified, truncated or replaced');
  expect(scene.operationsOn('n1')).toEqual(operations);
  await expectNoCopyLeft();
});

testAll('a node fetches an encrypted backup for a drill', async () => {
  const ran = await withoutDisk(['drill', ...inStore(), '-o', 'json']);
  expectCode(ran, 0);
  expect(JSON.parse(ran.stdout)).toMatchObject({ from: 'stored', node: 'n1' });
  await expectNoCopyLeft();
});

testAll.each([
  ['with', 'zstd'],
  ['without', 'gzip'],
])('a node searches a backup %s an index for history', async (has, compress) => {
  const [key, folder] = [`/registry/configmaps/shop/${compress}`, join(scene.work, compress)];
  mkdirSync(folder);
  scene.etcdctl('n1', 'put', key, JSON.stringify({ kind: 'ConfigMap', metadata: { name: compress } }));
  const seal = ['--compress', compress, '--encrypt-to', await identityToRecipient(identity)];
  expectCode(await scene.plugin('snapshot', 'save', `node://${folder}`, ...seal), 0);
  const manifest = readFileSync(join(folder, readdirSync(folder).find((name) => name.endsWith('.json')) ?? ''), 'utf8');
  expect(manifest.includes('"appendix"')).toBe(has === 'with');
  scene.etcdctl('n1', 'del', key);
  const [, revision = ''] = /"revision":(\d+)/.exec(scene.etcdctl('n1', 'put', '/later', 'y', '-w', 'json')) ?? [];
  scene.etcdctl('n1', 'compact', revision, '--physical');
  const from = ['--no-log', '--store', `node://${folder}`, '--identity', 'key.txt'];
  const ran = await scene.plugin('history', `cm/${compress}`, '-n', 'shop', ...from);
  expectCode(ran, 0);
  expect(ran.stdout).toContain('backup');
  expect(ran.stderr).not.toMatch(/goes through this machine|skipping/);
  await expectNoCopyLeft();
});

const steps = [
  'stage.n1.receive',
  'stage.n2.receive',
  'prepare.n1.build',
  'prepare.n2.build',
  'save-old-data.n1.save-old-data',
];

testEach(steps, [])('continues after the agent is killed during the step %s', async (step) => {
  await expectRestored(await scene.killAgentAt(step, fromFile));
});

testEach(['stage.n1.receive', 'prepare.n1.build'], [])(
  'continues from a store after the agent is killed during the step %s',
  async (step) => {
    await expectRestored(await scene.killAgentAt(step, fromStore()));
  },
);

testEach(['stage.n2.receive', 'prepare.n2.build'], [])(
  'rolls back after the plugin is killed during the step %s',
  async (step) => {
    expectCode(await scene.plugin('operation', 'rollback', await scene.killPluginAt(step, fromFile), ...consent), 0);
    expect(scene.keysOn('n2')).toContain('/later');
    await expectNoCopyLeft();
  },
);

testAll('builds again after a crash that used up the snapshot', async () => {
  const id = await scene.killPluginAt('prepare.n2.build', fromFile, 'done');
  await scene.cluster.killAgent('n2');
  // Cut the journal back to what a crash just before the end of the step leaves.
  const journal = scene.journalOf('n2', id);
  const end = journal.findIndex((record) => record.event === 'done' && record.step === 'prepare.n2.build');
  const folder = join(stateOf('n2'), 'operations', id);
  writeFileSync(
    join(folder, 'journal.jsonl'),
    journal
      .slice(0, end)
      .map((record) => `${JSON.stringify(record)}\n`)
      .join(''),
  );
  expect(readdirSync(folder)).not.toContain('snapshot.db');
  await scene.cluster.restartAgent('n2');
  await expectRestored(await scene.plugin('operation', 'resume', id));
});

testAll("compares with another member if the fetching node's own is down", async () => {
  await scene.cluster.killEtcd('n1');
  const ran = await withoutDisk([...fromStore(), '--dry-run', '-o', 'json']);
  expect(JSON.parse(ran.stdout)).toMatchObject({ compared: { live: { node: 'n2' }, lost: { keys: 1 } } });
});
