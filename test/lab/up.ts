/** `hack/lab up`: brings the lab up from any state, or explains why it can't. */
import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure, exitCode, messageOf, refusalFailure } from '../../core/base/errors/failure.ts';
import { makeDisk } from './disk.ts';
import { takeDown } from './down.ts';
import { setProbes } from './etcd-probes.ts';
import { makeExternalCluster, readyExternalCluster } from './external-etcd.ts';
import { ailments, untilHealthy, untilScheduling } from './health.ts';
import { describeShape } from './lab-shape.ts';
import type { LabShape } from './lab-shape.ts';
import { withLock } from './lock.ts';
import { makeCluster } from './kubeadm.ts';
import { finishLikeKubespray, layOutLikeKubespray, runningMachinesOf } from './kubespray.ts';
import { onNode } from './machine.ts';
import { machinesOf, possibleMachinesOf } from './machines.ts';
import { plugIn, raiseBridge, refuseAnotherLab } from './network.ts';
import { conditionOf } from './node-condition.ts';
import { parts } from './parts.ts';
import type { Parts } from './parts.ts';
import { say } from './progress.ts';
import { freeze, isKept, readyCluster, thawDisk } from './ready-cluster.ts';
import type { ReadyCluster } from './ready-cluster.ts';
import { startNode } from './start-node.ts';
import { readState, writeState } from './state.ts';
import type { LabState } from './state.ts';
import { apiServerPort, kubeconfigPath, machineLock, nodeNumber, urlOf } from './where.ts';
import type { Node } from './where.ts';
import { addWorker, readyWorkerCluster } from './worker/add-worker.ts';
import { addPodNetwork } from './worker/pod-network.ts';
import { worker, workersOf } from './worker/worker.ts';
import { untilWorkloadsWork } from './worker/workloads.ts';
import type { Kubectl } from './worker/workloads.ts';

/** Brings the lab up. @throws {Failure} `other-lab-up` (refused) if a lab of a different shape is running. */
export async function up(shape: LabShape): Promise<void> {
  await withLock({ path: machineLock, protects: 'the lab' }, () => bringUp(shape));
}

/** Does the slow part of the first `up` on a machine, and leaves no lab running. */
export async function prepare(shape: LabShape): Promise<void> {
  await withLock({ path: machineLock, protects: 'the lab' }, async () => {
    await refuseAnotherLab();
    if ((await readState()) !== undefined) {
      throw refusalFailure({ reason: 'other-lab-up', what: 'a lab is up', next: 'hack/lab down, then prepare again' });
    }
    await templateOf(shape, await parts(shape));
  });
}

async function bringUp(shape: LabShape): Promise<void> {
  await refuseAnotherLab();
  const state = await readState();
  if (state !== undefined) {
    refuseAnotherShape(state, shape);
    if (await isRepaired(state)) return;
    await takeDown();
  }
  const made = await parts(shape);
  const ready = await templateOf(shape, made);
  const nodes = runningMachinesOf(shape);
  const machines = [...nodes, ...workersOf(shape)];
  await writeState({ ...shape, phase: 'starting' });
  await raiseBridge();
  await Promise.all(machines.map((node) => thawDisk(ready, node, made)));
  if (shape.externalEtcd === undefined) await Promise.all(nodes.map((node) => setProbes(node, shape.probes)));
  say(`${machines.length} disks copied from ${ready.path}`);
  if (shape.kubespray === true) await layOutLikeKubespray(ready, nodes);
  await Promise.all(machines.map((node) => start(node, made)));
  if (shape.kubespray === true) await finishLikeKubespray(nodes);
  await untilHealthy(nodes, { timeoutMs: 180_000 });
  say('all API servers and etcd members are healthy');
  await untilScheduling(nodes, { timeoutMs: 60_000 });
  if (shape.worker === true) await untilWorkloadsWork(kubectlOnFirstNode);
  await writeKubeconfig(nodes);
  await writeState({ ...shape, kubernetesVersion: made.kubernetes.version, phase: 'ready' });
  say(`up: ${describeShape(shape)}; to reach the nodes, put hack/closed-network in front of a command`);
}

/** Returns the cached cluster that labs of this shape are copied from, making it the first time. No lab may be up. */
async function templateOf(shape: LabShape, made: Parts): Promise<ReadyCluster> {
  const stacked = await readyCluster(shape, made);
  const plain = shape.externalEtcd === undefined ? stacked : await readyExternalCluster(shape.externalEtcd, stacked);
  if (!(await isKept(plain))) {
    await writeState({ ...shape, phase: 'starting' });
    await makeReadyCluster({ shape, nodes: machinesOf(shape), made });
    await freeze(plain, machinesOf(shape));
    await takeDown();
  }
  return shape.worker === true ? await withWorker(plain, shape, made) : plain;
}

