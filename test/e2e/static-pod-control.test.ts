/**
 * Stops and starts a static pod with a node's real kubelet and containerd, to test what the kubelet remembers about a
 * stopped pod.
 */
import { watch } from 'node:fs';
import { rename } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { StaticPodControl } from '../../agent/control/static-pod-control.ts';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { ContainerRuntime } from '../../agent/runtime/cri.ts';
import { findRuntimeSocket } from '../../agent/runtime/socket.ts';
import { initOf } from '../lab/machine.ts';
import { openStage, type Stage } from './stage.ts';

const node = 'cp3';
const graceSeconds = 2;
const caseMs = 300_000;
jest.setTimeout(caseMs);
/** The kubelet's initial restart back-off. */
const backOffMs = 10_000;
const file = '/etc/kubernetes/manifests/kube-scheduler.yaml';
const pod = {
  by: 'static-pod' as const,
  component: 'kube-scheduler',
  file,
  aside: '/etc/kubernetes/kube-scheduler.aside',
  namespace: 'kube-system',
  pod: `kube-scheduler-${node}`,
  container: 'kube-scheduler',
};
const labels = { 'io.kubernetes.pod.name': pod.pod, 'io.kubernetes.container.name': pod.container };

describe('a static pod', () => {
  let stage: Stage;
  let root: HostFilesystem;
  let control: StaticPodControl;
  const ranOnHost: string[] = [];
  const said: string[] = [];
  const options = { signal: new AbortController().signal, progress: (text: string) => void said.push(text) };

  beforeAll(async () => {
    stage = await openStage({ installed: false });
    const found = stage.lab.nodes.find(({ name }) => name === node);
    if (found === undefined) throw new Error(`no ${node}`);
    // The root as the node's agent sees it, including sockets.
    root = new HostFilesystem(`/proc/${(await initOf(found)) ?? ''}/root`);
    control = new StaticPodControl(pod, {
      node,
      root,
      processDirectory: undefined,
      run: (argv) => {
        ranOnHost.push(argv.join(' '));
        return stage.shell(node, argv.join(' '));
      },
    });
  }, caseMs);
  afterAll(async () => {
    await stage.shell(node, 'systemctl start kubelet').catch(() => undefined);
    await rename(await root.localPath(pod.aside), await root.localPath(file)).catch(() => undefined);
    await stage.close();
  }, caseMs);

  /**
   * Ignores containers that were created but never ran. The kubelet may create one more in the stopped sandbox, where
   * it can't run and doesn't count as a crash.
   */
  const left = async () => (await containers()).filter(({ state }) => state !== 'created');
  const containers = async () => {
    using runtime = new ContainerRuntime(await findRuntimeSocket(root));
    return await runtime.containers(labels);
  };
  const startedAfterMs = async () => {
    const begunMs = performance.now();
    await control.start(options);
    return performance.now() - begunMs;
  };

  test("can be stopped and started repeatedly without triggering the kubelet's restart back-off", async () => {
    const tookMs: number[] = [];
    for (let round = 1; round <= 4; round += 1) {
      await control.stop(graceSeconds, options);
      expect(await left()).toEqual([]);
      tookMs.push(await startedAfterMs());
    }
    process.stderr.write(`    started after ${tookMs.map((ms) => (ms / 1000).toFixed(1)).join(', ')} s\n`);
    // If the manifest has to be put in place a second time, that adds 5 s. A back-off would add 10 s, then 20 s, then
    // 40 s.
    expect(Math.max(...tookMs)).toBeLessThan(backOffMs);
    expect(ranOnHost).toEqual([]);
  });

  test('stays stopped even if the kubelet was in the middle of syncing it', async () => {
    // The kubelet syncs a pod several times in its first seconds, once a second at most.
    for (let ageMs = 0; ageMs <= 2_500; ageMs += 250) {
      await sleep(ageMs);
      await control.stop(0, options);
      for (const endMs = Date.now() + 1_500; Date.now() < endMs;) {
        expect(await left()).toEqual([]);
        await sleep(50);
      }
      await control.start(options);
    }
  });

  test('if the kubelet ignores a manifest, puts it in place again, and then restarts the kubelet once', async () => {
    await control.stop(graceSeconds, options);
    await stage.shell(node, 'systemctl stop kubelet');
    const seen: string[] = [];
    const folder = await root.localPath('/etc/kubernetes/manifests');
    const watcher = watch(folder, (_, name) => void seen.push(name ?? ''));
    const tookMs = await startedAfterMs();
    watcher.close();
    process.stderr.write(`    with the kubelet stopped: started after ${(tookMs / 1000).toFixed(1)} s\n`);
    // Renaming away and back gives two events with this name.
    expect(seen.filter((name) => name === '.kube-scheduler.yaml.again')).toHaveLength(2);
    expect(ranOnHost).toEqual(['systemctl reset-failed kubelet', 'systemctl restart kubelet']);
    expect(said).toContain('starting kube-scheduler: restarting the kubelet, which has not started it');
    expect((await stage.shell(node, 'ls -A /etc/kubernetes/manifests')).split('\n')).not.toContain(
      '.kube-scheduler.yaml.again',
    );
    expect((await containers()).filter(({ state }) => state === 'running')).toHaveLength(1);
  });

  test('start and stop both find a manifest that a killed agent left under its temporary name', async () => {
    const folder = await root.localPath('/etc/kubernetes/manifests');
    const away = () => rename(join(folder, 'kube-scheduler.yaml'), join(folder, '.kube-scheduler.yaml.again'));
    await away();
    await control.start(options);
    await away();
    await control.stop(graceSeconds, options);
    expect(await left()).toEqual([]);
    expect((await stage.shell(node, `ls ${pod.aside}`)).trim()).toBe(pod.aside);
    await control.start(options);
    expect((await containers()).filter(({ state }) => state === 'running')).toHaveLength(1);
  });
});
