import { readlink, realpath } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { Failure, messageOf, systemCode } from '../failure.ts';

/** Where hosts have their programs. */
export const hostSearchPath = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** As many as the kernel follows before it says ELOOP (path_resolution(7)). */
const mostLinks = 40;

/**
 * A host's path without symbolic links, where the host's root is at `root`. A path that does not exist resolves to itself. Not for /proc's magic
 * links. @throws {Failure} `host-path-loop` after 40 links; `host-file-unreadable`.
 */
export async function pathOnHost(root: string, hostPath: string): Promise<string> {
  let ahead = hostPath.split('/').reverse();
  // Few paths have links, and one call tells: where it leads elsewhere, the link may mean something else to the host.
  // Behind a link, `..` is not the folder that the name shows.
  if (!ahead.includes('..')) {
    const asNamed = posix.join('/', hostPath).replace(/(?<=.)\/$/, '');
    const real = await realpath(join(root, asNamed)).catch(() => undefined);
    if (real === join(root, asNamed)) return asNamed;
    if (root === '/' && real !== undefined) return real;
  }
  let at = '/';
  let links = 0;
  /** Below what does not exist there are no links. */
  let isGone = false;
  for (let part = ahead.pop(); part !== undefined; part = ahead.pop()) {
    if (part === '' || part === '.') continue;
    const next = posix.join(at, part);
    const link: string | undefined | null = part === '..' || isGone ? undefined : await linkAt(root, next);
    isGone = part !== '..' && (isGone || link === null);
    if (link === undefined || link === null) {
      at = next;
      continue;
    }
    links += 1;
    if (links > mostLinks) {
      throw new Failure({
        reason: 'host-path-loop',
        what: `cannot follow ${hostPath}`,
        why: `more than ${mostLinks} symbolic links`,
      });
    }
    if (link.startsWith('/')) at = '/';
    ahead = [...ahead, ...link.split('/').reverse()];
  }
  return at;
}

/** Where it leads; undefined for what is no link, null for what is not there. */
async function linkAt(root: string, hostPath: string): Promise<string | undefined | null> {
  try {
    return await readlink(join(root, hostPath));
  } catch (thrown) {
    const code = systemCode(thrown) ?? '';
    if (code === 'ENOENT') return null;
    // EINVAL: there, and no link. ENOTDIR is for whoever opens it to tell.
    if (['EINVAL', 'ENOTDIR'].includes(code)) return undefined;
    throw new Failure({
      reason: 'host-file-unreadable',
      what: `cannot read ${hostPath}`,
      why: messageOf(thrown),
      cause: thrown,
    });
  }
}
