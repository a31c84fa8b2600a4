/**
 * Tests finding a node's mount points, write-ahead log and free space.
 * An integration test, because the inspection asks etcd's tools for their versions.
 */
import { beforeEach, describe, expect, test } from '@jest/globals';
import { chmodSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { parseManifest } from '../../../agent/config-files/static-manifest.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { inspectNodeState, readManifestsIncludingStopped } from '../../../agent/inspect/inspect-for-operation.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import * as v from 'valibot';
import { parseMountPoints } from '../../../core/base/files/mount-table.ts';
import { nodeStateReply } from '../../../core/cluster/operation/messages.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let root = '';
beforeEach(() => {
  root = temporaryFolder();
  mkdirSync(join(root, 'state'));
});

const put = (path: string, text: string) => putFile(join(root, path), text);

const mounted = (...points: string[]) =>
  points.map((point, at) => `${20 + at} 1 0:${at} / ${point} rw,relatime shared:1 - ext4 /dev/vda rw`).join('\n');

async function look(more: Partial<EtcdSetup> = {}, lastVersion?: string) {
  const etcd: EtcdSetup = {
    host: 'process',
    source: '/etcd.json',
    name: 'n1',
    dataDir: '/var/lib/etcd',
    clientUrl: 'http://127.0.0.1:1',
    advertisedClientUrls: [],
    peerUrls: ['http://127.0.0.1:2'],
    quotaBytes: 1,
    ...more,
  };
  const silent = () => Promise.reject(new Failure({ reason: 'etcd-silent', what: 'etcd does not answer' }));
  const nodeState = await inspectNodeState({
    node: 'n1',
    root: new HostFilesystem(root),
    stateDirectory: join(root, 'state'),
    endpoint: silent,
    find: () => Promise.resolve({ etcd, tls: undefined }),
    openOperation: () => Promise.resolve(undefined),
    cacheTools: () => Promise.resolve(undefined),
    log: () => Readable.from([]),
    lastVersion: () => Promise.resolve(lastVersion),
    stoppedWorkloads: () => Promise.resolve([]),
    run: () => Promise.reject(new Failure({ reason: 'host-command-failed', what: 'there is no systemd here' })),
  });
  expect(v.is(nodeStateReply, nodeState)).toBe(true);
  return nodeState;
}

describe('the staging directory for old and new data', () => {
  test('is a sibling of the data directory, so that a rename works', async () => {
    put('/proc/1/mountinfo', mounted('/', '/var'));
    put('/var/lib/etcd/member/snap/db', 'x'.repeat(100));
    expect((await look()).places).toMatchObject({
      dataDir: '/var/lib/etcd',
      besideData: '/var/lib/etcd-kubectl-etcd',
      hasMember: true,
      usedBytes: 100,
      oneFileSystem: true,
    });
  });

  test('is inside the data directory if that is a mount point', async () => {
    put('/proc/1/mountinfo', mounted('/', '/var/lib/etcd'));
    expect((await look()).places).toMatchObject({ besideData: '/var/lib/etcd/.kubectl-etcd', hasMember: false });
  });

  test('is next to the target if the data directory is a symlink', async () => {
    put('/proc/1/mountinfo', mounted('/', '/data'));
    mkdirSync(join(root, 'data/etcd'), { recursive: true });
    mkdirSync(join(root, 'var/lib'), { recursive: true });
    symlinkSync('/data/etcd', join(root, 'var/lib/etcd'));
    expect((await look()).places).toMatchObject({ besideData: '/data/etcd-kubectl-etcd' });
  });

  test('has a counterpart for the WAL if the WAL directory is separate', async () => {
    put('/proc/1/mountinfo', mounted('/', '/wal'));
    put('/wal/0.wal', '');
    expect((await look({ walDir: '/wal' })).places).toMatchObject({ walDir: '/wal', besideWal: '/wal/.kubectl-etcd' });
  });

  test.each<[what: string, walDir: string, points: string[], isMounted: true | undefined]>([
    ['takes into account that the WAL directory is a mount point on the host', '/wal', ['/wal'], true],
    ["doesn't treat a WAL directory below a host mount point as a mount point", '/wal/log', ['/wal'], undefined],
    ["treats a WAL directory that is mounted into etcd's container as a mount point", '/ssd/log', [], true],
    ["doesn't treat a WAL directory below a container mount as a mount point", '/ssd/log/wal', [], undefined],
  ])('%s', async (_what, walDir, points, isMounted) => {
    put('/proc/1/mountinfo', mounted('/', ...points));
    put(`${walDir}/0.wal`, '');
    const container = { name: 'etcd', command: ['etcd'], volumeMounts: [{ name: 'log', mountPath: '/log' }] };
    const volumes = [{ name: 'log', hostPath: { path: '/ssd/log' } }];
    const pod = { kind: 'Pod', metadata: { name: 'etcd' }, spec: { containers: [container], volumes } };
    put('/etc/kubernetes/manifests/etcd.yaml', JSON.stringify(pod));
    expect((await look({ walDir })).places?.walIsMounted).toBe(isMounted);
  });

  test.each([
    ['has no counterpart for the WAL if --wal-dir is the default path', '/var/lib/etcd/member/wal', undefined],
    [
      'has no counterpart for the WAL if --wal-dir leads to the default path through a symlink',
      '/link/member/wal',
      undefined,
    ],
    [
      'has a counterpart for the WAL if --wal-dir is next to the member directory',
      '/var/lib/etcd/wal',
      '/var/lib/etcd/wal',
    ],
  ])('%s', async (_what, walDir, own) => {
    put('/proc/1/mountinfo', mounted('/'));
    put('/var/lib/etcd/member/wal/0.wal', '');
    put(walDir === '/var/lib/etcd/wal' ? '/var/lib/etcd/wal/0.wal' : '/other', '');
    symlinkSync('/var/lib/etcd', join(root, 'link'));
    const { places } = await look({ walDir });
    expect([places?.walDir, places?.besideWal]).toEqual([own, own && `${own}-kubectl-etcd`]);
  });

  test.each<[what: string, points: string[], walDir: string | undefined, why: RegExp]>([
    [
      'a WAL at an unusual path inside the member directory',
      [],
      '/var/lib/etcd/member/log',
      /^--wal-dir is .*, inside it/,
    ],
    ['a member directory that is a mount point', ['/var/lib/etcd/member'], undefined, /member is a mount point/],
    [
      'a WAL mounted inside the member directory',
      ['/var/lib/etcd/member/wal'],
      undefined,
      /member\/wal is a mount point/,
    ],
  ])("can't be chosen for %s, which is reported before anything is stopped", async (_what, points, walDir, why) => {
    put('/proc/1/mountinfo', mounted('/', ...points));
    put('/var/lib/etcd/member/wal/0.wal', '');
    const { noEtcd, places } = await look(walDir === undefined ? {} : { walDir });
    expect(places).toBeUndefined();
    expect(noEtcd).toMatchObject({ reason: 'cannot-move', node: 'n1' });
    expect(noEtcd?.why).toMatch(why);
  });

  test("can't be chosen if the member directory is a symlink", async () => {
    put('/proc/1/mountinfo', mounted('/'));
    mkdirSync(join(root, 'fast/member'), { recursive: true });
    mkdirSync(join(root, 'var/lib/etcd'), { recursive: true });
    symlinkSync('/fast/member', join(root, 'var/lib/etcd/member'));
    expect((await look()).noEtcd).toMatchObject({ reason: 'cannot-move', why: 'it is a symbolic link' });
  });

  test('isn\'t affected by paths that only start with "member", such as member2', async () => {
    put('/proc/1/mountinfo', mounted('/', '/var/lib/etcd/member2'));
    put('/var/lib/etcd/member/snap/db', '');
    expect((await look({ walDir: '/var/lib/etcd/members-wal' })).places?.walDir).toBe('/var/lib/etcd/members-wal');
  });
});

test.each([
  ['the built-in restore if no tool supports --bump-revision', '3.5.8', { program: 'built-in', canBump: true }],
  ["the host's etcdutl if only that supports --bump-revision", '3.5.21', { version: '3.5.21', canBump: true }],
])('reports that a restore will use %s', async (_what, onHost, tool) => {
  put('/proc/1/mountinfo', mounted('/'));
  for (const [path, version] of [
    ['state/tools/3.5.9/etcdctl', '3.5.9'],
    ['usr/local/bin/etcdutl', onHost],
  ] as const) {
    put(path, `#!/bin/sh\necho "etcdctl version: ${version}"\n`);
    chmodSync(join(root, path), 0o755);
  }
  expect((await look({}, '3.5.9')).tool).toMatchObject(tool);
});

describe("checking whether etcd's --initial-cluster can be edited", () => {
  const manifest = (...command: string[]) =>
    JSON.stringify({
      kind: 'Pod',
      metadata: { name: 'etcd', namespace: 'kube-system' },
      spec: { containers: [{ name: 'etcd', command }] },
    });
  test.each<[what: string, command: string[], why: RegExp | undefined]>([
    ['accepts a manifest with plain flags', ['etcd', '--name=n1'], undefined],
    ['reports a manifest that starts etcd through a shell', ['sh', '-c', 'exec etcd --name=n1'], /etcd\.yaml .*shell/],
    [
      'reports a manifest that uses --config-file',
      ['etcd', '--config-file=/etc/etcd.yaml'],
      /configuration file \/etc\/etcd\.yaml/,
    ],
  ])('%s', async (_what, command, why) => {
    put('/etc/kubernetes/manifests/etcd.yaml', manifest(...command));
    const { etcdFlagsFixed } = await look({ host: 'static-pod', source: '/etc/kubernetes/manifests/etcd.yaml' });
    expect(etcdFlagsFixed).toEqual(why && expect.stringMatching(why));
  });

  test('reports a unit that has flags on its command line', async () => {
    const { etcdFlagsFixed } = await look({ host: 'systemd', source: '/etc/systemd/system/etcd.service' });
    expect(etcdFlagsFixed).toBe('etcd.service has its flags on its command line');
  });
});

test('parses mount points with spaces and other escapes', () => {
  expect([...parseMountPoints(mounted('/', '/mnt/a\\040b', '/mnt/\\134x'))]).toEqual(['/', '/mnt/a b', '/mnt/\\x']);
  expect([...parseMountPoints('')]).toEqual([]);
});

// A plan would otherwise move the manifest aside twice at once.
test('a draft replaces the manifest that has the same path', async () => {
  const file = '/etc/kubernetes/manifests/etcd.yaml';
  const withFlag = (flag: string) =>
    JSON.stringify({
      kind: 'Pod',
      metadata: { name: 'etcd' },
      spec: { containers: [{ name: 'etcd', command: ['etcd', flag] }] },
    });
  put(file, withFlag('--log-levle=warn'));
  const pod = parseManifest(Buffer.from(withFlag('--log-level=warn')), file);
  const parts = {
    root: new HostFilesystem(root),
    stateDirectory: join(root, 'state'),
    draftManifest: pod && { file, pod },
  };
  expect((await readManifestsIncludingStopped(parts, []))?.pods).toEqual([{ file, pod }]);
});
