/**
 * Runs the agent's real inspections on a machine in memory. Only the edges are replaced: the disk, the network, the
 * container runtime and etcd's API.
 */
import { jest } from '@jest/globals';
import * as childProcess from 'node:child_process';
import * as files from 'node:fs/promises';
import * as net from 'node:net';
import * as os from 'node:os';
import { posix } from 'node:path';
import { memoize } from '../../../core/base/async/once.ts';
import { now } from '../../plugin/diagnosis/inspections.ts';
import { refuse, standIn } from '../simulation/stand-in.ts';
import { databaseOf, kubeadmFiles, kubeadmObjects, manifestOf, mirrorPod, pods } from './kubeadm-node.ts';
import { bootMs, type HostFault, Machine, pids, root } from './machine.ts';
import { type NoiseName, noises } from './noises.ts';

let machine = new Machine(0);

const refused = () => Promise.reject(Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED' }));
const disk = () => machine.files.promises;

async function stat(path: string) {
  const stats = await disk().stat(path);
  const ctimeMs = machine.movedMs.get(path) ?? stats.mtimeMs;
  const owner = { uid: process.getuid?.(), mode: 0o700 };
  return { ...stats, ...owner, ctimeMs, birthtimeMs: stats.mtimeMs, isSymbolicLink: () => false };
}

standIn<typeof files>('node:fs/promises', {
  ...Object.fromEntries(
    Object.keys(files).map((name) => [
      name,
      (...words: unknown[]) =>
        (disk() as unknown as Record<string, (...words: unknown[]) => unknown>)[name]?.(...words) ?? refuse(name),
    ]),
  ),
  constants: files.constants,
  stat,
  lstat: stat,
  realpath: (path: string) => Promise.resolve(path),
  opendir: (path: string) => disk().readdir(path, { withFileTypes: true }),
  mkdtemp: (prefix: string) =>
    disk()
      .mkdir(`${prefix}x`, { recursive: true })
      .then(() => `${prefix}x`),
  utimes: async (path: string) => await disk().writeFile(path, await disk().readFile(path)),
});

// The test must never touch the real machine's programs or network.
standIn('node:child_process', Object.fromEntries(Object.keys(childProcess).map((name) => [name, () => refuse(name)])));
standIn<typeof net>('node:net', {
  ...net,
  connect: () => refuse('a connection'),
  createServer: () => refuse('a server'),
});
standIn<typeof os>('node:os', {
  ...os,
  networkInterfaces: () =>
    Object.fromEntries([...machine.cards].map(([name, cidr]) => [name, [{ cidr, address: cidr.replace(/\/.*/, '') }]])),
});
standIn('node:dgram', {
  createSocket: () => {
    const socket = new net.Socket();
    const connect = () => queueMicrotask(() => socket.emit('connect'));
    return Object.assign(socket, {
      connect,
      address: () => ({ address: machine.addresses[1] }),
      close: () => undefined,
    });
  },
});
// Modules that are already loaded would keep the real disk and network, so the agent gets fresh copies.
jest.resetModules();
const { Failure } = await import('../../../core/base/errors/failure.ts');
const source = await import('../../../core/base/files/source.ts');
standIn<typeof source>('../../../core/base/files/source.ts', {
  ...source,
  openFile: async (path: string) => source.inMemorySource(path, Buffer.from(await disk().readFile(path))),
});
// Most machines have the same files, and parsing them again would be a fifth of the test's time.
const yaml = await import('../../../core/base/files/bounded-yaml.ts');
const parseBoundedYaml = memoize(1_000, yaml.parseBoundedYaml);
standIn<typeof yaml>('../../../core/base/files/bounded-yaml.ts', {
  ...yaml,
  parseBoundedYaml,
  parseCachedYaml: parseBoundedYaml,
});
const respond = (url: string | URL) => {
  const status = machine.statusAt(url);
  const body = status === 500 ? '[-]etcd failed: reason withheld' : 'ok';
  return status === undefined
    ? refused()
    : Promise.resolve({ status, body, text: body, destroy: () => ({ statusCode: status }) });
};
standIn('../../../core/base/network/http.ts', { sendRequest: respond, requestText: respond });
standIn('../../../core/cluster/grpc/unary.ts', {});
standIn('../../../core/cluster/etcd/member-client.ts', {
  MemberClient: class {
    status = refused;
    members = refused;
    confirmRead = refused;
    [Symbol.dispose] = () => undefined;
  },
});
const connectionFault = (url: string) =>
  Promise.resolve(
    machine.statusAt(url) === undefined ? { url, result: 'closed', why: 'connect ECONNREFUSED' } : undefined,
  );
standIn('../../../agent/etcd/ask-peer.ts', { connectionFault, probePeer: connectionFault, peerCredentials: refused });
standIn('../../../agent/control-plane/evidence/test-server.ts', {
  testServer: (url: string) => Promise.resolve({ result: machine.statusAt(url) === undefined ? 'refused' : 'passed' }),
});
standIn('../../../agent/inspect/needs/port-holders.ts', {
  findListeningProcesses: (_address: string, port: number) => {
    if (port === machine.fault.takenPort) return Promise.resolve([pids['perl']]);
    return Promise.resolve(port === 6443 && machine.runs('kube-apiserver') ? [pids['kube-apiserver']] : []);
  },
});
standIn('../../../agent/runtime/socket.ts', {
  findRuntimeSocket: () => Promise.resolve('/run/containerd/containerd.sock'),
  isSocketListening: () => Promise.resolve(machine.runs('containerd')),
});

const nanoseconds = (ms: number) => BigInt(ms) * 1_000_000n;
const logOf = (pod: string) => `/var/log/pods/kube-system_${pod}-${machine.name}_1/${pod}/4.log`;

function fromRuntime<Words extends unknown[], Reply>(reply: (...words: Words) => Reply) {
  const why = machine.runs('containerd') ? 'unknown service runtime.v1.RuntimeService' : 'connect ENOENT';
  return (...words: Words) =>
    machine.answers('containerd')
      ? Promise.resolve(reply(...words))
      : Promise.reject(
          new Failure({ reason: 'runtime-unavailable', what: 'the container runtime does not answer', why }),
        );
}

class ContainerRuntime {
  version = fromRuntime(() => ({ runtimeName: 'containerd' }));
  cgroupSettings = fromRuntime(() => ({ announcedDriver: 'systemd' }));
  imageId = fromRuntime((image: string) =>
    image.includes(machine.fault.missingImage ?? '?') ? undefined : 'sha256:1',
  );
  imageFolder = fromRuntime(() => undefined);
  podSandboxes = fromRuntime(() => []);
  containers = fromRuntime(({ 'io.kubernetes.container.name': id = '' }: Record<string, string>) => {
    const isRunning = machine.runs(id);
    if (!pods.some((pod) => pod === id) || (!isRunning && machine.errorOf(id) === undefined)) return [];
    return [{ id, metadata: { attempt: isRunning ? 0 : 4 }, state: isRunning ? 'running' : 'exited', createdAt: 0n }];
  });
  containerStatus = fromRuntime((id: string) => ({
    ...(machine.runs(id)
      ? { state: 'running', pid: 99, startedAt: nanoseconds(machine.startedMs), finishedAt: 0n, exitCode: 0 }
      : { state: 'exited', startedAt: nanoseconds(now - 30_000), finishedAt: nanoseconds(now - 29_000), exitCode: 1 }),
    reason: '',
    message: '',
    logPath: logOf(id),
  }));
  [Symbol.dispose] = () => undefined;
}
standIn('../../../agent/runtime/cri.ts', {
  ContainerRuntime,
  openRuntime: () => Promise.resolve(new ContainerRuntime()),
});
const listeners = await import('../../../agent/inspect/needs/listeners.ts');
standIn<typeof listeners>('../../../agent/inspect/needs/listeners.ts', {
  ...listeners,
  isAddressMissing: (address: string) => Promise.resolve(![...machine.addresses, '0.0.0.0'].includes(address)),
});
// The disasters say what is wrong with the certificates, and parsing them for every machine would be slow.
const reading = await import('../../../agent/config-files/read-certificates.ts');
standIn<typeof reading>('../../../agent/config-files/read-certificates.ts', {
  ...reading,
  certificateLocations: () => Promise.resolve([]),
});
standIn('../../../agent/api-server/control-plane-certificates.ts', {
  controlPlaneCertificates: () => Promise.resolve([]),
});
standIn('../../../agent/inspect/shared-keys.ts', { inspectSharedKeys: () => Promise.resolve(undefined) });
const sending = await import('../../../agent/api-server/send-request.ts');
standIn<typeof sending>('../../../agent/api-server/send-request.ts', {
  ...sending,
  checkReadiness: ({ url }: { readonly url: string }) => respond(url),
});
standIn('../../../agent/api-server/compare-cache.ts', { compareCacheWithEtcd: refused });
standIn('../../../agent/api-server/kubernetes-client.ts', { createKubernetesClient: () => undefined });

const { findComponents } = await import('../../../agent/control-plane/components.ts');
const { collectEvidence } = await import('../../../agent/control-plane/evidence/collect.ts');
const { inspectControlPlane } = await import('../../../agent/control-plane/inspect-control-plane.ts');
const { compareConfiguration } = await import('../../../agent/control-plane/references/compare-files.ts');
const { saveKnownGoodConfig } = await import('../../../agent/control-plane/save-known-good.ts');
const { HostFilesystem } = await import('../../../agent/host/fs/root.ts');
const { inspectMemberData } = await import('../../../agent/inspect/inspect-data.ts');
const { inspectNode } = await import('../../../agent/inspect/inspect-node.ts');
const { createLocalEtcdAccessor, withCachedEtcd } = await import('../../../agent/setups/local-etcd.ts');

/** What has happened on a machine: first the noise, then the fault. */
export interface MachineStory {
  readonly at: number;
  readonly noise: readonly NoiseName[];
  readonly fault: HostFault;
  readonly hasQuorum: boolean;
  /** False if the agent arrives after the fault, and so remembers no working version of any file. */
  readonly hasAgent: boolean;
}

export type AgentFacts = Awaited<ReturnType<typeof inspect>>;

const minutesAgo = (minutes: number) => jest.setSystemTime(now - minutes * 60_000);

/** Plays the story, and returns what the agent then reports. Needs a fake `Date`. Calls must not overlap. */
export async function factsAfter({ at, noise, fault, hasQuorum, hasAgent }: MachineStory): Promise<AgentFacts> {
  minutesAgo(90 * 24 * 60);
  machine = new Machine(at);
  for (const [path, text] of Object.entries(kubeadmFiles(at))) machine.write(path, text);
  for (const folder of ['/run', '/root', '/var/lib/etcd/member/snap']) machine.files.makeFolder(root + folder);
  const objects = kubeadmObjects(new Date().toISOString());
  const restart = () => {
    jest.setSystemTime((machine.startedMs = Date.now() + 5_000));
    objects.push(...pods.map((pod) => mirrorPod(machine.read(manifestOf(pod)), machine.name)));
  };
  const remember = async () => {
    const host = await newHost();
    for (const component of hasAgent ? await findComponents(host) : []) {
      if (component.fault === undefined) await saveKnownGoodConfig(component, machine.startedMs, host);
    }
  };
  restart();
  minutesAgo(31);
  await remember();

  minutesAgo(30);
  for (const name of noise) noises[name](machine);
  restart();
  minutesAgo(6);
  await remember();

  minutesAgo(5);
  const lease = { spec: { renewTime: new Date().toISOString() } };
  machine.write(
    '/var/lib/etcd/member/snap/db',
    databaseOf([...objects, [`leases/kube-node-lease/${machine.name}`, lease]]),
  );
  fault.edit?.(machine);
  Object.assign(machine, { fault, hasQuorum });
  if (fault.edit !== undefined) machine.startedMs = Date.now() + 5_000;
  minutesAgo(0);
  writeProcessesAndLogs();
  return await inspect();
}

function writeProcessesAndLogs(): void {
  machine.write('/proc/locks', '');
  machine.write('/proc/stat', `btime ${bootMs() / 1000}\n`);
  for (const [program, pid] of Object.entries(pids)) {
    const ticks = pid === 1 ? 0 : (machine.startedMs - bootMs()) / 10;
    machine.write(`/proc/${pid}/stat`, `${pid} (${program}) S ${'0 '.repeat(18)}${ticks}`);
    if (program !== 'kubelet') machine.write(`/proc/${pid}/cmdline`, `${program}\0`);
  }
  for (const pod of pods) {
    const error = machine.errorOf(pod);
    const line = pod === 'etcd' ? JSON.stringify({ level: 'fatal', msg: error }) : `Error: ${error ?? ''}`;
    if (error !== undefined) machine.write(logOf(pod), `${new Date(now - 29_000).toISOString()} stderr F ${line}\n`);
  }
}

async function newHost() {
  // The agent shares cached files among all readers in one turn of the event loop.
  await new Promise((resolve) => setImmediate(resolve));
  return withCachedEtcd({
    node: machine.name,
    root: new HostFilesystem(root).cached(),
    etcd: createLocalEtcdAccessor({ node: machine.name, hostRoot: root, processDirectory: undefined }),
    stateDirectory: posix.join(root, 'var/lib/kubectl-etcd'),
    processDirectory: undefined,
    run: machine.run,
    isHeld: () => Promise.resolve(false),
    retiredManifests: () => Promise.resolve([]),
  });
}

async function inspect() {
  const host = await newHost();
  const [none, empty] = [() => Promise.resolve(undefined), () => Promise.resolve([])];
  const store = { open: none, lastDataReplacement: none, completedMoves: empty, snapshots: empty };
  const dependencies = {
    etcd: host.etcd,
    operations: { ...host, store, heldPods: empty, fenceEnforcer: { fence: undefined } },
    logTracker: { keptStopped: () => undefined, inspect: none, setBack: undefined, lostMount: none },
  };
  const details = await inspectNode(dependencies);
  return {
    details,
    data: details.etcd && (await inspectMemberData(dependencies, true)),
    controlPlane: await inspectControlPlane(host),
    configuration: await compareConfiguration(host),
    evidence: await collectEvidence(host),
  };
}
