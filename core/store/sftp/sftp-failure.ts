import { advise, Failure, messageOf } from '../../failure.ts';
import { unclassifiedStoreFailure, storeInterruptedFailure } from '../store-failure.ts';
import { sftpErrorCode } from './sftp-connection.ts';

/** Converts an SFTP error to a Failure. Servers give little detail: most disk errors are just "Failure". */
export function sftpFailure(url: string, doing: string, thrown: unknown, isOpen: boolean): Failure {
  if (thrown instanceof Failure) return thrown;
  const code = sftpErrorCode(thrown);
  const why = messageOf(thrown);
  if (code === 3)
    return new Failure({
      reason: 'store-forbidden',
      what: `no permission to ${doing} ${url}`,
      why,
      next: 'check the owner and mode of that directory, and which user logs in there',
      cause: thrown,
    });
  if (code === 2) return sftpDirectoryMissingFailure(url, thrown);
  if (!isOpen || code === 6 || code === 7) return storeInterruptedFailure(url, doing, why, thrown);
  return unclassifiedStoreFailure(url, doing, thrown);
}

export function sftpDirectoryMissingFailure(url: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'store-directory-missing',
    what: `there is no directory for ${url}`,
    next: advise`create the directory on the server, since only the last folder of a path is created for you; for a path in the home directory, use sftp://USER@HOST/~/DIR`,
    cause,
  });
}
