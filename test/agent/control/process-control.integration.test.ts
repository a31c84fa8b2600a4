/** Tests stopping and starting a real etcd in local mode, and the safeguard snapshot. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { createEtcdFlagEditor } from '../../../agent/control/etcd-configuration.ts';
import { ProcessControl } from '../../../agent/control/process-control.ts';
import { findLockHolderPid } from '../../../agent/host/fs/lock-holder.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { safetySnapshotStep } from '../../../agent/operation/steps/safeguard.ts';
import type { ConnectedStepContext } from '../../../agent/operation/steps/step.ts';
import type { EtcdProcessSpec } from '../../../agent/setups/process.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { verifySnapshot } from '../../../core/data/snapshot/verify.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const control = new ProcessControl(work, 'n1');
const said: string[] = [];
const options = { signal: AbortSignal.timeout(60_000), progress: (text: string) => void said.push(text) };
let bin = '';
let clientUrl = '';

const described = () => JSON.parse(readFileSync(join(work, 'etcd.json'), 'utf8')) as EtcdProcessSpec;
const pid = () => described().process?.pid ?? 0;
const etcdctl = (...words: string[]) =>
  execFileSync(join(bin, 'etcdctl'), [`--endpoints=${clientUrl}`, ...words], { encoding: 'utf8', stdio: 'pipe' });

async function untilAnswers(): Promise<void> {
  const endMs = Date.now() + 20_000;
  while (
    !(await fetch(`${clientUrl}/health`).then(
      async (reply) => (await reply.text()).includes('true'),
      () => false,
    ))
  ) {
    if (Date.now() > endMs) throw new Error(readFileSync(join(work, 'etcd.log'), 'utf8').slice(-2000));
    await sleep(50);
  }
}

function describeEtcd(...command: string[]): void {
  writeFileSync(join(work, 'etcd.json'), JSON.stringify({ command, logFile: 'etcd.log' }));
}

beforeAll(async () => {
  bin = await directoryOfEtcd();
  clientUrl = `http://127.0.0.1:${await freePort()}`;
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const client = [`--listen-client-urls=${clientUrl}`, `--advertise-client-urls=${clientUrl}`];
  const peer = [
    `--listen-peer-urls=${peerUrl}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--initial-cluster=n1=${peerUrl}`,
  ];
  describeEtcd(join(bin, 'etcd'), '--name=n1', '--data-dir=data', ...client, ...peer);
});
afterAll(() => control.stop(0, options));

test('starts etcd, saves a snapshot, stops it, and restarts it with its data', async () => {
  expect(await control.isRunning()).toBe(false);
  await control.stop(5, options);
  await control.start(options);
  await untilAnswers();
  expect(await control.isRunning()).toBe(true);
  const first = pid();
  await control.start(options);
  expect(pid()).toBe(first);
  etcdctl('put', 'a', 'one');
  expect(await findLockHolderPid(join(work, 'data/member/snap/db'), new HostFilesystem('/'))).toBe(first);

  const folder = join(work, 'operation');
  mkdirSync(folder);
  const context = {
    node: 'n1',
    folder,
    root: new HostFilesystem('/'),
    progress: () => undefined,
    signal: options.signal,
    etcd: () => Promise.resolve({ url: clientUrl, credentials: {} }),
  } as Partial<ConnectedStepContext> as ConnectedStepContext;
  const places = { dataDir: join(work, 'data'), besideData: join(work, 'beside') };
  const step = { kind: 'safeguard', file: 'before.db', places } as const;
  expect(await safetySnapshotStep.apply(step, context)).toMatchObject({ file: 'before.db', revision: 2 });
  expect(readdirSync(folder)).toEqual(['before.db']);
  expect(statSync(join(folder, 'before.db')).mode & 0o777).toBe(0o600);
  await using source = await openFile(join(folder, 'before.db'));
  expect(await verifySnapshot({ source })).toMatchObject({ sound: true, trailer: 'matches' });

  await control.stop(5, options);
  expect(await control.isRunning()).toBe(false);
  expect(await findLockHolderPid(join(work, 'data/member/snap/db'), new HostFilesystem('/'))).toBeUndefined();
  await control.stop(5, options);
  await control.start(options);
  await untilAnswers();
  expect(pid()).not.toBe(first);
  expect(etcdctl('get', 'a')).toBe('a\none\n');
  await control.undoStart(5, options);
  expect(await control.isRunning()).toBe(false);
  expect(said).toEqual(expect.arrayContaining(['starting etcd', 'stopping etcd']));
});

test('kills a process that ignores SIGTERM after the grace period', async () => {
  const ready = join(work, 'ready');
  describeEtcd('/bin/sh', '-c', `trap "" TERM; echo > ${ready}; while :; do sleep 1; done`);
  await control.start(options);
  for (const endMs = Date.now() + 10_000; !readdirSync(work).includes('ready') && Date.now() < endMs;) await sleep(20);
  const begunMs = performance.now();
  await control.stop(1, options);
  expect(performance.now() - begunMs).toBeGreaterThan(1000);
  expect(await control.isRunning()).toBe(false);
});

test("doesn't report a process that exits immediately as running", async () => {
  describeEtcd('/bin/false');
  const started = await control.start(options).then(
    () => 'started',
    (error: unknown) => error,
  );
  // `start` may miss the exit, but `isRunning` must not.
  if (started !== 'started') expect(started).toMatchObject({ reason: 'not-started', node: 'n1' });
  await sleep(100);
  expect(await control.isRunning()).toBe(false);
});

test('applies new flags on start, and restores the old ones on undo', async () => {
  const before = ['sh', '-c', 'exec sleep 60', '--name=n2', '--quota-backend-bytes=9', '--initial-cluster=n1=x'];
  describeEtcd(...before);
  const etcdFlags = { 'initial-cluster-state': 'existing', name: 'n1', 'initial-cluster': null };
  const configuration = createEtcdFlagEditor({ by: 'process', component: 'etcd' });
  const edit = (text: string) => configuration?.withFlags(text, etcdFlags) ?? '';
  const told = [...before.slice(0, 3), '--quota-backend-bytes=9', '--initial-cluster-state=existing', '--name=n1'];
  await control.start({ ...options, edit });
  await control.stop(0, options);
  expect(described().command).toEqual(told);
  // Repeat the step, as after an agent crash.
  await control.start({ ...options, edit });
  await control.undoStart(0, options);
  expect(described().command).toEqual(before);
  expect(await control.isRunning()).toBe(false);
});
