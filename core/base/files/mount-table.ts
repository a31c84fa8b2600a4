/** Parses a Linux machine's mount table and /etc/fstab. Does no I/O. */
import { posix } from 'node:path';

export interface Mount {
  readonly device: string;
  /** The directory of the device's file system that is mounted. It isn't `/` for a bind mount. */
  readonly source: string;
  readonly point: string;
}

/** Parses a mountinfo file (proc_pid_mountinfo(5)). */
export function parseMounts(mountinfo: string): Mount[] {
  return mountinfo.split('\n').flatMap((line) => {
    const [device = '', source = '', point] = line.split(' ').slice(2, 5).map(unescapeOctal);
    return point === undefined ? [] : { device, source, point };
  });
}

export function parseMountPoints(mountinfo: string): ReadonlySet<string> {
  return new Set(parseMounts(mountinfo).map(({ point }) => point));
}

/** The mount that holds a path. A later mount hides an earlier one at the same mount point. */
export function findMountOf<Entry extends Pick<Mount, 'point'>>(
  path: string,
  mounts: readonly Entry[],
): Entry | undefined {
  return mounts
    .filter(({ point }) => isWithin(path, point))
    .sort((a, b) => a.point.length - b.point.length)
    .at(-1);
}

/** The mount point that holds `path`, if it has the noexec option. */
export function noexecMountOf(path: string, mountinfo: string): string | undefined {
  const mounts = mountinfo.split('\n').flatMap((line) => {
    const [point, options = ''] = line.split(' ').slice(4, 6);
    return point === undefined ? [] : { point: unescapeOctal(point), options: options.split(',') };
  });
  const mount = findMountOf(path, mounts);
  return mount?.options.includes('noexec') === true ? mount.point : undefined;
}

/** The mount point that holds `path`, if its file system exists only in memory. */
export function memoryMountOf(path: string, mountinfo: string): string | undefined {
  const mounts = mountinfo
    .split('\n')
    .flatMap((line) => parseMounts(line).map(({ point }) => ({ point, isInMemory: / - (?:tmp|ram)fs /.test(line) })));
  const mount = findMountOf(path, mounts);
  return mount?.isInMemory === true ? mount.point : undefined;
}

/** The paths that a file of one mount namespace may have in another. */
export function translatePath(path: string, sourceMounts: readonly Mount[], targetMounts: readonly Mount[]): string[] {
  const mount = findMountOf(path, sourceMounts);
  if (mount === undefined) return [];
  const devicePath = posix.join(mount.source, posix.relative(mount.point, path));
  return targetMounts
    .filter(({ device, source }) => device === mount.device && isWithin(devicePath, source))
    .map(({ source, point }) => posix.join(point, posix.relative(source, devicePath)));
}

function isWithin(path: string, folder: string): boolean {
  return folder === '/' || `${path}/`.startsWith(`${folder}/`);
}

function unescapeOctal(path: string): string {
  return path.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(parseInt(code, 8)));
}

/**
 * Finds the /etc/fstab mount point that should hold a directory, but isn't mounted. Undefined if it is mounted, or if a
 * deeper mount holds the directory.
 */
export function findUnmountedFstabEntry(
  directory: string,
  fstab: string,
  mountPoints: ReadonlySet<string>,
): string | undefined {
  const fstabPoints = fstab.split('\n').flatMap((line) => {
    const [device = '#', point = '', , options = ''] = line.trim().split(/\s+/);
    return device.startsWith('#') || options.split(',').includes('noauto')
      ? []
      : unescapeOctal(point).replace(/\/+$/, '');
  });
  const [deepestMountPoint] = [...fstabPoints, ...mountPoints]
    .filter((point) => point !== '' && `${directory}/`.startsWith(`${point}/`))
    .sort((a, b) => b.length - a.length);
  return mountPoints.size === 0 || deepestMountPoint === undefined || mountPoints.has(deepestMountPoint)
    ? undefined
    : deepestMountPoint;
}