const kubectlOnFirstNode: Kubectl = (argv, options) =>
  onNode(nodeNumber(1), ['kubectl', '--kubeconfig=/etc/kubernetes/admin.conf', ...argv], options);

/** Returns the ready cluster that has a worker, making it from the plain one the first time. */
async function withWorker(plain: ReadyCluster, shape: LabShape, made: Parts): Promise<ReadyCluster> {
  const ready = await readyWorkerCluster(shape, plain);
  if (await isKept(ready)) return ready;
  say(`creating a template cluster with ${describeShape(shape)} (once per machine)`);
  const nodes = machinesOf(shape);
  const machines = [...nodes, worker];
  await writeState({ ...shape, phase: 'starting' });
  await raiseBridge();
  await Promise.all([...nodes.map((node) => thawDisk(plain, node, made)), makeDisk(worker, machines, made)]);
  for (const node of machines) await addPodNetwork(node, machines, made);
  await Promise.all(machines.map((node) => start(node, made)));
  await untilHealthy(nodes, { timeoutMs: 180_000 });
  await addWorker(shape);
  await untilWorkloadsWork(kubectlOnFirstNode);
  await freeze(ready, machines);
  await takeDown();
  return ready;
}

function refuseAnotherShape(state: LabState, shape: LabShape): void {
  if (describeShape(state) === describeShape(shape)) return;
  throw new Failure({
    reason: 'other-lab-up',
    what: `a lab with ${describeShape(state)} is up, not one with ${describeShape(shape)}`,
    next: 'hack/lab down, then up again',
    exit: exitCode.refused,
  });
}

/**
 * Boots any nodes that are off, and returns whether the existing lab is then healthy. A lab that was never ready or
 * doesn't recover holds only test data, so the caller recreates it.
 */
async function isRepaired(state: LabState): Promise<boolean> {
  if (state.phase === 'starting') {
    say('the lab is not ready: recreating it');
    return false;
  }
  const nodes = runningMachinesOf(state);
  const machines = [...nodes, ...workersOf(state)];
  const conditions = await Promise.all(machines.map(async (node) => ({ node, ...(await conditionOf(node)) })));
  const off = conditions.filter(({ init }) => init === undefined).map(({ node }) => node);
  if (off.length === 0 && (await ailments(nodes)).length === 0) {
    say(`already up: ${describeShape(state)}`);
    return true;
  }
  if (conditions.some(({ disk }) => disk !== 'joined')) {
    say('a node was wiped: recreating the lab');
    return false;
  }
  try {
    await Promise.all(machines.map(plugIn));
    if (off.length > 0) {
      const made = await parts(state);
      await raiseBridge();
      await Promise.all(off.map((node) => start(node, made)));
    }
    say('waiting for the existing lab to become healthy');
    await untilHealthy(nodes, { timeoutMs: 90_000 });
    say(`up again: ${describeShape(state)}`);
    return true;
  } catch (error) {
    say(`${messageOf(error)}: recreating the lab`);
    return false;
  }
}

async function makeReadyCluster(options: {
  readonly shape: LabShape;
  readonly nodes: readonly Node[];
  readonly made: Parts;
}): Promise<void> {
  const { shape, nodes, made } = options;
  say(`creating a template cluster with ${describeShape(shape)} (once per machine)`);
  await raiseBridge();
  for (const node of nodes) await makeDisk(node, possibleMachinesOf(shape), made);
  await Promise.all(nodes.map((node) => start(node, made)));
  await (shape.externalEtcd === undefined
    ? makeCluster(nodes, made)
    : makeExternalCluster(shape.externalEtcd, nodeNumber(1), made));
  await untilHealthy(nodes, { timeoutMs: 120_000 });
  await untilScheduling(nodes, { timeoutMs: 60_000 });
}

async function start(node: Node, made: Parts): Promise<void> {
  await startNode(node, made);
  say(`${node.name} booted`);
}

/**
 * Copies kubeadm's kubeconfig, replacing the first node's name, which the host can't resolve, with its address, which
 * the certificate also covers. The file grants full access, hence mode 0600.
 */
async function writeKubeconfig(nodes: readonly Node[]): Promise<void> {
  const [first] = nodes;
  if (first === undefined) return;
  const original = await readFile(join(first.root, 'etc/kubernetes/admin.conf'), 'utf8');
  const content = original.replace(/server: https:\/\/\S+/, `server: ${urlOf(first, apiServerPort)}`);
  await writeFile(`${kubeconfigPath}.part`, content, { mode: 0o600 });
  await rename(`${kubeconfigPath}.part`, kubeconfigPath);
}
