/** Restores a database that consists mostly of history and unused space. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, readdirSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { expectCode } from '../../support/local/expect-code.ts';
import { type Ran, runPlugin } from '../../support/local/run-plugin.ts';
import { testAll } from '../../support/local/tier.ts';
import { Scene, consent } from './scene.ts';

jest.setTimeout(180_000);

const fileBytes = 64 * 1024 ** 2;
const restore = ['restore', 'member.db', ...consent];

describe.each(['3.5', '3.4'] as const)('etcd %s', (version) => {
  let scene: Scene;
  let saved: ReturnType<typeof readAll>;
  const readAll = (node: string) =>
    JSON.parse(scene.etcdctl(node, 'get', '', '--prefix', '-w', 'json')) as {
      header: { revision: number };
      kvs: object[];
    };
  const restoreWithTemp = (folder: string, ...flags: string[]) =>
    runPlugin([...restore, ...flags], {
      environment: { ...scene.cluster.environment, TMPDIR: join(scene.work, folder) },
      cwd: scene.work,
    });

  beforeAll(async () => {
    scene = await Scene.open({ version });
    const [, lease] = scene.etcdctl('n1', 'lease', 'grant', '3600').split(' ');
    const writes = `put /a 1,put /a 2 --lease=${lease},put /b 1,del /b,put /b 2,put /c 1,del /c,put /d old,del /d`;
    for (const write of writes.split(',')) scene.etcdctl('n1', ...write.split(' '));
    saved = readAll('n1');
    expectCode(await scene.plugin('snapshot', 'save', 'saved.db'), 0);
    // Like a member's own file, this one has no checksum, and unused space at its end.
    writeFileSync(join(scene.work, 'member.db'), readFileSync(join(scene.work, 'saved.db')).subarray(0, -32));
    truncateSync(join(scene.work, 'member.db'), fileBytes);
    mkdirSync(join(scene.work, 'temp'));
  });
  afterAll(() => scene.close());
  beforeEach(() => void scene.etcdctl('n1', 'put', '/later', 'x'));

  function expectRestored(ran: Ran): void {
    expectCode(ran, 0);
    for (const node of scene.names) expect(readAll(node).kvs).toEqual(saved.kvs);
  }
  const readOldRevision = () => scene.etcdctl('n2', 'get', '/d', `--rev=${saved.header.revision - 1}`);

  test('the nodes get only the live keys, with their revisions, versions and leases', async () => {
    const ran = await restoreWithTemp('temp');
    expectRestored(ran);
    expect(ran.stdout + ran.stderr).toMatch(/each node gets [\d.]+ k/i);
    expect(statSync(join(scene.folder('n2'), 'data/member/snap/db')).size).toBeLessThan(fileBytes / 2);
    expect(readOldRevision).toThrow('Command failed');
    expect(readdirSync(join(scene.work, 'temp')).filter((name) => name.startsWith('kubectl-etcd-'))).toEqual([]);
  });

  testAll('keeps the history if the revision is not bumped', async () => {
    expectRestored(await restoreWithTemp('temp', '--bump-revision', '0'));
    expect(readOldRevision()).toContain('old');
  });

  testAll('uploads the whole file if the copy cannot be written', async () => {
    const ran = await restoreWithTemp('missing');
    expectRestored(ran);
    expect(ran.stderr).toContain('The nodes get the whole snapshot');
  });

  testAll("uploads the whole file if the copy would use up the disk's reserve", async () => {
    const folder = join(scene.work, 'small');
    mkdirSync(folder);
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=500m', 'tmpfs', folder]);
    try {
      const ran = await restoreWithTemp('small');
      expectRestored(ran);
      expect(ran.stderr).toContain(`${folder} is low on space`);
    } finally {
      execFileSync('umount', [folder]);
    }
  });

  testAll('rolls back after the plugin is killed during the upload, and can then be repeated', async () => {
    const before = readAll('n1').kvs;
    expectCode(await scene.plugin('operation', 'rollback', await scene.killPluginAt('stage.n1.receive', restore)), 0);
    for (const node of scene.names) expect(readAll(node).kvs).toEqual(before);
    expectRestored(await restoreWithTemp('temp'));
  });

  testAll('resumes after the plugin is killed', async () => {
    expectRestored(await scene.plugin('operation', 'resume', await scene.killPluginAt('prepare.n2.build', restore)));
  });
});
