/** Tests picking the cluster's etcd on a node that has several, even while it is stopped. */
import { readFileSync } from 'node:fs';
import { rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import { detectEtcd } from '../../../agent/setups/detect.ts';
import { openEtcdInstanceCache } from '../../../agent/setups/other-etcds.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { service } from './setups.ts';

const folder = '/etc/kubernetes/manifests';
const pod = (name: string, port: number, more: readonly string[] = []) =>
  JSON.stringify({
    kind: 'Pod',
    metadata: { name },
    spec: {
      containers: [
        {
          name: 'etcd',
          command: ['etcd', `--data-dir=/d/${name}`, `--listen-client-urls=http://127.0.0.1:${port}`, ...more],
          volumeMounts: [{ name: 'd', mountPath: '/d' }],
        },
      ],
      volumes: [{ name: 'd', hostPath: { path: '/d' } }],
    },
  });
const apiServer = (servers: string) =>
  JSON.stringify({
    kind: 'Pod',
    metadata: { name: 'kube-apiserver' },
    spec: { containers: [{ name: 'kube-apiserver', command: ['kube-apiserver', `--etcd-servers=${servers}`] }] },
  });
const unit = (port: number) =>
  service(`ExecStart=/bin/etcd --data-dir=/d/${port} --listen-client-urls=http://127.0.0.1:${port}`);

const find = async (files: Readonly<Record<string, string>>, selector?: string) => {
  await using scratch = await scratchRoot(files);
  const { etcd, typedWarnings: warnings } = await (
    await detectEtcd({ root: scratch.root, node: 'n1', selector })
  ).find();
  return { dataDir: etcd.dataDir, others: etcd.others?.map(({ source }) => source), warnings };
};

describe('on a node with several etcds, picks the one that the API server uses', () => {
  const pods = { [`${folder}/a.yaml`]: pod('a', 1001), [`${folder}/b.yaml`]: pod('b', 1002) };
  test.each<[what: string, files: Readonly<Record<string, string>>, dataDir: string]>([
    ['by its address', { ...pods, [`${folder}/s`]: apiServer('http://127.0.0.1:1002') }, '/d/b'],
    ['by its port if the host name differs', { ...pods, [`${folder}/s`]: apiServer('https://db.x:1001') }, '/d/a'],
    [
      'among two systemd units',
      {
        '/etc/systemd/system/one-etcd.service': unit(1001),
        '/etc/systemd/system/two-etcd.service': unit(1002),
        '/etc/systemd/system/kube-apiserver.service': service(
          'ExecStart=/bin/kube-apiserver --etcd-servers=http://127.0.0.1:1002',
        ),
      },
      '/d/1002',
    ],
  ])('%s', async (_, files, expected) => {
    const { dataDir, others, warnings } = await find(files);
    expect(dataDir).toBe(expected);
    expect(others).toHaveLength(1);
    expect(warnings).toEqual([
      { kind: 'other-etcd', text: expect.stringMatching(/is another etcd of this node .* is not touched/) },
    ]);
  });
});

test.each([
  ['etcd.service', 'etcd-events.service', '/d/1001'],
  ['main-etcd.service', 'etcd-events.service', '/d/1001'],
  ['etcd.service', 'patroni-etcd.service', '/d/1001'],
])('on a node without an API server, picks the unit %s rather than %s', async (own, other, expected) => {
  const files = { [`/etc/systemd/system/${own}`]: unit(1001), [`/etc/systemd/system/${other}`]: unit(1002) };
  expect((await find(files)).dataDir).toBe(expected);
});

test('asks for --etcd if the choice is ambiguous, without suggesting to move a manifest', async () => {
  const files = { [`${folder}/a.yaml`]: pod('a', 1001), [`${folder}/b.yaml`]: pod('b', 1002) };
  await expect(find(files)).rejects.toMatchObject({
    reason: 'two-etcd-manifests',
    next: expect.stringMatching(/^(?!.*\bmv\b).*--etcd a\.yaml/),
  });
  for (const wanted of ['b', 'b.yaml', `${folder}/b.yaml`, '127.0.0.1:1002', 'http://127.0.0.1:1002']) {
    expect((await find(files, wanted)).dataDir).toBe('/d/b');
  }
  await expect(find(files, 'c')).rejects.toMatchObject({ reason: 'unknown-etcd', exit: 2 });
});

test("doesn't pick another etcd while the cluster's etcd is stopped", async () => {
  await using scratch = await scratchRoot({
    [`${folder}/etcd.yaml`]: pod('etcd', 1001),
    [`${folder}/second.yaml`]: pod('second', 1002),
    [`${folder}/s.yaml`]: apiServer('http://127.0.0.1:1001'),
  });
  const otherEtcds = openEtcdInstanceCache(join(scratch.folder, 'state'));
  const look = async () => (await detectEtcd({ root: scratch.root, node: 'n1', otherEtcds })).find();
  expect((await look()).etcd.dataDir).toBe('/d/etcd');
  // Stop them as an operation does: the API server first, then etcd.
  await rm(join(scratch.folder, folder, 's.yaml'));
  expect((await look()).etcd.dataDir).toBe('/d/etcd');
  await rename(join(scratch.folder, folder, 'etcd.yaml'), join(scratch.folder, 'aside'));
  await expect(look()).rejects.toMatchObject({ reason: 'etcd-not-found' });
});

test('ignores an unused system unit if there is a static pod', async () => {
  const files = {
    [`${folder}/etcd.yaml`]: pod('etcd', 1001),
    '/usr/lib/systemd/system/etcd-member.service': unit(1002),
  };
  expect(await find(files)).toEqual({ dataDir: '/d/etcd', others: undefined, warnings: [] });
});

test.each([
  ["our agent's launcher script", readFileSync('packaging/launcher.sh', 'utf8')],
  [
    'a backup script',
    '#!/bin/sh\nexport ETCDCTL_API=3\netcdctl snapshot save /b/etcd.db && tar czf /b/d.tgz /var/lib/etcd\n',
  ],
  ['a health check script', '#!/bin/bash\nif ! systemctl is-active --quiet etcd; then logger "etcd is down"; fi\n'],
])("doesn't mistake %s for etcd, although the script mentions etcd", async (_, script) => {
  const files = {
    '/etc/systemd/system/etcd.service': unit(1001),
    '/etc/systemd/system/with-etcd.service': service('ExecStart=/opt/with-etcd serve'),
    '/opt/with-etcd': script,
  };
  expect(await find(files)).toEqual({ dataDir: '/d/1001', others: undefined, warnings: [] });
});
