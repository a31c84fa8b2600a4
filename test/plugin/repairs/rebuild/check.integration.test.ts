/** Runs `drill --rebuild` on a real API server's snapshot with a bundle next to it. */
import { spawnSync } from 'node:child_process';
import { copyFileSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeAll, expect, test } from '@jest/globals';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { encodeBundle, type BundleFile } from '../../../../core/backups/bundle/bundle.ts';
import { bundleFiles } from '../../../core/backups/bundle/bundle-files.ts';
import { fixtures } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { pluginProgram } from '../../../support/local/local-cluster.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
beforeAll(async () => {
  const identity = await generateX25519Identity();
  writeFileSync(join(work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
  copyFileSync(fixtures.kubernetes, join(work, 'old.db'));
  copyFileSync(fixtures.kubernetes, join(work, 'alone.db'));
  const providers = 'providers: [{secretbox: {keys: [{name: other, secret: x}]}}, {identity: {}}]';
  async function* files(): AsyncGenerator<BundleFile> {
    for (const [path, bytes] of bundleFiles()) yield await Promise.resolve({ path, mode: 0o600, bytes });
    const mounts = 'spec: {containers: [], volumes: [{name: a, hostPath: {path: /var/lib/kubelet/vip.conf}}]}';
    yield { path: '/etc/kubernetes/manifests/vip.yaml', mode: 0o600, bytes: Buffer.from(mounts) };
    yield { path: '/var/lib/kubelet/vip.conf', mode: 0o600, bytes: Buffer.from('vip') };
    const text = `kind: EncryptionConfiguration\nresources: [{resources: [secrets], ${providers}}]`;
    yield { path: '/srv/enc/config.yaml', mode: 0o600, bytes: Buffer.from(text) };
  }
  const encryptTo = [await identityToRecipient(identity)];
  await writeFile(join(work, 'old.pki.tar.zst.age'), encodeBundle(files(), { encryptTo, at: new Date() }).bytes);
});

function drill(...words: string[]) {
  const argv = ['drill', ...words, '--rebuild', '--identity', 'key.txt'];
  const environment = { ...process.env, HOME: work, KUBECONFIG: join(work, 'none') };
  return spawnSync(pluginProgram, argv, { cwd: work, encoding: 'utf8', env: environment });
}

test('reports a file that would not be copied, missing kubeadm records and missing encryption keys', () => {
  const { status, stdout } = drill('./old.db');
  expect(stdout.split('\n')).toEqual([
    'The cluster could not be rebuilt from ./old.db:',
    expect.stringContaining('/var/lib/kubelet/vip.conf would not be copied'),
    expect.stringMatching(/^ {2}the snapshot has no readable ConfigMap kubeadm-config/),
    '  /srv/enc/config.yaml has no key for 1 secrets, encrypted by aescbc key1',
    '',
  ]);
  expect(status).toBe(1);
});

test('reports a missing bundle', () => {
  const { status, stdout } = drill('./alone.db', '-o', 'json');
  expect(JSON.parse(stdout)).toMatchObject({
    complete: false,
    files: 0,
    missing: [/no recovery bundle/, /kubeadm-config/].map((exp) => expect.stringMatching(exp) as unknown),
  });
  expect(status).toBe(1);
});
