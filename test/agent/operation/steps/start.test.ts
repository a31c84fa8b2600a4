/**
 * Tests switching an API server under systemd to new etcd members and back. Uses scratch files; the lab tests cover
 * real systemd.
 */
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { createServer as createListener, type AddressInfo, type Socket } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, jest, test } from '@jest/globals';
import { StaticPodControl } from '../../../../agent/control/static-pod-control.ts';
import { SystemdControl } from '../../../../agent/control/systemd-control.ts';
import { startWorkloadsStep, stopWorkloadsStep } from '../../../../agent/operation/steps/start.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import type { Workload } from '../../../../core/cluster/operation/workload.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { etcdPod } from '../../control/etcd-pod.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const file = '/etc/systemd/system/kube-apiserver.service';
const aside = '/etc/systemd/system/kubectl-etcd/m-2345/kube-apiserver.service';
const [from, to] = ['https://10.0.0.1:2379,https://10.0.0.3:2379', 'https://10.0.0.1:2379,https://10.0.0.2:2379'];
const unit = (servers: string) =>
  `[Service]\nExecStart=/usr/bin/kube-apiserver \\\n  --etcd-servers=${servers} --v=2\n`;
const workload: Workload = {
  by: 'systemd',
  component: 'kube-apiserver',
  unit: 'kube-apiserver.service',
  configuration: { file, aside },
};

test("changes --etcd-servers in the API server's unit and undoes the change, even if every step runs twice", async () => {
  await using host = await scratchRoot({ [file]: unit(from) });
  const run = ([, , property]: readonly string[]) =>
    Promise.resolve(
      property === '--property=ActiveState' ? 'inactive\n' : 'LoadState=loaded\nCanStart=yes\nCanStop=yes\n',
    );
  const parts = { node: 'cp1', root: host.root, run, processDirectory: undefined };
  const context = {
    signal: new AbortController().signal,
    progress: () => undefined,
    operation: 'm-2345',
    ...parts,
    control: (workload: Workload) => new SystemdControl(workload as Extract<Workload, { by: 'systemd' }>, parts),
  } as unknown as ConnectedStepContext;
  const stop: StepOfKind<'stop'> = { kind: 'stop', workloads: [workload], graceSeconds: 2, startsAgain: true };
  const start: StepOfKind<'start'> = { kind: 'start', workloads: [workload], etcdServers: { from, to } };
  const said = () => readFile(join(host.folder, file), 'utf8');

  for (let round = 0; round < 2; round += 1) {
    for (let times = 0; times < 2; times += 1) await stopWorkloadsStep.apply(stop, context);
    expect(await said()).toBe(unit(from));
    for (let times = 0; times < 2; times += 1) await startWorkloadsStep.apply(start, context);
    expect(await said()).toBe(unit(to));
    expect(await readFile(join(host.folder, aside), 'utf8')).toBe(unit(from));
    for (let times = 0; times < 2; times += 1) await startWorkloadsStep.undo(start, context);
    for (let times = 0; times < 2; times += 1) await stopWorkloadsStep.undo(stop, context);
    expect(await said()).toBe(unit(from));
  }
});

test('waits until etcd responds, not just until its port is open', async () => {
  const server = createServer((_, response) => response.writeHead(404).end());
  // Like etcd, accept connections long before responding to them.
  const sockets: Socket[] = [];
  const listener = createListener((socket) => {
    sockets.push(socket);
    if (isServing) server.emit('connection', socket);
  });
  let isServing = false;
  await listenLocally(listener);
  const context = {
    signal: new AbortController().signal,
    progress: () => undefined,
  } as unknown as ConnectedStepContext;
  const servesAt = `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
  let isDone = false;
  const started = startWorkloadsStep
    .apply({ kind: 'start', workloads: [], servesAt }, context)
    .then(() => (isDone = true));
  await sleep(300);
  expect(isDone).toBe(false);
  isServing = true;
  await started;
  listener.close();
  for (const socket of sockets) socket.destroy();
});

test.each([
  ['a member start is complete once the manifest is back', 'u-23456', true],
  ['any other operation fails', 'r-23456', false],
])('if no pod starts, the rollback of %s', async (_, operation, succeeds) => {
  const pod = { ...etcdPod, aside: `/etc/kubernetes/kubectl-etcd/${operation}/etcd.yaml` };
  await using host = await scratchRoot({
    [pod.aside]: 'kind: Pod',
    '/etc/kubernetes/manifests/.keep': '',
    '/var/lib/kubelet/config.yaml': 'containerRuntimeEndpoint: unix:///run/dead.sock',
  });
  const parts = { node: 'cp1', root: host.root, run: () => Promise.resolve(''), processDirectory: undefined };
  const control = () => new StaticPodControl(pod, parts);
  const context = {
    operation,
    control,
    signal: new AbortController().signal,
    progress: () => undefined,
  } as unknown as ConnectedStepContext;
  let nowMs = 0;
  const clock = jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += 50_000));
  const [{ status }] = await Promise.allSettled([
    stopWorkloadsStep.undo({ kind: 'stop', workloads: [pod], graceSeconds: 2, startsAgain: true }, context),
  ]);
  clock.mockRestore();
  expect(status === 'fulfilled').toBe(succeeds);
  expect(await host.root.readText(pod.file)).toBe('kind: Pod');
});

test.each([
  ['refuses to stop etcd if its files were moved after planning', true, true, 'data-detached'],
  ['stops etcd if the plan already allows for its moved files', true, false, 'stopped'],
  ['stops etcd if its files are in place', false, true, 'stopped'],
])('%s', async (_, isDetached, startsAgain, outcome) => {
  const events: unknown[] = [];
  const context = {
    node: 'cp1',
    isEtcdDetached: () => Promise.resolve(isDetached),
    control: () => ({ stop: () => events.push('stopped') }),
  } as unknown as ConnectedStepContext;
  const workloads = [{ by: 'process', component: 'etcd' } as Workload];
  await stopWorkloadsStep
    .apply({ kind: 'stop', workloads, graceSeconds: 1, startsAgain }, context)
    .catch((error: unknown) => events.push((error as { reason: string }).reason));
  expect(events).toEqual([outcome]);
});

test('a draft neither replaces nor deletes the manifest that was set aside', async () => {
  const [file, aside] = ['/etc/kubernetes/manifests/etcd.yaml', '/etc/kubernetes/kubectl-etcd/r-23456/etcd.yaml'];
  const pod = { ...etcdPod, file, aside };
  await using host = await scratchRoot({ [aside]: 'the only copy' });
  const control = new StaticPodControl(pod, { node: 'cp1', root: host.root, run: () => Promise.resolve('') } as never);
  await control.writeDraft('a draft');
  await control.deleteDraft('a draft');
  expect(await host.root.readText(aside)).toBe('the only copy');
});
