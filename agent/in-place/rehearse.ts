/** Rehearses a new configuration: describes its four pods, and has scratch-control-plane.ts run them out of harm's way. */
import { spawn } from 'node:child_process';
import { addAbortListener, once } from 'node:events';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { advise, Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../core/base/files/bounded-yaml.ts';
import { hostSearchPath } from '../../core/base/files/host-path.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { decodeJson, tryDecodeJson } from '../../core/base/protocol/decode.ts';
import {
  decodeFiles,
  type KubeadmComponent,
  kubeadmComponents,
  rehearsalReply,
  type RehearsalReply,
  rehearsalRequest,
  type RehearsalRequest,
} from '../../core/base/protocol/in-place.ts';
import { scratchClustersFolder } from '../api-server/api-server-program.ts';
import { restoreUploadedSnapshot } from '../backup/open/routes.ts';
import {
  assertMemoryForScratchCluster,
  hideLeaseAlarmAuthBuckets,
  readAgentCommand,
} from '../backup/open/scratch-cluster.ts';
import { parseFlagsToMap } from '../config-files/flags.ts';
import { containersOf, parseManifest } from '../config-files/static-manifest.ts';
import { fileTypeOf } from '../control-plane/configuration-files.ts';
import { portTakenFault } from '../control-plane/taken-ports.ts';
import { findRestoreTool } from '../etcd-tools/find-tool.ts';
import { findImage } from '../etcd-tools/image/find-image.ts';
import { makeFolders } from '../host/fs/paths.ts';
import { listMachineAddresses } from '../host/own-addresses.ts';
import { findListeningProcesses } from '../inspect/needs/port-holders.ts';
import type { InPlaceHost } from './remains.ts';
import type { ScratchControlPlane, ScratchPod } from './scratch-control-plane.ts';

interface Workspace extends InPlaceHost {
  readonly folder: string;
  /** Holds the new files, each below its host path. */
  readonly newFiles: string;
  readonly dataDir: string;
}

/**
 * Nothing that runs here can write to the node's files or use its network, and all of it has ended when this returns.
 * @throws {Failure} if the node is at fault, and not the configuration: `no-memory`, `disk-full`, `port-taken`,
 * `rehearsal-failed`.
 */
export async function rehearse(
  body: AsyncIterable<Buffer>,
  host: InPlaceHost,
  signal: AbortSignal,
): Promise<RehearsalReply> {
  const { node, root, stateDirectory } = host;
  const { line, rest } = await splitFirstLine(body);
  const request = decodeJson(rehearsalRequest, line, { what: 'the request' });
  // An agent empties this folder when it starts, in case it was killed during a rehearsal.
  await makeFolders(join(stateDirectory, scratchClustersFolder));
  const folder = await mkdtemp(join(stateDirectory, scratchClustersFolder, 'rehearsal-'));
  await using _cleanup = { [Symbol.asyncDispose]: () => rm(folder, { recursive: true, force: true }) };
  const workspace = { ...host, folder, newFiles: join(folder, 'files'), dataDir: join(folder, 'kubectl-etcd-data') };
  const { snapshot, etcdVersion: version } = request;
  if (snapshot === undefined) {
    await assertMemoryForScratchCluster(0, host);
    await mkdir(workspace.dataDir, { mode: 0o700 });
  } else {
    const tool = await findRestoreTool({ version, stateDirectory, root });
    const plain = readBlocks(rest, { what: 'the snapshot', node });
    await restoreUploadedSnapshot({ plain, sizeBytes: snapshot.sizeBytes, tool }, { ...workspace, signal });
    await hideLeaseAlarmAuthBuckets(join(workspace.dataDir, 'member/snap/db'));
  }
  for (const [path, bytes] of decodeFiles(request.files)) await writeScratchFile(workspace.newFiles, path, bytes);

  const pods: ScratchPod[] = [];
  for (const component of kubeadmComponents) {
    const pod = await describePod(component, request, workspace);
    if (typeof pod === 'string') return { failed: { component, why: pod } };
    pods.push(pod);
  }
  const addresses = listMachineAddresses().map(({ address }) => address);
  const { administrator } = request;
  return await runIsolated({ pods, addresses, administrator, clusterUid: snapshot?.clusterUid }, workspace, signal);
}

async function splitFirstLine(chunks: AsyncIterable<Buffer>): Promise<{ line: string; rest: AsyncIterable<Buffer> }> {
  const iterator = chunks[Symbol.asyncIterator]();
  const parts: Buffer[] = [];
  for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) {
    parts.push(Buffer.from(next.value));
    if (next.value.includes('\n')) break;
  }
  const start = Buffer.concat(parts);
  const lineLength = start.indexOf('\n') + 1;
  async function* rest(): AsyncGenerator<Buffer, void, undefined> {
    if (start.length > lineLength) yield start.subarray(lineLength);
    yield* { [Symbol.asyncIterator]: () => iterator };
  }
  return { line: start.toString('utf8', 0, lineLength), rest: rest() };
}

