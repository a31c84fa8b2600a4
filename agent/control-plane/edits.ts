/**
 * Distinguishes an edit of a file from a chmod, a chown or a new SELinux label. ctime alone can't, because all of these
 * update it. mtime alone can't either, because `mv` and `cp -p` put new content in place with an old mtime.
 */
import { stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isSameFile } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readProcStrings } from '../host/proc.ts';
import { openRuntime } from '../runtime/cri.ts';
import { findImageId } from '../runtime/image-id.ts';
import { kubeletContainerLabels, type PodContainerRef } from '../runtime/logs/pod-logs.ts';
import type { ConfiguredComponent } from './components.ts';

/** When the file was last written, or moved into its folder. Misses `cp -p`. Undefined if the file is missing. */
export async function lastEditMs(file: string, root: HostFilesystem): Promise<number | undefined> {
  const localPath = await root.localPath(file);
  const [fileStats, folderStats] = await Promise.all(
    [localPath, dirname(localPath)].map((path) => stat(path).catch(() => undefined)),
  );
  return fileStats && Math.min(fileStats.ctimeMs, Math.max(fileStats.mtimeMs, folderStats?.mtimeMs ?? Infinity));
}

interface RunningPod extends PodContainerRef {
  readonly file: string;
  readonly manifest: ConfiguredComponent['manifest'];
  readonly pid: number | undefined;
  readonly startedMs: number;
}

/** Whether the manifest may have changes that the running container doesn't have yet. True when in doubt. */
export async function isEditPending(pod: RunningPod, root: HostFilesystem): Promise<boolean> {
  const stats = await root.stat(pod.file).catch(() => undefined);
  if (stats === undefined) return true;
  if (!(stats.ctimeMs > pod.startedMs)) return false;
  return stats.mtimeMs > pod.startedMs || !(await matchesManifest(pod, root).catch(() => false));
}

/** Whether the running container has the arguments, environment, mounts and image that its manifest specifies. */
async function matchesManifest(pod: RunningPod, root: HostFilesystem): Promise<boolean> {
  const { manifest, pid } = pod;
  if (manifest === undefined || pid === undefined) return false;
  const { name, argv, environment, hostPath, image = '' } = manifest.container;
  const [processArgv, variables] = await Promise.all([
    readProcStrings(pid, 'cmdline', root),
    readProcStrings(pid, 'environ', root),
  ]);
  if (!isDeepStrictEqual(processArgv.slice(1), argv.slice(1))) return false;
  if (!Object.entries(environment).every((entry) => variables.includes(entry.join('=')))) return false;
  for (const { mountPath } of manifest.pod.spec.containers.find((container) => container.name === name)?.volumeMounts ??
    []) {
    const [pathOnHost, pathInContainer] = [
      hostPath(mountPath),
      `${await root.localPath(`/proc/${pid}`)}/root${mountPath}`,
    ];
    if (pathOnHost !== undefined && !(await isSameFile(await root.localPath(pathOnHost), pathInContainer))) {
      return false;
    }
  }
  using runtime = await openRuntime(root);
  const [newestContainer] = await runtime.containers(kubeletContainerLabels(pod));
  const runningImage = (await runtime.containerStatus(newestContainer?.id ?? '')).image?.image ?? image;
  return runningImage === image || (await runtime.imageId(runningImage)) === (await findImageId(image, runtime, root));
}
