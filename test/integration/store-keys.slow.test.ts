/** Tests that every way into an encrypting store uses its key, with a real etcd and its agent. */
import { expect, jest, test } from '@jest/globals';
import { globSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Decrypter } from 'age-encryption';
import { storeApi } from '../../core/api/routes/stores.ts';
import type { ScheduleAssessment } from '../../core/backups/assess.ts';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { until } from '../lab/command.ts';
import { expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(120_000);

let work: string;
let cluster: LocalCluster;
let first: string;
let second: string;
const yearly = ['--cron', '0 0 1 1 *'];

const plugin = (...argv: string[]) =>
  runPlugin(argv, { environment: { ...cluster.environment, HOME: work }, cwd: work });
const done = async (...argv: string[]) => expectCode(await plugin(...argv), 0);
const url = (folder: string) => `node://${work}/${folder}`;

/** The private key of each recipient. */
const identities = new Map<string, string>();

/** Runs a command that writes a snapshot, and returns the recipients whose keys open the file. */
async function recipientsAfter(...argv: string[]): Promise<readonly string[]> {
  const result = JSON.parse((await done(...argv, '-o', 'json')).stdout) as SnapshotManifest & {
    manifest?: SnapshotManifest;
  };
  const { name = 'none', encryptTo = [] } = (result.manifest ?? result).stored ?? {};
  // Several stores may have a file of that name.
  const [newest = name] = globSync(join(work, '*', name)).sort((a, b) => statSync(b).ctimeMs - statSync(a).ctimeMs);
  const bytes = readFileSync(newest);
  const recipients: string[] = [];
  for (const [recipient, identity] of identities) {
    const decrypter = new Decrypter();
    decrypter.addIdentity(identity);
    await decrypter.decrypt(bytes).then(
      () => recipients.push(recipient),
      () => undefined,
    );
  }
  expect(encryptTo).toEqual(recipients);
  return recipients;
}

async function newKey(file: string): Promise<string> {
  const { text, recipient } = await generateAgeIdentity();
  writeFileSync(join(work, file), text, { mode: 0o600 });
  identities.set(recipient, /AGE-SECRET-KEY-\w+/.exec(text)?.[0] ?? '');
  return recipient;
}

useLocalCluster({ members: 1, tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  [first, second] = [await newKey('first.txt'), await newKey('second.txt')];
  await done('store', 'add', 'main', url('main'), '--encrypt-to', first);
  await done('snapshot', 'save', 'plain.db');
});

/** Adds a store as version 0.4.0 did by default. */
async function addWithoutKey(name: string): Promise<void> {
  const { signal } = new AbortController();
  const request = storeApi.set.request({ body: { store: { name, url: url(name) } } });
  await askAnyAgent(await connectByAccessFile(cluster.accessFile, signal), request, signal);
}

test("new stores and uploads get the cluster's key, but a local folder stays plain", async () => {
  await done('store', 'add', 'offsite', url('offsite'));
  await done('schedule', 'set', 'second', ...yearly, '--store', 'offsite');
  expect(await recipientsAfter('schedule', 'run', 'second')).toEqual([first]);
  expect(await recipientsAfter('snapshot', 'save', url('once'))).toEqual([first]);
  expect(await recipientsAfter('snapshot', 'import', 'plain.db', url('imported'))).toEqual([first]);
  expect(await recipientsAfter('snapshot', 'copy', 'plain.db', url('copied'))).toEqual([first]);
  expect(await recipientsAfter('snapshot', 'import', 'plain.db', './local')).toEqual([]);
});

test('an old store without a key goes on in plain text, and is reported until its owner chooses', async () => {
  await addWithoutKey('legacy');
  await done('store', 'add', 'legacy', url('legacy'), '--overwrite');
  expect(await recipientsAfter('snapshot', 'save', 'legacy')).toEqual([]);
  const encrypted = ['snapshot', 'import', `${url('once')}/latest`, 'legacy', '--identity', 'first.txt'];
  expect(await recipientsAfter(...encrypted)).toEqual([first]);
  const { stdout } = await plugin('schedule', 'status');
  expect(stdout).toContain('store legacy has no key');
  await done(...(/kubectl etcd (store add legacy .* --no-encryption)/.exec(stdout)?.[1] ?? '').split(' '));
  expect((await plugin('schedule', 'status')).stdout).not.toContain('has no key');
});

test("save and import use the store's key, however the store is spelled", async () => {
  expect(await recipientsAfter('snapshot', 'import', 'plain.db', `${url('main')}/`)).toEqual([first]);
  rmSync(join(work, 'main'), { recursive: true });
  expect(await recipientsAfter('snapshot', 'save', './main/')).toEqual([first]);
  expect(await recipientsAfter('snapshot', 'save', url('main'))).toEqual([first]);
});

test('copy encrypts an unencrypted snapshot and keeps it signed, unless a flag says otherwise', async () => {
  await done('snapshot', 'save', url('open'), '--no-encryption');
  await done('store', 'add', 'copies', url('copies'), '--encrypt-to', first);
  const copy = ['snapshot', 'copy', 'latest', '--store', url('open'), 'copies'];
  expect(await recipientsAfter(...copy)).toEqual([first]);
  await done('snapshot', 'verify', 'latest', '--store', 'copies', '--identity', 'first.txt');
  expect(await recipientsAfter(...copy, '--no-encryption')).toEqual([]);
});

test('a change of key names the schedule that keeps the old one, and its advice works', async () => {
  await addWithoutKey('moved');
  await done('schedule', 'set', 'nightly', ...yearly, '--store', 'main');
  expect((await done('schedule', 'set', 'nightly', '--store', 'moved')).stderr).toContain(first);
  expect(await recipientsAfter('snapshot', 'save', 'moved')).toEqual([first]);
  const { stderr } = expectCode(
    await plugin('store', 'add', 'moved', url('moved'), '--overwrite', '--encrypt-to', second),
    3,
  );
  const advice = /kubectl etcd (schedule set nightly .*)/.exec(stderr)?.[1] ?? '';
  await done(...advice.split(' '));
  expect(await recipientsAfter('schedule', 'run', 'nightly')).toEqual([second]);
});

test("the agents learn when a key opens a backup, and not when it doesn't", async () => {
  const status = async () => {
    const { stdout } = await done('schedule', 'status', 'nightly', '-o', 'json');
    return (JSON.parse(stdout) as { schedules: ScheduleAssessment[] }).schedules[0];
  };
  expect((await done('schedule', 'status', 'nightly')).stdout).toContain('schedule status nightly --identity FILE');
  expect((await plugin('schedule', 'status', 'nightly', '--identity', 'first.txt')).code).not.toBe(0);
  expect(await status()).toMatchObject({ key: { openedAt: null } });
  let lastOpenedAt = '';
  for (const command of [
    'schedule status nightly',
    'snapshot verify latest --store moved',
    'drill latest --store moved',
  ]) {
    await done(...command.split(' '), '--identity', 'second.txt');
    const openedAt = (await status())?.key?.openedAt ?? '';
    expect(openedAt > lastOpenedAt).toBe(true);
    lastOpenedAt = openedAt;
  }
});

test('an old store without a key takes no plain text among encrypted backups, unless a flag says so', async () => {
  await done('snapshot', 'save', url('old'), '--encrypt-to', first);
  await addWithoutKey('old');
  const set = ['schedule', 'set', 'plain', ...yearly, '--store', 'old', '--suspend'];
  expect(expectCode(await plugin('snapshot', 'save', '--store', 'old'), 5).stderr).toContain('holds encrypted backups');
  expect(expectCode(await plugin(...set), 5).stderr).toContain('cannot tell which key');
  await done('store', 'add', 'old', url('old'), '--overwrite', '--no-encryption');
  await done(...set);
  expect(await recipientsAfter('snapshot', 'save', '--store', 'old')).toEqual([]);
});

testAll('copy encrypts a chain of increments', async () => {
  await done('store', 'add', 'chain', url('chain'), '--no-encryption');
  await done('schedule', 'set', 'often', ...yearly, '--store', 'chain', '--increments', '10s', '--jitter', '0');
  await done('schedule', 'run', 'often');
  const increments = () => readdirSync(join(work, 'chain')).filter((name) => /\.inc.*json$/.test(name));
  const hasTwo = async () => {
    const body = JSON.stringify({ key: 'a2V5', value: 'dmFsdWU=' });
    await (await fetch(`${cluster.member('n1').clientUrl}/v3/kv/put`, { method: 'POST', body })).text();
    return increments().length > 1 || increments().join();
  };
  await until('there are two increments', hasTwo, { timeoutMs: 100_000 });
  await done('schedule', 'set', 'often', '--no-increments');
  await done('snapshot', 'copy', 'latest', '--store', 'chain', url('sealed-chain'), '--encrypt-to', first);
  const files = readdirSync(join(work, 'sealed-chain'));
  expect(files.filter((name) => !/\.age(\.json)?$/.test(name))).toEqual(['README.txt']);
  const verified = await done(
    'snapshot',
    'verify',
    'latest',
    '--store',
    url('sealed-chain'),
    '--identity',
    'first.txt',
  );
  expect(verified.stdout).toContain('.inc.');
});

test("without an agent, the access file has the key, and the store's content prevents plain text", async () => {
  await cluster.stop();
  rmSync(join(work, 'main'), { recursive: true });
  expect(await recipientsAfter('snapshot', 'import', 'plain.db', './main')).toEqual([first]);
  symlinkSync(join(work, 'moved'), join(work, 'mounted'));
  const refused = expectCode(await plugin('snapshot', 'import', 'plain.db', './mounted'), 5);
  expect(refused.stderr).toContain('holds encrypted backups');
  expect(await recipientsAfter('snapshot', 'import', 'plain.db', './mounted', '--no-encryption')).toEqual([]);
});
