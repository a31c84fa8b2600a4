import { advise, Failure, messageOf, systemErrorCode } from '../../failure.ts';
import { diskAdvice } from '../../system-advice.ts';
import { diskCauseOf, isOutOfSpace } from '../../system-errors.ts';
import { unclassifiedStoreFailure, storeFullFailure } from '../store-failure.ts';

/** Converts a system error to a Failure that names the store. */
export function directoryFailure(url: string, doing: string, thrown: unknown): Failure {
  if (thrown instanceof Failure) return thrown;
  const why = messageOf(thrown);
  const cause = diskCauseOf(thrown);
  if (isOutOfSpace(cause)) return storeFullFailure(url, why, thrown);
  if (cause !== undefined && cause !== 'failing')
    return new Failure({
      reason: 'store-forbidden',
      what: `no permission to ${doing} ${url}`,
      why,
      next:
        cause === 'read-only'
          ? diskAdvice(cause, 'DIR')
          : advise`check its owner and mode: $ ls -ld DIR; check how it is mounted: $ findmnt -T DIR`,
      cause: thrown,
    });
  switch (systemErrorCode(thrown)) {
    case 'ENOENT':
      return directoryMissingFailure(url, undefined, thrown);
    case 'ENOTDIR':
      return new Failure({
        reason: 'store-directory-missing',
        what: `${url} is not a directory`,
        why,
        next: 'name a directory',
        cause: thrown,
      });
    default:
      // EIO, ESTALE and ENOTCONN (a failing disk, a lost network file system) explain themselves.
      return unclassifiedStoreFailure(url, doing, thrown);
  }
}

export function directoryMissingFailure(url: string, missing: string | undefined, cause?: unknown): Failure {
  return new Failure({
    reason: 'store-directory-missing',
    what: `there is no directory for ${url}`,
    why: missing === undefined ? undefined : `${missing} does not exist`,
    next: advise`check that its disk is mounted; then create the missing parent folders: $ mkdir -p DIR`,
    cause,
  });
}
