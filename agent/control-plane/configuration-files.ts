/** Finds the files that a static pod reads, for the recovery bundle and for the saved known-good configurations. */
import { posix } from 'node:path';
import {
  listAdmissionConfigPaths,
  filePathsInFlagValue,
  isConfigurationMount,
} from '../../core/backups/bundle/other-files.ts';
import { Failure, messageOf, systemErrorCode } from '../../core/base/errors/failure.ts';
import { parseFlagsToMap } from '../config-files/flags.ts';
import type { PodContainer } from '../config-files/static-manifest.ts';
import type { HostFilesystem } from '../host/fs/root.ts';

export const maxConfigurationFiles = 5_000;
const maxDepth = 16;

/** The existing host files that a container names or mounts. `withFolders` adds the contents of mounted folders. */
export async function listContainerConfigFiles(
  container: PodContainer,
  root: HostFilesystem,
  {
    withFolders,
    onOmitted = () => undefined,
  }: { readonly withFolders: boolean; readonly onOmitted?: (path: string, why: string) => void },
): Promise<string[]> {
  const paths = new Set<string>();
  const mounts = container.mountedHostPaths.filter(isConfigurationMount);
  for (const path of [...mounts, ...(await pathsOfContainer(container, root)).files]) {
    if ((await fileTypeOf(root, path)) === 'file') paths.add(path);
    else if (withFolders && mounts.includes(path)) {
      await walkConfigurationFiles(root, path, { paths, onOmitted, depth: 0 });
    }
  }
  return [...paths];
}

/** The host files and folders referenced by a container's flags or by its admission configuration. */
export async function pathsOfContainer(
  { argv, hostPath }: PodContainer,
  root: HostFilesystem,
): Promise<{ readonly files: string[]; readonly folders: string[] }> {
  const flags = parseFlagsToMap(argv[0]?.startsWith('-') === true ? argv : argv.slice(1));
  const flagFiles = [...flags].flatMap(([flag, value]) => filePathsInFlagValue(flag, value));
  const admissionConfigFile = flags.get('admission-control-config-file');
  const readContainerFile = async (containerPath: string) => {
    const path = hostPath(containerPath);
    // An unreadable file is reported when it is collected.
    return path === undefined ? undefined : await root.readTextIfExists(path).catch(() => undefined);
  };
  const { files = [], folders = [] } =
    admissionConfigFile === undefined ? {} : await listAdmissionConfigPaths(admissionConfigFile, readContainerFile);
  const toHostPath = (containerPath: string) => hostPath(containerPath) ?? [];
  return { files: [...flagFiles, ...files].flatMap(toHostPath), folders: folders.flatMap(toHostPath) };
}

export async function walkConfigurationFiles(
  root: HostFilesystem,
  folder: string,
  { paths, onOmitted, depth }: { paths: Set<string>; onOmitted: (path: string, why: string) => void; depth: number },
): Promise<void> {
  let names: readonly string[] | undefined;
  try {
    names = await root.namesIn(folder);
  } catch (error) {
    onOmitted(folder, messageOf(error));
    return;
  }
  for (const name of names ?? []) {
    const path = posix.join(folder, name);
    const kind = await fileTypeOf(root, path);
    if (paths.size > maxConfigurationFiles) return;
    if (kind === 'file') paths.add(path);
    else if (kind === 'folder' && depth < maxDepth) {
      await walkConfigurationFiles(root, path, { paths, onOmitted, depth: depth + 1 });
    } else if (kind !== 'missing') {
      onOmitted(path, kind === 'folder' ? 'its folder is nested too deeply' : 'it is neither a file nor a folder');
    }
  }
}

/** Follows symlinks, within the host's root. */
export async function fileTypeOf(root: HostFilesystem, path: string): Promise<'file' | 'folder' | 'other' | 'missing'> {
  try {
    const stats = await root.stat(path);
    if (stats.isFile()) return 'file';
    return stats.isDirectory() ? 'folder' : 'other';
  } catch (error) {
    if (isFileNotFoundError(error)) return 'missing';
    // Treat the path as a file, so that the caller tries to read it and reports the error.
    return 'file';
  }
}

export function isFileNotFoundError(error: unknown): boolean {
  return systemErrorCode(error) === 'ENOENT' || (error instanceof Failure && error.reason === 'host-file-missing');
}
