/**
 * Where things go is found out on the node: what is a mount point, where the write-ahead log is, what is free.
 * @integration because the survey asks etcd's tools for their versions.
 */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { chmodSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { HostRoot } from '../../../agent/host/fs/root.ts';
import { surveyNode } from '../../../agent/inspect/inspect-for-operation.ts';
import { Failure } from '../../../core/failure.ts';
import * as v from 'valibot';
import { parseMountPoints } from '../../../agent/inspect/mounts.ts';
import { nodeSurvey } from '../../../core/operation/messages.ts';
import type { FoundEtcd } from '../../../core/protocol/messages.ts';

let root = '';
beforeEach(() => {
  root = mkdtempSync('/tmp/survey-');
  mkdirSync(join(root, 'state'));
});
afterEach(() => rmSync(root, { recursive: true, force: true }));

function put(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

const mounted = (...points: string[]) =>
  points.map((point, at) => `${20 + at} 1 0:${at} / ${point} rw,relatime shared:1 - ext4 /dev/vda rw`).join('\n');

async function look(more: Partial<FoundEtcd> = {}, lastVersion?: string) {
  const etcd: FoundEtcd = {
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
  const survey = await surveyNode({
    node: 'n1',
    root: new HostRoot(root),
    stateDirectory: join(root, 'state'),
    endpoint: silent,
    find: () => Promise.resolve({ etcd, tls: undefined }),
    openOperation: () => Promise.resolve(undefined),
    lastVersion: () => Promise.resolve(lastVersion),
    stopped: () => Promise.resolve([]),
    run: () => Promise.reject(new Failure({ reason: 'host-command-failed', what: 'there is no systemd here' })),
  });
  expect(v.is(nodeSurvey, survey)).toBe(true);
  return survey;
}

describe('beside the data', () => {
  test('on the same file system, so that a rename leads there', async () => {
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

  test('in it, where it is a mount point itself', async () => {
    put('/proc/1/mountinfo', mounted('/', '/var/lib/etcd'));
    expect((await look()).places).toMatchObject({ besideData: '/var/lib/etcd/.kubectl-etcd', hasMember: false });
  });

  test('where it leads, where it is a symbolic link', async () => {
    put('/proc/1/mountinfo', mounted('/', '/data'));
    mkdirSync(join(root, 'data/etcd'), { recursive: true });
    mkdirSync(join(root, 'var/lib'), { recursive: true });
    symlinkSync('/data/etcd', join(root, 'var/lib/etcd'));
    expect((await look()).places).toMatchObject({ besideData: '/data/etcd-kubectl-etcd' });
  });

  test('a WAL directory of its own has a place of its own', async () => {
    put('/proc/1/mountinfo', mounted('/', '/wal'));
    put('/wal/0.wal', '');
    expect((await look({ walDir: '/wal' })).places).toMatchObject({ walDir: '/wal', besideWal: '/wal/.kubectl-etcd' });
  });

  test.each<[what: string, walDir: string, points: string[], isMounted: true | undefined]>([
    ['a mount point of the host', '/wal', ['/wal'], true],
    ['a directory in one', '/wal/log', ['/wal'], undefined],
    ['mounted into etcd’s container', '/ssd/log', [], true],
    ['a directory in what is mounted there', '/ssd/log/wal', [], undefined],
  ])('a WAL directory that is %s: whether etcd could begin a log there', async (_what, walDir, points, isMounted) => {
    put('/proc/1/mountinfo', mounted('/', ...points));
    put(`${walDir}/0.wal`, '');
    const container = { name: 'etcd', command: ['etcd'], volumeMounts: [{ name: 'log', mountPath: '/log' }] };
    const volumes = [{ name: 'log', hostPath: { path: '/ssd/log' } }];
    const pod = { kind: 'Pod', metadata: { name: 'etcd' }, spec: { containers: [container], volumes } };
    put('/etc/kubernetes/manifests/etcd.yaml', JSON.stringify(pod));
    expect((await look({ walDir })).places?.walIsMounted).toBe(isMounted);
  });

  test.each([
    ['named as what it is anyway', '/var/lib/etcd/member/wal', undefined],
    ['named by way of a symbolic link', '/link/member/wal', undefined],
    ['beside the member', '/var/lib/etcd/wal', '/var/lib/etcd/wal'],
  ])('a WAL directory %s: it goes with the member, or by itself', async (_what, walDir, own) => {
    put('/proc/1/mountinfo', mounted('/'));
    put('/var/lib/etcd/member/wal/0.wal', '');
    put(walDir === '/var/lib/etcd/wal' ? '/var/lib/etcd/wal/0.wal' : '/other', '');
    symlinkSync('/var/lib/etcd', join(root, 'link'));
    const { places } = await look({ walDir });
    expect([places?.walDir, places?.besideWal]).toEqual([own, own && `${own}-kubectl-etcd`]);
  });

  test.each<[what: string, points: string[], walDir: string | undefined, why: RegExp]>([
    ['a log elsewhere in the member', [], '/var/lib/etcd/member/log', /^--wal-dir is .*, inside it/],
    ['a member that is a mount point', ['/var/lib/etcd/member'], undefined, /member is a mount point/],
    ['a log that is mounted into the member', ['/var/lib/etcd/member/wal'], undefined, /member\/wal is a mount point/],
  ])('%s cannot be exchanged, and that is said before anything is stopped', async (_what, points, walDir, why) => {
    put('/proc/1/mountinfo', mounted('/', ...points));
    put('/var/lib/etcd/member/wal/0.wal', '');
    const { noEtcd, places } = await look(walDir === undefined ? {} : { walDir });
    expect(places).toBeUndefined();
    expect(noEtcd).toMatchObject({ reason: 'cannot-move', node: 'n1' });
    expect(noEtcd?.why).toMatch(why);
  });

  test('nor a member that is a symbolic link', async () => {
    put('/proc/1/mountinfo', mounted('/'));
    mkdirSync(join(root, 'fast/member'), { recursive: true });
    mkdirSync(join(root, 'var/lib/etcd'), { recursive: true });
    symlinkSync('/fast/member', join(root, 'var/lib/etcd/member'));
    expect((await look()).noEtcd).toMatchObject({ reason: 'cannot-move', why: 'it is a symbolic link' });
  });

  test('one beside it with a longer name is another', async () => {
    put('/proc/1/mountinfo', mounted('/', '/var/lib/etcd/member2'));
    put('/var/lib/etcd/member/snap/db', '');
    expect((await look({ walDir: '/var/lib/etcd/members-wal' })).places?.walDir).toBe('/var/lib/etcd/members-wal');
  });
});

test.each([
  ['the kept one where no other can bump the revision', '3.5.8', { version: '3.5.9', canBump: false }],
  ['one on the host that can, before the kept one that cannot', '3.5.21', { version: '3.5.21', canBump: true }],
])('the tool of the plan is the one that builds: %s', async (_what, onHost, tool) => {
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

describe('whether etcd can be told of other members', () => {
  const manifest = (...command: string[]) =>
    JSON.stringify({
      kind: 'Pod',
      metadata: { name: 'etcd', namespace: 'kube-system' },
      spec: { containers: [{ name: 'etcd', command }] },
    });
  test.each<[what: string, command: string[], why: RegExp | undefined]>([
    ['plain flags', ['etcd', '--name=n1'], undefined],
    ['a shell', ['sh', '-c', 'exec etcd --name=n1'], /etcd\.yaml .*shell/],
    ['a configuration file', ['etcd', '--config-file=/etc/etcd.yaml'], /configuration file \/etc\/etcd\.yaml/],
  ])('%s: tried while nothing is stopped', async (_what, command, why) => {
    put('/etc/kubernetes/manifests/etcd.yaml', manifest(...command));
    const { etcdFlagsFixed } = await look({ host: 'static-pod', source: '/etc/kubernetes/manifests/etcd.yaml' });
    expect(etcdFlagsFixed).toEqual(why && expect.stringMatching(why));
  });

  test('a unit with flags in its command line', async () => {
    const { etcdFlagsFixed } = await look({ host: 'systemd', source: '/etc/systemd/system/etcd.service' });
    expect(etcdFlagsFixed).toBe('etcd.service has its flags on its command line');
  });
});

test('mount points with blanks and other odd names', () => {
  expect([...parseMountPoints(mounted('/', '/mnt/a\\040b', '/mnt/\\134x'))]).toEqual(['/', '/mnt/a b', '/mnt/\\x']);
  expect([...parseMountPoints('')]).toEqual([]);
});
