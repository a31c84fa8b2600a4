/** Finds etcd in a Docker container that neither the kubelet nor a unit started, by reading Docker's state on disk. */
import { posix } from 'node:path';
import * as v from 'valibot';
import { Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { parseEtcdInvocation } from '../config-files/command-line.ts';
import { containerPathToHost } from '../config-files/container-run.ts';
import { parseVariableAssignments } from '../config-files/environment-file.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { readProcessStartTime } from '../host/proc.ts';
import { readLog } from '../runtime/logs/log-file.ts';
import { containerLogDecoder } from '../runtime/logs/log-lines.ts';
import { managedByDistributionRefusal } from './distributions/installer.ts';
import type { EtcdRuntimeDriver, ConfiguredEtcd } from './driver.ts';
import { readConfigFromInvocation } from './read-invocation.ts';

const optionalStringList = v.nullish(v.array(v.string()), []);
/** The fields that we need from a container's config.v2.json. */
const containerConfigSchema = v.object({
  Path: v.string(),
  Args: optionalStringList,
  Name: v.string(),
  LogPath: v.nullish(v.string()),
  State: v.object({ Running: v.boolean(), Pid: v.nullish(v.number()), ExitCode: v.nullish(v.number()) }),
  Config: v.object({
    Env: optionalStringList,
    Image: v.string(),
    WorkingDir: v.nullish(v.string()),
    Labels: v.nullish(v.record(v.string(), v.string()), {}),
  }),
  MountPoints: v.nullish(v.record(v.string(), v.object({ Type: v.string(), Source: v.string() })), {}),
});
type ContainerConfig = v.InferOutput<typeof containerConfigSchema>;

const defaultDataRoot = '/var/lib/docker';
/** Rancher's RKE 1 puts this label on its containers. */
const rkeLabel = 'io.rancher.rke.container.name';

/** The Docker containers that run etcd, running ones first. Excludes the kubelet's containers. */
export async function findDockerEtcds({ root, node }: HostNode): Promise<readonly ConfiguredEtcd[]> {
  const folder = posix.join(await dockerDataRoot(root), 'containers');
  const files = ((await root.namesIn(folder)) ?? []).map((id) => posix.join(folder, id, 'config.v2.json'));
  const containers = await Promise.all(
    files.map(async (file) => ({ file, container: await readContainerConfig(file, root) })),
  );
  return containers
    .flatMap(({ file, container }) => (container !== undefined && isEtcd(container) ? [{ file, container }] : []))
    .sort((a, b) => Number(b.container.State.Running) - Number(a.container.State.Running))
    .map(({ file, container: { Name } }) => ({
      name: Name.slice(1),
      source: file,
      driver: createDockerDriver(file, { root, node }),
    }));
}

/** The host directory in which Docker keeps its images and containers. */
export async function dockerDataRoot(root: HostFilesystem): Promise<string> {
  const text = await root.readTextIfExists('/etc/docker/daemon.json').catch(() => undefined);
  return /"(?:data-root|graph)"\s*:\s*"([^"]+)"/.exec(text ?? '')?.[1] ?? defaultDataRoot;
}

async function readContainerConfig(file: string, root: HostFilesystem): Promise<ContainerConfig | undefined> {
  // The container may have been removed, or this Docker version may use another format.
  return tryDecodeJson(containerConfigSchema, await root.readText(file).catch(() => undefined));
}

function isEtcd({ Path, Args, Config }: ContainerConfig): boolean {
  return parseEtcdInvocation([Path, ...Args]).kind === 'etcd' && Config.Labels['io.kubernetes.pod.name'] === undefined;
}

function createDockerDriver(file: string, { root, node }: HostNode): EtcdRuntimeDriver {
  const containerGoneFailure = () => new Failure({ reason: 'etcd-not-found', what: "etcd's container is gone", node });
  const requireContainerConfig = async () => {
    const container = await readContainerConfig(file, root);
    if (container === undefined) throw containerGoneFailure();
    return container;
  };
  return {
    find: async () => {
      const { Path, Args, Config, MountPoints } = await requireContainerConfig();
      const invocation = parseEtcdInvocation([Path, ...Args], parseVariableAssignments(Config.Env));
      if (invocation.kind !== 'etcd') throw containerGoneFailure();
      const mounts = Object.entries(MountPoints).map(([containerPath, { Type, Source }]) => ({
        containerPath,
        hostPath: Type === 'bind' ? Source : undefined,
      }));
      const { etcd, ...config } = await readConfigFromInvocation({
        root,
        source: file,
        invocation,
        hostPath: (path) => containerPathToHost(mounts, posix.resolve(Config.WorkingDir || '/', path)),
      });
      const isRke = Config.Labels[rkeLabel] !== undefined;
      return {
        ...config,
        etcd: {
          host: 'container',
          source: file,
          ...etcd,
          image: Config.Image,
          ...(isRke ? { managedBy: 'rke1' } : {}),
        },
        obstacles: [isRke ? managedByDistributionRefusal('rke1', node) : noUnitRefusal(file, node)],
      };
    },
    state: async () => {
      const { State } = await requireContainerConfig();
      const start = State.Running && State.Pid ? await readProcessStartTime(root, State.Pid) : undefined;
      if (start !== undefined) return { state: 'running', pid: State.Pid ?? 0, startedAt: start.startedAt };
      return State.Running ? { state: 'unknown' } : { state: 'exited', exitCode: State.ExitCode ?? 0 };
    },
    logs: ({ tailLines, follow, signal }) => {
      const findLogPath = async () => {
        const { LogPath } = await requireContainerConfig();
        if (LogPath) return root.localPath(LogPath);
        throw new Failure({ reason: 'no-log', what: 'Docker keeps no log file for etcd', node });
      };
      return readLog({ newest: findLogPath, decoder: containerLogDecoder, tailLines, follow, signal });
    },
  };
}

function noUnitRefusal(file: string, node: string): Failure {
  return refusalFailure({
    reason: 'host-not-supported',
    what: 'etcd runs in a container that no systemd unit starts',
    node,
    why: `only ${file} records how the container was started, so it cannot be restarted with other flags`,
    next: 'use a systemd unit to run the container',
  });
}
