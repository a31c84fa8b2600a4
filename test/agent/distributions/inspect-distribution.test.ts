import { beforeEach, expect, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { hashOfToken, inspectDistribution } from '../../../agent/distributions/restore-service.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import type { EtcdSetup, Installer } from '../../../core/base/protocol/messages.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let host: string;
beforeEach(() => void (host = temporaryFolder()));

function write(files: Readonly<Record<string, string>>): void {
  for (const [path, text] of Object.entries(files)) putFile(join(host, path), text);
}

async function inspect(installer: Installer, found: Partial<EtcdSetup> = {}) {
  const etcd: EtcdSetup = {
    host: 'static-pod',
    source: '/manifest',
    name: 'cp1',
    dataDir: '/var/lib/etcd',
    clientUrl: '',
    advertisedClientUrls: [],
    peerUrls: [],
    quotaBytes: 0,
    ...found,
  };
  return await inspectDistribution({ installer, etcd }, { root: new HostFilesystem(host), node: 'cp1' });
}

test("RKE2: finds the snapshot directory, the token's hash and the server to join", async () => {
  const dataDir = '/data/rke2/server/db/etcd';
  write({ '/data/rke2/server/token': 'K10abc0123::server:pass:word\n' });
  const details = await inspect('rke2', { dataDir });
  expect(details).toMatchObject({
    dataDir: '/data/rke2',
    folder: '/data/rke2/server/db/snapshots',
    backups: [],
    tokenHash: createHash('sha256').update('pass:word').digest('hex').slice(0, 12),
  });
  expect(details.freeBytes).toBeGreaterThan(0);
  expect(details.joins).toBeUndefined();
  expect(JSON.stringify(details)).not.toContain('pass');

  write({
    '/usr/lib/systemd/system/rke2-server.service':
      '[Service]\nEnvironmentFile=-/etc/default/%N\nExecStart=/usr/bin/rke2 server\n',
    '/etc/default/rke2-server': 'RKE2_URL=https://unit:9345\n',
  });
  expect((await inspect('rke2', { dataDir })).joins?.url).toBe('https://unit:9345');
  // With a byte order mark, CRLF and quotes, as in hand-edited files.
  write({ '/etc/rancher/rke2/config.yaml': '\uFEFF# ours\r\n"server": "https://first:9345"\r\ntoken: x\r\n' });
  expect((await inspect('rke2', { dataDir })).joins).toEqual({
    url: 'https://first:9345',
    file: '/etc/rancher/rke2/config.yaml',
  });
  write({
    '/etc/rancher/rke2/config.yaml.d/10-a.yaml': 'server: https://a:9345\n',
    '/etc/rancher/rke2/config.yaml.d/20-b.yaml': 'server: https://b:9345\n',
    '/etc/rancher/rke2/config.yaml.d/30-c.yaml.bak': 'server: https://c:9345\n',
  });
  expect((await inspect('rke2', { dataDir })).joins?.url).toBe('https://b:9345');
});

test.each([
  ['short', 'short'],
  ['K10ab::server:long', 'long'],
  ['K10ab::long', 'long'],
])('hashes only the password part of the k3s or RKE2 token %j', (token, password) => {
  expect(hashOfToken(token)).toBe(createHash('sha256').update(password).digest('hex').slice(0, 12));
});

test('OpenShift: counts a directory as a backup only if it has both files', async () => {
  const folder = '/home/core/assets/backup';
  write({ [`${folder}/snapshot_2026-11-20_000000.db`]: '', [`${folder}/static_kuberesources_2026.tar.gz`]: '' });
  expect((await inspect('openshift')).backups).toEqual([]);
  write({ [`${folder}/static_kuberesources_2026-11-20_000000.tar.gz`]: '' });
  expect((await inspect('openshift')).backups).toMatchObject([{ path: folder }]);
});

test("kOps: reads etcd-manager's store from its manifest", async () => {
  write({ '/manifest': 'command: exec /etcd-manager\n  --backup-store=s3://b/c/backups/etcd/main --client-urls=x' });
  const details = await inspect('kops');
  expect(details).toMatchObject({ backupStore: 's3://b/c/backups/etcd/main' });
  expect(details.folder).toBeUndefined();
});

test('k0s: finds its backup archives', async () => {
  write({ '/root/k0s_backup_2026-11-20T00_00_00_000Z.tar.gz': '', '/root/other.tar.gz': '' });
  const details = await inspect('k0s', { dataDir: '/var/lib/k0s/etcd' });
  expect(details).toMatchObject({
    dataDir: '/var/lib/k0s',
    backups: [{ path: '/root/k0s_backup_2026-11-20T00_00_00_000Z.tar.gz' }],
  });
});

test("reports the unit's flags and variables, but no secrets", async () => {
  const flags = "'--node-ip' '10.1.0.1' --cluster-init -t hush --agent-token=hush --token-file /t --kubelet-arg --v=2";
  write({
    '/etc/systemd/system/k3s.service': `[Service]\nEnvironmentFile=/k3s.env\nExecStart=/usr/local/bin/k3s \\\n server ${flags} --etcd-s3-secret-key -hush\n`,
    '/k3s.env': "K3S_TOKEN='hush'\nK3S_NODE_NAME='one'\nHTTPS_PROXY=http://a:hush@proxy\n",
  });
  expect((await inspect('k3s')).unit).toEqual({
    flags: ['--node-ip=10.1.0.1', '--cluster-init', '--token-file=/t', '--kubelet-arg=--v=2'],
    variables: ['K3S_NODE_NAME=one'],
  });
});
