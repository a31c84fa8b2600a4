import { readlink, realpath } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { Failure, messageOf, systemErrorCode } from '../errors/failure.ts';

/** The PATH for host programs: root's on most hosts, and /opt/bin for hosts with a read-only /usr, such as Flatcar. */
export const hostSearchPath = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin';

/** The most symlinks that the kernel follows before it fails with ELOOP (path_resolution(7)). */
const maxLinks = 40;

/**
 * Resolves the symlinks in a host path, with the host's root mounted at `root`. A path that doesn't exist resolves to
 * itself. Not for /proc's magic links.
 * @throws {Failure} `host-path-loop` after 40 links; `host-file-unreadable`.
 */
export async function resolveHostSymlinks(root: string, hostPath: string): Promise<string> {
  let remainingParts = hostPath.split('/').reverse();
  // Fast path: most paths have no links, and one realpath call confirms that. If realpath does find a link, its result
  // may be wrong, because the link may resolve differently on the host. Paths with `..` take the slow path, since `..`
  // after a link isn't the lexical parent.
  if (!remainingParts.includes('..')) {
    const lexicalPath = posix.join('/', hostPath).replace(/(?<=.)\/$/, '');
    const realPath = await realpath(join(root, lexicalPath)).catch(() => undefined);
    if (realPath === join(root, lexicalPath)) return lexicalPath;
    if (root === '/' && realPath !== undefined) return realPath;
  }
  let resolvedPath = '/';
  let linkCount = 0;
  /** Set once a path component is missing. The rest of the path can't contain links then, so we stop checking. */
  let isMissing = false;
  for (let part = remainingParts.pop(); part !== undefined; part = remainingParts.pop()) {
    if (part === '' || part === '.') continue;
    const nextPath = posix.join(resolvedPath, part);
    const linkTarget: string | undefined | null =
      part === '..' || isMissing ? undefined : await readLinkTarget(root, nextPath);
    isMissing = part !== '..' && (isMissing || linkTarget === null);
    if (linkTarget === undefined || linkTarget === null) {
      resolvedPath = nextPath;
      continue;
    }
    linkCount += 1;
    if (linkCount > maxLinks) {
      throw new Failure({
        reason: 'host-path-loop',
        what: `cannot follow ${hostPath}`,
        why: `more than ${maxLinks} symbolic links`,
      });
    }
    if (linkTarget.startsWith('/')) resolvedPath = '/';
    remainingParts = [...remainingParts, ...linkTarget.split('/').reverse()];
  }
  return resolvedPath;
}

/** The link's target; undefined if the path isn't a link, null if it doesn't exist. */
async function readLinkTarget(root: string, hostPath: string): Promise<string | undefined | null> {
  try {
    return await readlink(join(root, hostPath));
  } catch (error) {
    const code = systemErrorCode(error) ?? '';
    if (code === 'ENOENT') return null;
    // EINVAL: it exists but isn't a link. ENOTDIR is reported later, when the file is opened.
    if (['EINVAL', 'ENOTDIR'].includes(code)) return undefined;
    throw new Failure({
      reason: 'host-file-unreadable',
      what: `cannot read ${hostPath}`,
      why: messageOf(error),
      cause: error,
    });
  }
}