async function writeScratchFile(folder: string, path: string, bytes: Buffer | string): Promise<void> {
  // Resolve the path first, so that `..` can't lead out of the folder.
  const file = join(folder, join('/', path));
  await mkdir(dirname(file), { recursive: true });
  await writeFile(file, bytes, { mode: 0o600 });
}

const probeSchema = v.optional(
  v.object({
    httpGet: v.optional(
      v.object({
        scheme: v.optional(v.string(), 'HTTP'),
        host: v.optional(v.string(), '127.0.0.1'),
        port: v.union([v.number(), v.string()]),
        path: v.optional(v.string(), '/'),
      }),
    ),
  }),
);
const hostPathSchema = v.object({ path: v.string(), type: v.optional(v.string()) });
/** The parts of a manifest that `parseManifest` doesn't read. */
const podDetailsSchema = v.object({
  spec: v.object({
    containers: v.array(
      v.object({
        ports: v.optional(v.array(v.object({ name: v.optional(v.string()), containerPort: v.number() })), []),
        startupProbe: probeSchema,
        livenessProbe: probeSchema,
        readinessProbe: probeSchema,
        volumeMounts: v.optional(v.array(v.object({ name: v.string(), mountPath: v.string() })), []),
      }),
    ),
    volumes: v.optional(v.array(v.object({ name: v.string(), hostPath: v.optional(hostPathSchema) })), []),
  }),
});

/** @returns why the kubelet couldn't start the pod, or else how to run its main container. */
async function describePod(
  component: KubeadmComponent,
  { manifests }: RehearsalRequest,
  workspace: Workspace,
): Promise<ScratchPod | string> {
  const { root, node } = workspace;
  const manifest = manifests[component] ?? '';
  const pod = parseManifest(Buffer.from(manifest), `${component}.yaml`);
  const containers = pod === undefined ? [] : containersOf(pod, node);
  const index = containers.findIndex(({ name }) => name === component);
  const { spec } = v.parse(podDetailsSchema, parseBoundedYaml(manifest));
  const [container, details] = [containers[index], spec.containers[index]];
  if (container === undefined || details === undefined) return `its manifest has no container named ${component}`;
  const image = await findImage(container.image ?? '', root);
  if (image === undefined) return `its image ${container.image ?? ''} is not on the node`;
  const flags = parseFlagsToMap(container.argv.slice(1));
  await assertPortFree(component, flags, workspace);

  const mountPoints = join(workspace.folder, `${component}-mount-points`);
  const scratchMounts = [
    { target: '/tmp', sources: [await mkdtemp(join(workspace.folder, 'tmp-'))], isWritable: true },
    ...(component === 'etcd' ? [{ target: '/kubectl-etcd-data', sources: [workspace.dataDir], isWritable: true }] : []),
  ];
  for (const target of ['/proc', '/dev', ...scratchMounts.map((mount) => mount.target)]) {
    await mkdir(join(mountPoints, target), { recursive: true });
  }
  await writeScratchFile(mountPoints, '/etc/hosts', (await root.readTextIfExists('/etc/hosts')) ?? '');
  const mounts: ScratchPod['mounts'][number][] = [];
  for (const { name, mountPath: target } of details.volumeMounts.toSorted(
    (a, b) => a.mountPath.length - b.mountPath.length,
  )) {
    const { type = '' } = spec.volumes.find((volume) => volume.name === name)?.hostPath ?? {};
    const hostPath = container.hostPath(target);
    if (hostPath === undefined) continue;
    const candidates = [join(workspace.newFiles, hostPath), await root.canonical(hostPath)];
    const types = await Promise.all(candidates.map((path) => fileTypeOf(root, path)));
    const sources = candidates.filter((_, candidate) => types[candidate] !== 'missing');
    if (sources.length === 0 && !/^$|OrCreate$/.test(type)) return `it mounts ${hostPath}, which does not exist`;
    const isFolder = (types.find((found) => found !== 'missing') ?? 'folder') === 'folder';
    await (isFolder
      ? mkdir(join(mountPoints, target), { recursive: true })
      : writeScratchFile(mountPoints, target, ''));
    if (sources.length > 0) {
      mounts.push({ target, sources: isFolder ? sources : sources.slice(0, 1), isWritable: false });
    }
  }

  const probes = [details.startupProbe, details.livenessProbe, details.readinessProbe].flatMap((probe) => {
    if (probe?.httpGet === undefined) return [];
    const { scheme, host, port, path } = probe.httpGet;
    const portNumber = details.ports.find(({ name }) => name === port)?.containerPort ?? port;
    return `${scheme.toLowerCase()}://${host.includes(':') ? `[${host}]` : host}:${portNumber}${path}`;
  });
  return {
    component,
    root: join(workspace.folder, `${component}-root`),
    layers: [mountPoints, ...(await Promise.all(image.layers.map((layer) => layer.localPath('/'))))],
    mounts: [...mounts, ...scratchMounts],
    argv: [...container.argv, ...scratchFlags(component, flags)],
    environment: { ...container.environment, PATH: [...image.programFolders, hostSearchPath].join(':') },
    probes: [...new Set(probes)],
    securePort: flags.get('secure-port') ?? String(defaultPorts[component]),
  };
}

