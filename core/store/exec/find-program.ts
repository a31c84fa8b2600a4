import { constants } from 'node:fs';
import { access, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { exitCode, Failure, messageOf, systemCode } from '../../failure.ts';
import { pathOnHost } from '../../files/host-path.ts';
import { shell } from '../../shell.ts';

/** Where the programs of `exec://NAME` are. Only root can put one there, so nobody who defines a store decides what runs as root on a node. */
export const programFolder = '/etc/kubectl-etcd/stores';

/**
 * The program of a store, as the host means its path.
 * @throws {Failure} `store-program-missing`; `store-program-unsafe` where somebody else could exchange it.
 */
export async function findProgram(
  place: { readonly url: string; readonly program: string },
  { hostRoot = '/', folder = programFolder }: { readonly hostRoot?: string | undefined; readonly folder?: string },
): Promise<string> {
  const named = `${folder}/${place.program}`;
  const path = await pathOnHost(hostRoot, named);
  try {
    await access(join(hostRoot, path), constants.X_OK);
  } catch (cause) {
    throw new Failure({
      reason: 'store-program-missing',
      what: `${place.url} has no program here`,
      why: systemCode(cause) === 'ENOENT' ? `${named} does not exist` : messageOf(cause),
      next: `put the program there, and allow it to run: chmod 755 ${shell`${named}`}`,
      cause,
    });
  }
  for (const each of [dirname(named), dirname(path), path]) {
    const { uid, mode } = await stat(join(hostRoot, await pathOnHost(hostRoot, each)));
    const isOwn = uid === 0 || uid === process.geteuid?.();
    if (isOwn && (mode & 0o022) === 0) continue;
    throw new Failure({
      reason: 'store-program-unsafe',
      what: `${named} is not run`,
      why: isOwn ? `others may write to ${each}` : `${each} belongs to user ${uid}, not to root`,
      next: shell`chown root ${each}; chmod go-w ${each}`,
      exit: exitCode.refused,
    });
  }
  return path;
}
