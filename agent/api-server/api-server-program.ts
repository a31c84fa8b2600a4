import { copyFile, mkdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { advise, Failure } from '../../core/failure.ts';
import { SerialQueue } from '../../core/serial-queue.ts';
import type { EtcdOptions } from '../config-files/flags.ts';
import { findContainerByProgram } from '../config-files/static-manifest.ts';
import { pathExists, fsyncPath } from '../host/fs/durable.ts';
import type { HostNode } from '../host/fs/root.ts';
import { listAllPids, pidsOfUnit, readProcStrings } from '../host/proc.ts';
import { readContainerState } from '../runtime/etcd-container.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { apiServerUnitOn, apiServerFlagsOf } from './api-server.ts';

const program = 'kube-apiserver';
/** Relative to the state directory: the copy of the program, and the scratch clusters that run it. */
export const apiServerFolder = 'api-server';
export const scratchClustersFolder = 'open';

export interface ApiServerProgram {
  /** The path at which this process can run it. */
  readonly path: string;
  /** The flags of the node's real API server. */
  readonly flags: EtcdOptions;
  /** Maps a path in those flags to the host. Undefined if it exists only in the container. */
  readonly hostPath: (path: string) => string | undefined;
}

export interface ApiServerSearchOptions extends HostNode {
  readonly stateDirectory: string;
  /** Local mode only: etcd's client URL. In that mode the API server is a plain process. */
  readonly localEtcdUrl?: string | undefined;
}

/**
 * Finds the node's own kube-apiserver. On a real node, trusts only the static pod and the unit, because the agent runs
 * the program as root and any user can give a process that name. A static pod's binary is copied out of its container,
 * so that it stays available while the API server is down.
 * @throws {Failure} `no-api-server-program`.
 */
export async function findApiServerProgram(search: ApiServerSearchOptions): Promise<ApiServerProgram> {
  const { localEtcdUrl, node } = search;
  const found =
    localEtcdUrl === undefined
      ? ((await ofStaticPod(search)) ?? (await ofUnit(search)))
      : await ofProcess(localEtcdUrl, search);
  if (found !== undefined && (await pathExists(found.path))) return found;
  throw new Failure({
    reason: 'no-api-server-program',
    what: 'there is no kube-apiserver program on this node',
    node,
    why: found
      ? 'the agent copies the program from a running API server, and none has run here since the agent was installed'
      : 'no static pod or systemd unit runs one',
    next: advise`use a node that runs an API server; or read objects without one: $ kubectl etcd snapshot get SNAPSHOT RESOURCE NAME`,
  });
}

async function ofStaticPod({
  root,
  node,
  stateDirectory,
}: ApiServerSearchOptions): Promise<ApiServerProgram | undefined> {
  const pods = (await readManifests(root))?.pods ?? [];
  const [container] = pods.flatMap(({ pod }) => findContainerByProgram(pod, program, node) ?? []);
  if (container === undefined) return undefined;
  const { namespace, podName, name, argv, hostPath } = container;
  const { pid } = await readContainerState(root, { namespace, pod: `${podName}-${node}`, container: name });
  const folder = join(stateDirectory, apiServerFolder);
  if (pid !== undefined) {
    // The container's first process may be a logging wrapper, so check its children too.
    const children = (await root.readTextIfThere(`/proc/${pid}/task/${pid}/children`))?.split(' ') ?? [];
    const running = await executableAmong([pid, ...children.map(Number)], { root, node });
    if (running !== undefined) await copying.run(() => keepCopy(running, folder));
  }
  return { path: join(folder, program), flags: apiServerFlagsOf(argv), hostPath };
}

const copying = new SerialQueue();

async function keepCopy(executable: string, folder: string): Promise<void> {
  const { size, mtimeMs } = await stat(executable);
  const [stamp, stampFile, part] = [`${size} ${mtimeMs}\n`, join(folder, 'copied'), join(folder, 'part')];
  if (stamp === (await readFile(stampFile, 'utf8').catch(() => ''))) return;
  await mkdir(folder, { recursive: true, mode: 0o700 });
  try {
    await copyFile(executable, part);
    await fsyncPath(part);
    await rename(part, join(folder, program));
    await writeFile(stampFile, stamp);
  } finally {
    await rm(part, { force: true });
  }
}

async function ofUnit({ root, node }: HostNode): Promise<ApiServerProgram | undefined> {
  const name = await apiServerUnitOn(root);
  const unit = await findSystemdUnitFile(root, name);
  const service = unit === undefined ? undefined : await readSystemdService(unit, { root, node });
  if (service === undefined) return undefined;
  const { argv, workingDirectory } = service;
  const hostPath = (path: string) => posix.resolve(workingDirectory, path);
  const named = argv.findLast((word) => word.startsWith('/') && posix.basename(word) === program);
  const running = await executableAmong(await pidsOfUnit(name, root), { root, node });
  return {
    path: running ?? (await root.here(named ?? `/usr/local/bin/${program}`)),
    flags: apiServerFlagsOf(argv),
    hostPath,
  };
}

async function ofProcess(etcdUrl: string, { root, node }: HostNode): Promise<ApiServerProgram | undefined> {
  for (const pid of await listAllPids(root)) {
    const path = await executableAmong([pid], { root, node });
    if (path === undefined || (await stat(posix.dirname(path)).catch(() => undefined))?.uid !== process.getuid?.())
      continue;
    const flags = apiServerFlagsOf(await readProcStrings(pid, 'cmdline', root));
    if (flags.get('etcd-servers')?.split(',').includes(etcdUrl) === true)
      return { path, flags, hostPath: (file) => posix.resolve(`/proc/${pid}/cwd`, file) };
  }
  return undefined;
}

async function executableAmong(pids: readonly number[], { root }: HostNode): Promise<string | undefined> {
  for (const pid of pids) {
    const [first = ''] = await readProcStrings(pid, 'cmdline', root);
    if (posix.basename(first) === program) return join(await root.here(`/proc/${pid}`), 'exe');
  }
  return undefined;
}
