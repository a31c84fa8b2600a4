/**
 * A fenced node in a scratch directory, with a fake kubelet and container runtime: a component runs once its manifest
 * is in place. Creating a new keeper simulates an agent restart.
 * @jest-environment-options {"timeScale": 0.05}
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import type { WorkloadControl } from '../../../agent/control/workload-control.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { discoverNodeWorkloads } from '../../../agent/inspect/workloads.ts';
import { FenceEnforcer } from '../../../agent/operation/fence-enforcer.ts';
import { readManifests } from '../../../agent/runtime/manifest-directory.ts';
import type { FenceRecord } from '../../../core/cluster/access/register.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { until } from '../../support/local/until.ts';

const folder = '/etc/kubernetes/manifests';
const aside = '/etc/kubernetes/kubectl-etcd/r-2345';
const fence: FenceRecord = { node: 'cp3', operation: 'r-2345', at: '2026-11-21T00:00:00.000Z', by: 'anna' };

let root = '';
let ended = new AbortController();
let loop: Promise<void>;
let fences: FenceRecord[] = [];
let enrolled = true;
let isEmpty: () => Promise<boolean>;
let enroll: () => Promise<void>;
let change: () => void = () => undefined;
/** The running components. */
let running = new Set<string>();
/** The component that currently fails to stop. */
let stubborn = '';
/** Called whenever the keeper asks the runtime what is running. */
let whileAsked: () => void = () => undefined;
/** The operations that this node has left. */
let left: string[] = [];

beforeEach(() => {
  root = temporaryFolder();
  for (const component of ['etcd', 'kube-apiserver', 'kube-scheduler']) place(component, component);
  put('/var/lib/etcd/member/snap/db', 'the old data');
  put('/var/lib/kubectl-etcd/.here', '');
  [ended, fences, enrolled, stubborn, left] = [new AbortController(), [], true, '', []];
  whileAsked = () => undefined;
  isEmpty = () => Promise.resolve(false);
  running = new Set(['etcd', 'kube-apiserver', 'kube-scheduler']);
});
afterEach(async () => {
  ended.abort();
  await loop;
});

const put = (path: string, text: string) => putFile(join(root, path), text);

function place(component: string, text: string): void {
  const container = { name: component, image: 'x', command: [component, `--comment=${text}`] };
  const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: component, namespace: 'kube-system' } };
  put(`${folder}/${component}.yaml`, JSON.stringify({ ...manifest, spec: { containers: [container] } }));
  running.add(component);
}

/** Mimics StaticPodControl: moves the manifest first, and fails if a manifest reappeared while another is set aside. */
function control(workload: Workload): WorkloadControl {
  if (workload.by !== 'static-pod') throw new Error('there are static pods alone');
  const [file, kept] = [join(root, workload.file), join(root, workload.aside)];
  const refused = () => Promise.reject(new Error('a fence starts nothing'));
  return {
    isRunning: () => {
      whileAsked();
      return Promise.resolve(running.has(workload.component));
    },
    stop: async () => {
      if (existsSync(file) && existsSync(kept)) throw new Failure({ reason: 'manifest-came-back', what: 'again' });
      mkdirSync(dirname(kept), { recursive: true });
      if (existsSync(file)) renameSync(file, kept);
      if (workload.component === stubborn) throw new Failure({ reason: 'not-stopped', what: 'it does not stop' });
      await sleep(1);
      running.delete(workload.component);
    },
    start: refused,
    undoStart: refused,
    writeDraft: refused,
    deleteDraft: refused,
  };
}

function listen(listener: () => void): void {
  change = listener;
}

function startAgent(): FenceEnforcer {
  ended.abort();
  ended = new AbortController();
  const host = new HostFilesystem(root);
  const keeper = new FenceEnforcer({
    node: 'cp3',
    root: host,
    stateDirectory: join(root, 'var/lib/kubectl-etcd'),
    control,
    fences: {
      ownFences: () => fences,
      isEnrolled: () => enrolled,
      onChange: listen,
      onEnrollment: (task) => void (enroll = task),
      disown: () => Promise.resolve(void (fences = [])),
    },
    isEmptyMachine: () => isEmpty(),
    workloads: async () => discoverNodeWorkloads(await readManifests(host), { root: host, node: 'cp3', others: [] }),
    closeOperation: (operation) => Promise.resolve(void left.push(operation)),
    log: () => undefined,
  });
  loop = keeper.run(ended.signal);
  return keeper;
}

const allStopped = () => until(() => running.size === 0);
const inFolder = (path: string) => (existsSync(join(root, path)) ? readdirSync(join(root, path)).sort() : []);

