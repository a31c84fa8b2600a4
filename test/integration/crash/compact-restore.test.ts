/** Restores a snapshot that is mostly history, from a store and from a file. */
import { mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { callEtcd } from '../../support/local/call-etcd.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { runAtTerminal } from '../../support/local/run-at-terminal.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { testAll } from '../../support/local/tier.ts';
import { Scene, consent } from './scene.ts';

jest.setTimeout(180_000);

const mebibyte = 1024 ** 2;
let scene: Scene;
let savedRecords: unknown;
const fromStore = () => ['restore', 'latest', '--store', `node://${scene.work}/store`, '--identity', 'key.txt'];
const fetchedOnFirstNode = () => join(scene.folder('n1'), 'state/fetched');
const databaseBytesOn = (node: string) => statSync(join(scene.flagOf(node, 'data-dir') ?? '', 'member/snap/db')).size;
const put = (key: string, value: string) =>
  callEtcd(scene.cluster.member('n1'), 'kv/put', { key: btoa(key), value: btoa(value) });

/** Every key with its value, revisions and version. */
async function recordsOn(node: string): Promise<unknown> {
  const everything = { key: btoa('\0'), range_end: btoa('\0') };
  return (await callEtcd<{ kvs: unknown }>(scene.cluster.member(node), 'kv/range', everything)).kvs;
}

async function expectCompactData(): Promise<void> {
  for (const node of scene.names) {
    expect(await recordsOn(node)).toEqual(savedRecords);
    expect(databaseBytesOn(node)).toBeLessThan(32 * mebibyte);
  }
}

beforeAll(async () => {
  scene = await Scene.open();
  await put('/deleted', 'x');
  // Enough live data for the nodes to share one build.
  for (let write = 0; write < 66; write++) await put(`/key/${write % 9}`, String(write).padEnd(mebibyte, '.'));
  scene.etcdctl('n1', 'del', '/deleted');
  savedRecords = await recordsOn('n1');
  const identity = await generateIdentity();
  writeFileSync(join(scene.work, 'key.txt'), identity, { mode: 0o600 });
  mkdirSync(join(scene.work, 'store'));
  const recipient = await identityToRecipient(identity);
  expectCode(await scene.plugin('snapshot', 'save', `node://${scene.work}/store`, '--encrypt-to', recipient), 0);
  scene.etcdctl('n1', 'snapshot', 'save', join(scene.work, 'history.db'));
});
afterAll(() => scene.close());
beforeEach(() => put('/later', 'x'));

test('a node compacts the backup that it has fetched', async () => {
  // With no temporary directory, the plugin would fail if it fetched the backup itself.
  const environment = { ...scene.cluster.environment, TMPDIR: join(scene.work, 'none') };
  expectCode(await runPlugin([...fromStore(), ...consent], { environment, cwd: scene.work }), 0);
  await expectCompactData();
});

testAll('this machine compacts a file', async () => {
  expectCode(await scene.plugin('restore', 'history.db', ...consent), 0);
  await expectCompactData();
});

testAll('this machine makes the same copy if the node loses its own while the user reads the plan', async () => {
  const meanwhile = () => {
    const [id = ''] = readdirSync(fetchedOnFirstNode());
    expect(readdirSync(join(fetchedOnFirstNode(), id))).toEqual(['compact.db']);
    rmSync(join(fetchedOnFirstNode(), id, 'compact.db'));
    return Promise.resolve();
  };
  const { code, screen } = await runAtTerminal(fromStore(), {
    environment: scene.cluster.environment,
    cwd: scene.work,
    types: [{ when: /Type the name of the cluster/, type: 'local\n', meanwhile }],
  });
  expect({ code, screen }).toEqual({ code: 0, screen: expect.stringContaining('no longer has it') as unknown });
  await expectCompactData();
});

testAll('restores the whole file if there is no room for a copy', async () => {
  const environment = { TMPDIR: join(scene.work, 'none') };
  const ran = expectCode(await scene.during(['restore', 'history.db', ...consent], () => undefined, environment), 0);
  expect(ran.stderr).toContain('The nodes get the whole snapshot');
  for (const node of scene.names) expect(await recordsOn(node)).toEqual(savedRecords);
});
