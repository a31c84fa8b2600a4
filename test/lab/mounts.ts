/** Lists host mounts, and safely removes directory trees that may contain mounts. */
import { readFile, rm } from 'node:fs/promises';
import { attempt } from './command.ts';

/** Returns the mount points at or below a path, innermost first. */
export async function mountsBelow(path: string): Promise<readonly string[]> {
  const table = await readFile('/proc/self/mountinfo', 'utf8');
  const points = table.split('\n').map((line) => (line.split(' ')[4] ?? '').replaceAll('\\040', ' '));
  return points.filter((point) => point === path || point.startsWith(`${path}/`)).reverse();
}

/** Unmounts everything below a path. Busy mounts are unmounted lazily. */
export async function unmountBelow(path: string): Promise<void> {
  for (const point of await mountsBelow(path)) {
    if ((await attempt(['umount', point])).code !== 0) await attempt(['umount', '--lazy', point]);
  }
}

/** Removes a tree without touching mounted file systems: a /proc or /dev left by a crash is unmounted first. */
export async function removeTree(path: string): Promise<void> {
  await unmountBelow(path);
  await rm(path, { recursive: true, force: true });
}