describe('the fence keeper', () => {
  test("stops nothing on a node that isn't fenced", async () => {
    const keeper = startAgent();
    await sleep(100);
    expect(running.size).toBe(3);
    expect(keeper.keptStopped()).toBeUndefined();
    expect(() => keeper.assertNotFenced()).not.toThrow();
  });

  test("lifts an empty machine's fence before its enrollment ends", async () => {
    isEmpty = () => Promise.resolve(true);
    const keeper = startAgent();
    fences = [fence];
    await enroll();
    expect(() => keeper.assertNotFenced()).not.toThrow();
    expect(keeper.keptStopped()).toBeUndefined();
  });

  test('lifts the fence of a machine that is reset later, and gives no advice to start its old manifests', async () => {
    fences = [fence];
    const keeper = startAgent();
    await allStopped();
    isEmpty = () => Promise.resolve(true);
    await until(() => fences.length === 0);
    expect(keeper.keptStopped()).toBeUndefined();
    expect(inFolder('/var/lib/kubectl-etcd')).not.toContain('fence.json');
  });

  test("enforces the fence if it can't tell whether the machine is empty", async () => {
    isEmpty = () => Promise.reject(new Error('input/output error'));
    fences = [fence];
    startAgent();
    await allStopped();
    expect(fences).toEqual([fence]);
  });

  test('deletes the record that 0.4.0 has left on a reinstalled machine', async () => {
    put('/var/lib/kubectl-etcd/fence.json', JSON.stringify({ operation: 'r-2345', workloads: [], lifted: true }));
    const keeper = startAgent();
    await until(() => !inFolder('/var/lib/kubectl-etcd').includes('fence.json') && keeper.keptStopped() === undefined);
    expect(running.size).toBe(3);
  });

  test('reports the first of two fences, and closes what either has left open', async () => {
    fences = [fence, { ...fence, operation: 'v-6789', at: '2026-11-22T00:00:00.000Z' }];
    const keeper = startAgent();
    await until(() => left.includes('v-6789'));
    expect(left.slice(0, 2)).toEqual(['r-2345', 'v-6789']);
    expect(keeper.fence?.operation).toBe('r-2345');
  });

  test('applies an existing fence at startup: moves the manifests aside and leaves the data alone', async () => {
    fences = [fence];
    const keeper = startAgent();
    await allStopped();
    expect(inFolder(folder)).toEqual([]);
    expect(inFolder(aside)).toEqual(['etcd.yaml', 'kube-apiserver.yaml', 'kube-scheduler.yaml']);
    expect(inFolder('/var/lib')).toEqual(['etcd', 'kubectl-etcd']);
    expect(readFileSync(join(root, 'var/lib/etcd/member/snap/db'), 'utf8')).toBe('the old data');
    expect(keeper.keptStopped()).toMatchObject({ reason: 'node-fenced', node: 'cp3', exit: 5 });
    expect(() => keeper.assertNotFenced()).toThrow(/fenced by operation r-2345/);
    await until(() => left.includes('r-2345'));
    expect((await keeper.movedAside()).map(({ path, inPlaceOf, held }) => [path, inPlaceOf, held])).toEqual(
      ['etcd', 'kube-apiserver', 'kube-scheduler'].map((name) => [
        `${aside}/${name}.yaml`,
        `${folder}/${name}.yaml`,
        true,
      ]),
    );
  });

  // Without the notification, the keeper's next check would be a minute away.
  test('applies a new fence as soon as it is notified', async () => {
    startAgent();
    await sleep(50);
    fences = [fence];
    change();
    await allStopped();
  });

  test('moves a manifest aside again if it reappears, without overwriting the first copy', async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    const original = readFileSync(join(root, aside, 'etcd.yaml'), 'utf8');
    for (const number of [2, 3]) {
      place('etcd', `of kubeadm ${number}`);
      await allStopped();
      expect(readFileSync(join(root, aside, `etcd.yaml.${number}`), 'utf8')).toContain(`of kubeadm ${number}`);
    }
    expect(readFileSync(join(root, aside, 'etcd.yaml'), 'utf8')).toBe(original);
    expect(inFolder(folder)).toEqual([]);
  });

  test('stops a container whose manifest the previous agent moved before it died', async () => {
    fences = [fence];
    stubborn = 'etcd';
    const keeper = startAgent();
    await until(() => !existsSync(join(root, folder, 'etcd.yaml')) && running.size === 1);
    await until(() => keeper.keptStopped()?.what.includes('it does not stop') === true);
    stubborn = '';
    startAgent();
    await allStopped();
  });

  test('stops a component again if it runs without a manifest', async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    running.add('etcd');
    await allStopped();
  });

  test('keeps the node fenced when the access register becomes unreadable', async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    [fences, enrolled] = [[], false];
    running.add('etcd');
    const keeper = startAgent();
    await allStopped();
    expect(keeper.keptStopped()).toMatchObject({ reason: 'node-fenced' });
  });

  test('starts nothing when the fence is lifted, and shows how to put the manifest back for as long as etcd is stopped', async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    place('etcd', 'another');
    await allStopped();
    fences = [];
    const keeper = startAgent();
    await until(() => keeper.keptStopped() !== undefined);
    expect(keeper.keptStopped()).toMatchObject({ reason: 'fence-lifted', node: 'cp3' });
    expect(keeper.keptStopped()?.next).toContain(`mv ${aside}/etcd.yaml ${folder}/etcd.yaml`);
    expect(keeper.keptStopped()?.next).not.toContain('etcd.yaml.2');
    expect(inFolder(folder)).toEqual([]);
    expect(running.size).toBe(0);
    // Unlike a dead agent, the old keeper in this process can still write. Let it finish before starting the next one.
    await until(() => readFileSync(join(root, 'var/lib/kubectl-etcd/fence.json'), 'utf8').includes('"lifted": true'));
    running.add('etcd');
    const later = startAgent();
    await until(() => !existsSync(join(root, 'var/lib/kubectl-etcd/fence.json')));
    await until(() => later.keptStopped() === undefined);
  });

  test('stops warning soon after a rejoin has started etcd', async () => {
    fences = [fence];
    const keeper = startAgent();
    await allStopped();
    fences = [];
    change();
    await until(() => readFileSync(join(root, 'var/lib/kubectl-etcd/fence.json'), 'utf8').includes('"lifted": true'));
    await sleep(50);
    expect(keeper.keptStopped()).toMatchObject({ reason: 'fence-lifted' });
    running.add('etcd');
    await until(() => keeper.keptStopped() === undefined);
  }, 15_000);

  test('lets an uninstall remove the fence record only once the fence is lifted and etcd runs', async () => {
    const kept = join(root, 'var/lib/kubectl-etcd/fence.json');
    const staysAfterAsking = () => keeper.forgetLiftedFence().then(() => existsSync(kept));
    fences = [fence];
    const keeper = startAgent();
    await until(() => left.length > 0);
    running.add('etcd');
    expect(await staysAfterAsking()).toBe(true);
    running.delete('etcd');
    fences = [];
    change();
    await until(() => readFileSync(kept, 'utf8').includes('"lifted": true'));
    await sleep(500);
    expect(await staysAfterAsking()).toBe(true);
    running.add('etcd');
    expect(await staysAfterAsking()).toBe(false);
  });

  test("doesn't stop a newly started etcd if the fence is lifted while the container runtime is being queried", async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    await until(() => left.length > 0);
    whileAsked = () => {
      if (fences.length === 0) return;
      running.add('etcd');
      fences = [];
      change();
    };
    change();
    await until(() => fences.length === 0 && !existsSync(join(root, 'var/lib/kubectl-etcd/fence.json')));
    expect([...running]).toEqual(['etcd']);
  });

  test("doesn't stop a rejoined etcd while a reinstalled agent has no access register yet", async () => {
    const kept = join(root, 'var/lib/kubectl-etcd/fence.json');
    fences = [fence];
    startAgent();
    await allStopped();
    fences = [];
    change();
    await until(() => readFileSync(kept, 'utf8').includes('"lifted": true'));
    place('etcd', 'joined again');
    enrolled = false;
    const anew = startAgent();
    await until(() => !existsSync(kept));
    await sleep(50);
    expect({ running: [...running], placed: inFolder(folder) }).toEqual({ running: ['etcd'], placed: ['etcd.yaml'] });
    await until(() => anew.keptStopped() === undefined);
  });

  test('knows where each manifest was last moved to if a node is fenced again soon after rejoining', async () => {
    fences = [fence];
    startAgent();
    await allStopped();
    fences = [];
    change();
    await until(() => readFileSync(join(root, 'var/lib/kubectl-etcd/fence.json'), 'utf8').includes('"lifted": true'));
    // The scheduler's manifest is not put back.
    for (const component of ['etcd', 'kube-apiserver']) {
      renameSync(join(root, aside, `${component}.yaml`), join(root, folder, `${component}.yaml`));
    }
    fences = [{ ...fence, operation: 'v-6789' }];
    const again = startAgent();
    await until(() => inFolder(folder).length === 0);
    const places = (await again.stoppedWorkloads()).map((each) =>
      each.by === 'static-pod' ? dirname(each.aside) : '',
    );
    expect(places.map((place) => place.split('/').at(-1))).toEqual(['r-2345', 'v-6789', 'v-6789']);
  });
});
