/** Runs hack/setup.sh in a temporary checkout, with a fake `npm` that simulates an unreliable registry. */
import { execFile, spawnSync } from 'node:child_process';
import { copyFile, mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
beforeEach(async () => {
  work = temporaryFolder();
  for (const name of ['hack', 'bin']) await mkdir(join(work, name));
  await copyFile(join(import.meta.dirname, '../../../hack/setup.sh'), join(work, 'hack/setup.sh'));
  await writeFile(join(work, 'package-lock.json'), '{}');
});

/** @param failures how many times the registry fails. */
async function setUp(failures: number) {
  const npm = `#!/bin/sh
    [ "$1" = config ] && { echo https://registry.example; exit; }
    echo x >> '${work}/calls'
    [ "$(wc -l < '${work}/calls')" -gt ${failures} ] || exit 1
    mkdir -p node_modules && touch node_modules/.package-lock.json\n`;
  await writeFile(join(work, 'bin/npm'), npm, { mode: 0o755 });
  const env = { PATH: `${work}/bin:/usr/bin:/bin`, KUBECTL_ETCD_SETUP_PAUSES: '0 0' };
  const ran = await new Promise<{ code: number | null; stderr: string }>((resolve) => {
    const child = execFile('sh', [join(work, 'hack/setup.sh')], { env }, (_failed, _stdout, stderr) => {
      resolve({ code: child.exitCode, stderr });
    });
  });
  const calls = (await readFile(join(work, 'calls'), 'utf8').catch(() => '')).length / 2;
  return { ...ran, calls };
}

test('retries until the registry responds, and names the registry in its message', async () => {
  const { code, stderr, calls } = await setUp(2);
  expect({ code, calls }).toEqual({ code: 0, calls: 3 });
  expect(stderr).toContain("the download from npm's registry https://registry.example failed; trying again in 0 s");
});

test('gives up after three attempts', async () => {
  const { code, stderr, calls } = await setUp(99);
  expect({ code, calls }).toEqual({ code: 1, calls: 3 });
  expect(stderr).toMatch(/^error: .*registry\.example does not answer/m);
});

test('downloads nothing when everything is installed', async () => {
  await setUp(0);
  expect(await setUp(0)).toEqual({ code: 0, stderr: '', calls: 1 });
});

test('asks for npm at once on a system without apt-get', async () => {
  for (const tool of ['dirname', 'readlink', 'id']) await symlink(`/usr/bin/${tool}`, join(work, 'bin', tool));
  const ran = spawnSync('/bin/sh', [join(work, 'hack/setup.sh')], { env: { PATH: `${work}/bin` }, encoding: 'utf8' });
  expect(ran).toMatchObject({ status: 1, stderr: expect.stringMatching(/^error: npm is not on your PATH/) });
});
