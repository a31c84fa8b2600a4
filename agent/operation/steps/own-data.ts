import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { asFailure } from '../../../core/failure.ts';
import type { OneWayStep } from './step.ts';

/**
 * Gives files in the data directory back to the directory's owner, with permission to use them. The plan records the
 * old owners and modes; there is no undo, because etcd could not start with those.
 */
export const ownDataStep: OneWayStep<'own-data'> = {
  apply: async ({ uid, gid, files }, { root, node }) => {
    for (const { path } of files) {
      try {
        await using file = await open(await root.here(path), constants.O_RDONLY | constants.O_NONBLOCK);
        const found = await file.stat();
        // etcd's user may write to this directory, and must not gain another file through a link.
        if ((await root.canonical(path)) !== path) throw new Error('it is a symbolic link');
        if (!found.isDirectory() && (!found.isFile() || found.nlink > 1))
          throw new Error('it is not a plain file with one name');
        await file.chown(uid, gid);
        await file.chmod((found.mode & 0o777) | (found.isDirectory() ? 0o700 : 0o600));
      } catch (thrown) {
        throw asFailure(thrown, { reason: 'data-owner-not-set', what: `cannot give ${path} to user ${uid}`, node });
      }
    }
  },
};
