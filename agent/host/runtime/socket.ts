import { Failure } from '../../../core/failure.ts';
import type { HostRoot } from '../fs/root.ts';
import { kubeletSetting } from '../static-pod/kubelet.ts';
import { once } from 'node:events';
import { connect } from 'node:net';

const endpoint = { flag: 'container-runtime-endpoint', field: 'containerRuntimeEndpoint' } as const;
/** Where runtimes listen by default. dockershim comes first: where it exists, it runs the pods, and containerd belongs to Docker. */
const wellKnown = [
  '/var/run/dockershim.sock',
  '/run/containerd/containerd.sock',
  '/run/crio/crio.sock',
  '/var/run/cri-dockerd.sock',
  '/run/k3s/containerd/containerd.sock',
];

/**
 * The socket of the container runtime, as the kubelet was told, even if nothing listens there: any other runtime would report no pods. Else the first
 * usual one that listens. @throws {Failure} `runtime-not-found`.
 */
export async function findRuntimeSocket(root: HostRoot): Promise<string> {
  const told = (await kubeletSetting(root, endpoint))?.replace(/^unix:(?:\/\/)?/, '');
  if (told !== undefined) return await root.here(told);
  for (const candidate of wellKnown) {
    const here = await root.here(candidate);
    // What a runtime that is gone has left stays until the next boot.
    if (await listens(here)) return here;
  }
  throw new Failure({
    reason: 'runtime-not-found',
    what: "cannot find the container runtime's socket",
    why: `the kubelet has none configured, and nothing listens in the usual places: ${wellKnown.join(', ')}`,
    next: 'on the node: systemctl status containerd kubelet',
  });
}

/** Whether somebody listens on the socket: a file alone may be what a dead process has left. */
export async function listens(socketPath: string): Promise<boolean> {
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
