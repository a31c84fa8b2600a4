import { stat } from 'node:fs/promises';
import { isSameFile } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { pathsReadBy } from '../inspect/add-ons.ts';
import { readContainerState } from '../runtime/etcd-container.ts';
import type { ConfiguredComponent } from './components.ts';

/**
 * A kubeconfig that was renewed after the pod's container had read it. Other files don't count, because a restart could
 * then put an untried edit into effect.
 */
export async function findOutdatedKubeconfig(
  { runsAs, manifest }: ConfiguredComponent,
  root: HostFilesystem,
): Promise<string | undefined> {
  if (runsAs.by !== 'static-pod' || manifest === undefined) return undefined;
  const { pod, container } = manifest;
  const { pid, startedAt = '' } = await readContainerState(root, runsAs);
  const mounts = pod.spec.containers.find(({ name }) => name === container.name)?.volumeMounts ?? [];
  for (const file of pathsReadBy(container)) {
    if (!(await root.readText(file).catch(() => '')).includes('client-certificate')) continue;
    const here = await root.here(file);
    if ((await stat(here)).mtimeMs > Date.parse(startedAt)) return file;
    // A file that was moved into place keeps its older time.
    const mount = mounts.find(({ mountPath }) => container.hostPath(mountPath) === file);
    if (pid === undefined || mount === undefined) continue;
    const inside = `${await root.here(`/proc/${pid}`)}/root${mount.mountPath}`;
    if ((await stat(inside)).isFile() && !(await isSameFile(here, inside))) return file;
  }
  return undefined;
}
