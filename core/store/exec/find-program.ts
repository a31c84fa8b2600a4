import { constants } from 'node:fs';
import { access, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { advise, Failure, messageOf, refusalFailure, systemErrorCode } from '../../failure.ts';
import { resolveHostSymlinks } from '../../files/host-path.ts';
import { quotedCommand } from '../../shell.ts';

/**
 * Holds the programs for `exec://NAME`. Only root can write here, so defining a store doesn't let you choose what runs
 * as root on a node.
 */
const execStoreProgramDirectory = '/etc/kubectl-etcd/stores';

/**
 * Returns the host path of a store's program.
 * @throws {Failure} `store-program-missing`; `store-program-unsafe` if another user could replace it.
 */
export async function findExecStoreProgram(
  place: { readonly url: string; readonly program: string },
  {
    hostRoot = '/',
    folder = execStoreProgramDirectory,
  }: { readonly hostRoot?: string | undefined; readonly folder?: string },
): Promise<string> {
  const named = `${folder}/${place.program}`;
  const path = await resolveHostSymlinks(hostRoot, named);
  try {
    await access(join(hostRoot, path), constants.X_OK);
  } catch (cause) {
    throw new Failure({
      reason: 'store-program-missing',
      what: `cannot find the program for ${place.url}`,
      why: systemErrorCode(cause) === 'ENOENT' ? `${named} does not exist` : messageOf(cause),
      next: advise`put the program there, and allow it to run: $ ${`chmod 755 ${quotedCommand`${named}`}`}`,
      cause,
    });
  }
  for (const each of [posix.dirname(named), posix.dirname(path), path]) {
    const { uid, mode } = await stat(join(hostRoot, await resolveHostSymlinks(hostRoot, each)));
    const isOwn = uid === 0 || uid === process.geteuid?.();
    if (isOwn && (mode & 0o022) === 0) continue;
    throw refusalFailure({
      reason: 'store-program-unsafe',
      what: `refusing to run ${named}`,
      why: isOwn ? `others may write to ${each}` : `${each} belongs to user ${uid}, not to root`,
      next: advise`$ chown root ${each}; $ chmod go-w ${each}`,
    });
  }
  return path;
}
