/** Defines an SFTP store interactively, then uses it from the nodes, which can't prompt. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { History, uids } from '../../core/backups/survey/histories.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster } from '../../support/local/local-cluster.ts';
import type { LocalCluster } from '../../support/local/local-cluster.ts';
import { runAtTerminal } from '../../support/local/run-at-terminal.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { makeKey, startSftp } from './sftp-server.ts';
import type { SftpServer } from './sftp-server.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { testAll } from '../../support/local/tier.ts';
import { snapshotFilesIn } from '../../support/suites/snapshot-files.ts';

const work = temporaryFolder();
let server: SftpServer;
let cluster: LocalCluster;
beforeAll(async () => {
  server = await startSftp();
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
  mkdirSync(join(work, '.ssh'));
  writeFileSync(join(work, '.ssh/known_hosts'), `[${server.address}]:${server.port} ${server.hostKey}\n`);
  await makeKey(join(work, 'locked'), 'ed25519', 'open sesame');
  await server.authorize(readFileSync(join(work, 'locked.pub'), 'utf8'));
}, 240_000);
afterAll(async () => {
  await cluster.stop();
  await server.stop();
});

const options = () => ({ environment: { ...cluster.environment, HOME: work }, cwd: work });
const add = () => ['store', 'add', 'vault', server.url('backups'), '--credentials-file', 'locked', '--no-encryption'];

test("prompts for a key's passphrase, and refuses the key without a terminal", async () => {
  const alone = await runPlugin(add(), options());
  expect(alone).toMatchObject({ code: 2, stderr: expect.stringContaining('run the command in a terminal') as unknown });
  const asked = /0600\): $/;
  const wrong = await runAtTerminal(add(), { ...options(), types: [{ when: asked, type: 'hunter2\r' }] });
  expect(wrong).toMatchObject({ code: 2, screen: expect.stringContaining('bad passphrase') as unknown });
  const right = await runAtTerminal(add(), { ...options(), types: [{ when: asked, type: 'open sesame\r' }] });
  expect(right).toMatchObject({
    code: 0,
    screen: expect.stringContaining("from this machine's known_hosts") as unknown,
  });
  expect(wrong.screen + right.screen).not.toMatch(/hunter2|sesame/);
}, 60_000);

test('every node logs in with the unlocked key, trusts the host key known to this machine, and can save a snapshot', async () => {
  const tried = await runPlugin(['store', 'test', 'vault', '-o', 'json'], options());
  expectCode(tried, 0);
  const { tried: rows } = JSON.parse(tried.stdout) as { tried: { from: string; works: boolean }[] };
  expect(rows.filter(({ works }) => works).map(({ from }) => from)).toEqual(['this machine', 'n1', 'n2', 'n3']);
  expect(await runPlugin(['snapshot', 'save', '--store', 'vault'], options())).toMatchObject({ code: 0 });
  expect(snapshotFilesIn(join(server.files, 'backups'))).toHaveLength(2);
  const drill = await runPlugin(['drill', '--store', 'vault', '-o', 'json'], options());
  expect(JSON.parse(drill.stdout)).toMatchObject({ from: 'stored' });
}, 120_000);

testAll(
  "saves to a URL with this machine's key, without giving the key to the nodes",
  async () => {
    writeFileSync(join(work, '.ssh/id_ed25519'), server.privateKey, { mode: 0o600 });
    const saved = await runPlugin(['snapshot', 'save', server.url('mine'), '--no-encryption'], options());
    expect(saved).toMatchObject({ code: 0, stderr: expect.stringContaining('saving via this machine') as unknown });
    expect(snapshotFilesIn(join(server.files, 'mine'))).toHaveLength(2);
    // The first lines of all OpenSSH keys are alike.
    const secret = server.privateKey.split('\n')[4] ?? '';
    for (const { directory } of cluster.members) {
      expect(readFileSync(join(directory, 'state/access/register.json'), 'utf8')).not.toContain(secret);
    }
  },
  60_000,
);

test("latest finds a cron job's newest snapshot in dated folders", async () => {
  writeFileSync(join(work, '.ssh/id_ed25519'), server.privateKey, { mode: 0o600 });
  for (const day of [3, 1, 2]) {
    mkdirSync(join(server.files, `cron/11/${day}`), { recursive: true });
    writeFileSync(join(server.files, `cron/11/${day}/etcd.db`), History.cluster(uids.ours).objects(day).snapshot());
  }
  const { stdout, stderr } = await runPlugin(['snapshot', 'verify', `${server.url('cron')}/latest`], options());
  expect(stderr).toContain(`Using ${server.url('cron')}/11/3/etcd.db`);
  expect(stdout).toContain('revision 5');
}, 60_000);
