import { existsSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { dryRunDataSwapStep } from '../../../../agent/operation/steps/exchange.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { catchFailure } from '../../../../core/base/errors/failure.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { kubelet, manifests, pod, runtimeSocket } from '../../control/pod-host.ts';
import { fakeRuntime, type FakeRuntime } from '../../runtime/fake-runtime.ts';

let root = '';
let runtime: FakeRuntime | undefined;
beforeEach(async () => {
  root = temporaryFolder();
  for (const [path, text] of Object.entries(kubelet(`--pod-manifest-path=${manifests}`))) put(path, text);
  runtime = await fakeRuntime(join(root, runtimeSocket), 'v1', { ListPodSandbox: { items: [pod] } });
  put('/etcd/member/snap/db', 'db');
  put('/etc/kubernetes/manifests/etcd.yaml', 'apiVersion: v1\nkind: Pod\n');
});
afterEach(async () => runtime?.[Symbol.asyncDispose]());

const put = (path: string, text: string) => putFile(join(root, path), text);

const context = () =>
  ({
    node: 'n1',
    operation: 'r-2345',
    root: new HostFilesystem(root),
    stateDirectory: root,
  }) as Partial<StepContext> as StepContext;
const step = (besideData: string): StepOfKind<'rehearse'> => ({
  kind: 'rehearse',
  places: { dataDir: '/etcd', besideData },
  workloads: [
    {
      by: 'static-pod',
      component: 'kube-apiserver',
      file: '/etc/kubernetes/manifests/etcd.yaml',
      aside: '/etc/kubernetes/kubectl-etcd/r-2345/etcd.yaml',
      namespace: 'kube-system',
      pod: 'a-n1',
      container: 'a',
    },
  ],
});

/** All paths except those on the other file system. */
const everything = () =>
  readdirSync(root, { recursive: true })
    .map(String)
    .filter((path) => !path.startsWith('other'))
    .sort();

test('the rehearsal tries each file move, and leaves nothing in the directories that etcd and the kubelet watch', async () => {
  const before = everything();
  await dryRunDataSwapStep.apply(step('/etcd-kubectl-etcd/r-2345'), context());
  for (const watched of ['etcd', 'etc/kubernetes/manifests']) expect(readdirSync(join(root, watched))).toHaveLength(1);
  await dryRunDataSwapStep.undo(step('/etcd-kubectl-etcd/r-2345'), context());
  expect(everything()).toEqual(before);
});

test('detects a missing container runtime before any manifest is moved', async () => {
  const before = everything();
  await runtime?.[Symbol.asyncDispose]();
  await expect(dryRunDataSwapStep.apply(step('/etcd-kubectl-etcd/r-2345'), context())).rejects.toMatchObject({
    reason: 'runtime-not-found',
  });
  expect(everything()).toEqual(before.filter((path) => !path.endsWith('.sock')));
});

test('undo deletes the probe files of a killed rehearsal', async () => {
  const before = everything();
  put('/etc/kubernetes/manifests/.kubectl-etcd-r-2345.probe', '');
  put('/etcd-kubectl-etcd/r-2345/.kubectl-etcd-r-2345.probe', '');
  await dryRunDataSwapStep.undo(step('/etcd-kubectl-etcd/r-2345'), context());
  expect(everything()).toEqual(before);
});

test("undo keeps old data in the operation's directory", async () => {
  put('/etcd-kubectl-etcd/r-2345/old/member/snap/db', 'old db');
  await dryRunDataSwapStep.undo(step('/etcd-kubectl-etcd/r-2345'), context());
  expect(existsSync(join(root, 'etcd-kubectl-etcd/r-2345/old/member/snap/db'))).toBe(true);
});

test('reports a move across file systems before anything is stopped', async () => {
  if (!existsSync('/dev/shm')) throw new Error('this test wants a second file system');
  const other = mkdtempSync('/dev/shm/rehearse-');
  try {
    // Simulates a mount: the same path leads to another file system.
    const onHost = new HostFilesystem('/');
    symlinkSync(other, join(root, 'beside'));
    const places = { dataDir: join(root, 'etcd'), besideData: join(root, 'beside/r-2345') };
    const apart = { ...step(''), places, workloads: [] };
    await expect(dryRunDataSwapStep.apply(apart, { ...context(), root: onHost })).rejects.toMatchObject({
      reason: 'cannot-move',
      why: 'they are on different file systems, mounts or subvolumes',
    });
    expect(readdirSync(join(root, 'etcd'))).toEqual(['member']);
  } finally {
    rmSync(other, { recursive: true });
  }
});

test.each([
  ['accepts --force-new-cluster in the environment file that it edits', 'ETCD_FORCE_NEW_CLUSTER=true\n', undefined],
  ['refuses --force-new-cluster that is set elsewhere in the unit', 'ETCD_NAME=n1\n', 'setting-not-editable'],
])('the rehearsal %s', async (_, text, reason) => {
  put('/etc/etcd.env', text);
  const configuration = { file: '/etc/etcd.env', aside: '/etc/kubectl-etcd/r-2345/etcd.env' };
  const rehearsal: StepOfKind<'rehearse'> = {
    ...step('/etcd-kubectl-etcd/r-2345'),
    workloads: [{ by: 'systemd', component: 'etcd', unit: 'etcd.service', configuration }],
    etcdFlags: { 'force-new-cluster': null },
  };
  const forced = {
    ...context(),
    run: () => Promise.resolve('LoadState=loaded\nCanStart=yes\nCanStop=yes\n'),
    findEtcd: () =>
      Promise.resolve({ source: '/etc/systemd/system/etcd.service', initial: { forcesNewCluster: true } }),
  } as unknown as StepContext;
  const refusal = await catchFailure(dryRunDataSwapStep.apply(rehearsal, forced).then(() => undefined));
  expect(refusal?.reason).toBe(reason);
});
