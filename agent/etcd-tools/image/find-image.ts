import { posix } from 'node:path';
import * as v from 'valibot';
import { Failure, catchFailure } from '../../../core/failure.ts';
import { HostFilesystem } from '../../host/fs/root.ts';
import { ContainerRuntime } from '../../runtime/cri.ts';
import { findImageId, findLastEtcdImageId } from '../../runtime/image-id.ts';
import { findRuntimeSocket } from '../../runtime/socket.ts';
import { dockerDataRoot } from '../../setups/docker.ts';
import { findInContainerd } from './containerd-store.ts';
import { findInCrio } from './crio-store.ts';
import { findInDocker } from './docker-store.ts';
import { fullImageName } from './image-name.ts';
import { imageDigestSchema, digestHexOf, type ImageConfig } from './image-store.ts';
import type { ContainerFilesystem } from './layers.ts';

const usualStores = [
  '/var/lib/containerd',
  '/var/lib/containers/storage',
  '/var/lib/rancher/rke2/agent/containerd',
  '/var/lib/rancher/k3s/agent/containerd',
];

/**
 * Finds an image's files where the container runtime has unpacked them. Only reads, so it needs no container, mount or
 * kubelet, and leaves nothing behind. If the runtime doesn't answer, looks for the name in the usual stores.
 * @returns undefined if the node doesn't have the image as plain directories.
 * @throws {Failure} if no store has the image and one of them couldn't be read.
 */
export async function findImage(image: string, root: HostFilesystem): Promise<ContainerFilesystem | undefined> {
  const { id, folder } = await askRuntime(image, root);
  const docker = await dockerDataRoot(root);
  // Docker reports its store, the others a directory directly inside theirs.
  const reported = folder === undefined ? [] : [folder, posix.dirname(folder)];
  const wanted = { id, name: fullImageName(image) };
  let failure: Failure | undefined;
  for (const store of new Set([...reported, ...usualStores, docker, posix.join(docker, 'containerd/daemon')]))
    for (const search of [findInContainerd, findInCrio, findInDocker]) {
      const found = await catchFailure(search(store, wanted, root));
      if (found instanceof Failure) failure ??= found;
      else if (found !== undefined) {
        const layers = await Promise.all(found.layers.map(async (layer) => new HostFilesystem(await root.here(layer))));
        return { layers, programFolders: programFolders(found.config) };
      }
    }
  if (failure !== undefined) throw failure;
  return undefined;
}

async function askRuntime(
  image: string,
  root: HostFilesystem,
): Promise<{ readonly id?: string | undefined; readonly folder?: string | undefined }> {
  try {
    using runtime = new ContainerRuntime(await findRuntimeSocket(root));
    // CRI-O and dockershim measure their store before they report it, which can time out. The ID is still useful then.
    const [reported, folder] = await Promise.all([
      catchFailure(findImageId(image, runtime, root)).then((id) =>
        typeof id === 'string' ? id : findLastEtcdImageId(image, runtime),
      ),
      runtime.imageFolder().catch(() => undefined),
    ]);
    // CRI-O omits the prefix.
    const id = `sha256:${digestHexOf(reported ?? '')}`;
    return { id: v.is(imageDigestSchema, id) ? id : undefined, folder };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    return {};
  }
}

/** The image's PATH, and the directory of its default command. */
function programFolders({ config: { Env, Entrypoint, Cmd } }: ImageConfig): readonly string[] {
  const path = Env.findLast((variable) => variable.startsWith('PATH='))?.slice('PATH='.length) ?? '';
  const [command = ''] = [...Entrypoint, ...Cmd];
  return [...path.split(':'), posix.dirname(command)].filter((folder) => posix.isAbsolute(folder));
}