const defaultPorts = {
  etcd: 2379,
  'kube-apiserver': 6443,
  'kube-controller-manager': 10_257,
  'kube-scheduler': 10_259,
};

/** The only flags that differ from the real ones. They come last, and so override the manifest's. */
function scratchFlags(component: KubeadmComponent, flags: ReadonlyMap<string, string>): string[] {
  if (component === 'kube-apiserver') return flags.has('audit-log-path') ? ['--audit-log-path=/tmp/audit.log'] : [];
  // Without this flag, the controllers would wait for the old leader's lease to expire.
  if (component !== 'etcd') return ['--leader-elect=false'];
  const peerUrls = flags.get('initial-advertise-peer-urls')?.split(',') ?? [];
  const members = peerUrls.map((url) => `${flags.get('name') ?? 'default'}=${url}`).join();
  return ['--data-dir=/kubectl-etcd-data', '--wal-dir=', `--initial-cluster=${members}`, '--initial-cluster-state=new'];
}

/** A port that the old component holds will be free. The plan's preflight checks etcd's ports. */
async function assertPortFree(
  component: KubeadmComponent,
  flags: ReadonlyMap<string, string>,
  { root, node }: InPlaceHost,
): Promise<void> {
  if (component === 'etcd') return;
  const port = Number(flags.get('secure-port') ?? defaultPorts[component]);
  for (const pid of await findListeningProcesses(flags.get('bind-address') ?? '0.0.0.0', port)) {
    const { program, unit } = await portTakenFault(port, pid, root);
    if (program === component || program === '') continue;
    throw refusalFailure({
      reason: 'port-taken',
      what: `${component} would fail to start: ${program} listens on port ${port}`,
      node,
      next:
        unit === undefined
          ? advise`on ${node}: $ ps -fp ${pid}; stop that process, or move it to another port`
          : advise`on ${node}, unless you need that service: $ systemctl disable --now ${unit}`,
    });
  }
}

async function runIsolated(
  controlPlane: ScratchControlPlane,
  { node }: InPlaceHost,
  signal: AbortSignal,
): Promise<RehearsalReply> {
  const namespaces = ['--net', '--mount', '--pid', '--fork'];
  const child = spawn('unshare', [...namespaces, ...(await readAgentCommand()), 'rehearse'], {
    env: { PATH: hostSearchPath },
  });
  // The process ends when its input closes, and the kernel then kills everything in its PID namespace.
  using _abortListener = addAbortListener(signal, () => child.stdin.destroy());
  child.stdin.on('error', () => undefined).write(`${JSON.stringify(controlPlane)}\n`);
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  signal.throwIfAborted();
  const reply = tryDecodeJson(rehearsalReply, output);
  if (reply !== undefined) return reply;
  throw new Failure({
    reason: 'rehearsal-failed',
    what: 'cannot run a scratch control plane on this node',
    node,
    why: errors.trim().split('\n')[0] || 'it was killed, possibly because memory ran out',
    next: 'the node needs overlayfs, unshare and mount (util-linux), chroot, and ip (iproute2)',
  });
}
