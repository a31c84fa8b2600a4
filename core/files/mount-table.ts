/** Reads what is mounted on a Linux machine, and what should be. Pure. */

/** Takes the fifth field of each line of a mountinfo file, and decodes its octal escapes. */
export function parseMountPoints(mountinfo: string): ReadonlySet<string> {
  return new Set(
    mountinfo
      .split('\n')
      .map((line) => line.split(' ')[4])
      .filter((point) => point !== undefined)
      .map(withoutEscapes),
  );
}

function withoutEscapes(path: string): string {
  return path.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(parseInt(code, 8)));
}

/** The mount point that /etc/fstab has for a directory, if nothing is mounted there or closer to the directory. */
export function findUnmountedFstabEntry(
  directory: string,
  fstab: string,
  mounted: ReadonlySet<string>,
): string | undefined {
  const wanted = fstab.split('\n').flatMap((line) => {
    const [device = '#', point = '', , options = ''] = line.trim().split(/\s+/);
    return device.startsWith('#') || options.split(',').includes('noauto')
      ? []
      : withoutEscapes(point).replace(/\/+$/, '');
  });
  const [closest] = [...wanted, ...mounted]
    .filter((point) => point !== '' && `${directory}/`.startsWith(`${point}/`))
    .sort((one, other) => other.length - one.length);
  return mounted.size === 0 || closest === undefined || mounted.has(closest) ? undefined : closest;
}
