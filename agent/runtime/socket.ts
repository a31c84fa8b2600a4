import { once } from 'node:events';
import { connect } from 'node:net';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readKubeletSetting, ignoreUnreadableConfig } from './kubelet.ts';

const runtimeEndpointSetting = { flag: 'container-runtime-endpoint', field: 'containerRuntimeEndpoint' } as const;
/**
 * The runtimes' default sockets. dockershim comes first, because on a node that has it, the pods run in Docker, and
 * containerd is only Docker's backend.
 */
const wellKnownSockets = [
  '/var/run/dockershim.sock',
  '/run/containerd/containerd.sock',
  '/run/crio/crio.sock',
  '/var/run/cri-dockerd.sock',
  '/run/k3s/containerd/containerd.sock',
];

/**
 * Finds the container runtime's socket. Uses the kubelet's setting even if nothing listens there, because any other
 * runtime would report no pods. Without a setting, uses the first well-known socket that accepts connections.
 * @throws {Failure} `runtime-not-found`.
 */
export function findRuntimeSocket(root: HostFilesystem): Promise<string> {
  return root.once(searchSocket);
}

/** The path on the host of the socket that the kubelet is told to use, if any. */
export async function readConfiguredSocket(root: HostFilesystem): Promise<string | undefined> {
  const endpoint = await readKubeletSetting(root, runtimeEndpointSetting).catch(ignoreUnreadableConfig);
  return endpoint?.replace(/^unix:(?:\/\/)?/, '');
}

/**
 * Chooses the runtime of a machine whose kubelet isn't set up yet: the one that the other nodes use, or else its only one.
 * @returns the socket's path on the host, or the candidates if there isn't exactly one.
 */
export async function chooseSocket(preferred: string | undefined, root: HostFilesystem): Promise<string | string[]> {
  const isListening = async (path: string) => await isSocketListening(await root.localPath(path));
  if (preferred !== undefined && (await isListening(preferred))) return preferred;
  const candidates = [];
  for (const path of wellKnownSockets) if (await isListening(path)) candidates.push(path);
  return candidates.length === 1 ? candidates.join() : candidates;
}

async function searchSocket(root: HostFilesystem): Promise<string> {
  const configuredSocket = await readConfiguredSocket(root);
  if (configuredSocket !== undefined) return await root.localPath(configuredSocket);
  for (const candidate of wellKnownSockets) {
    const localPath = await root.localPath(candidate);
    // Try to connect, because the socket file of an uninstalled runtime remains until the next boot.
    if (await isSocketListening(localPath)) return localPath;
  }
  throw new Failure({
    reason: 'runtime-not-found',
    what: "cannot find the container runtime's socket",
    why: `the kubelet has none configured, and nothing listens in the usual places: ${wellKnownSockets.join(', ')}`,
    next: advise`on the node: $ systemctl status containerd kubelet`,
  });
}

/** Whether the socket accepts connections. The file alone could be left over from a dead process. */
export async function isSocketListening(socketPath: string): Promise<boolean> {
  const socket = connect(socketPath);
  try {
    await once(socket, 'connect');
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
