/**
 * Tells an edit from a chmod, a chown or a new SELinux label. All of them advance a file's ctime. Its mtime is not
 * enough, because `mv` and `cp -p` put other content in place under an old one.
 */
import { stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isSameFile } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readProcStrings } from '../host/proc.ts';
import { ContainerRuntime } from '../runtime/cri.ts';
import { findImageId } from '../runtime/image-id.ts';
import { kubeletContainerLabels, type PodContainerRef } from '../runtime/logs/pod-logs.ts';
import { findRuntimeSocket } from '../runtime/socket.ts';
import type { ConfiguredComponent } from './components.ts';

/** When the file was last written, or moved into its folder. Misses `cp -p`. Undefined if the file is missing. */
export async function lastEditMs(file: string, root: HostFilesystem): Promise<number | undefined> {
  const here = await root.here(file);
  const [own, folder] = await Promise.all([here, dirname(here)].map((path) => stat(path).catch(() => undefined)));
  return own && Math.min(own.ctimeMs, Math.max(own.mtimeMs, folder?.mtimeMs ?? Infinity));
}

interface RunningPod extends PodContainerRef {
  readonly file: string;
  readonly manifest: ConfiguredComponent['manifest'];
  readonly pid: number | undefined;
  readonly startedMs: number;
}

/** Whether the manifest may describe something else than the running container. True when in doubt. */
export async function isEditPending(running: RunningPod, root: HostFilesystem): Promise<boolean> {
  const times = await stat(await root.here(running.file)).catch(() => undefined);
  if (times === undefined) return true;
  if (!(times.ctimeMs > running.startedMs)) return false;
  return times.mtimeMs > running.startedMs || !(await runsAsDescribed(running, root).catch(() => false));
}

/** Compares the arguments, the environment, the mounted folders and the image's version. */
async function runsAsDescribed(running: RunningPod, root: HostFilesystem): Promise<boolean> {
  const { manifest, pid } = running;
  if (manifest === undefined || pid === undefined) return false;
  const { name, argv, environment, hostPath, image = '' } = manifest.container;
  const [words, variables] = await Promise.all([
    readProcStrings(pid, 'cmdline', root),
    readProcStrings(pid, 'environ', root),
  ]);
  if (!isDeepStrictEqual(words.slice(1), argv.slice(1))) return false;
  if (!Object.entries(environment).every((each) => variables.includes(each.join('=')))) return false;
  for (const { mountPath } of manifest.pod.spec.containers.find((each) => each.name === name)?.volumeMounts ?? []) {
    const [onHost, inside] = [hostPath(mountPath), `${await root.here(`/proc/${pid}`)}/root${mountPath}`];
    if (onHost !== undefined && !(await isSameFile(await root.here(onHost), inside))) return false;
  }
  using runtime = new ContainerRuntime(await findRuntimeSocket(root));
  const [newest] = await runtime.containers(kubeletContainerLabels(running));
  const used = (await runtime.containerStatus(newest?.id ?? '')).image?.image ?? image;
  return used === image || (await runtime.imageId(used)) === (await findImageId(image, runtime, root));
}
