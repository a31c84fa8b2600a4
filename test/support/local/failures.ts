import { Failure } from '../../../core/base/errors/failure.ts';

/** The reason for the failure, or `none` if the work succeeds. */
export async function reasonOf(work: Promise<unknown> | (() => unknown)): Promise<string> {
  try {
    await (typeof work === 'function' ? work() : work);
    return 'none';
  } catch (error) {
    return error instanceof Failure ? error.reason : `not a Failure: ${String(error)}`;
  }
}

/** @throws unless the work throws a Failure. */
export function failureOf(work: () => unknown): Failure {
  try {
    work();
  } catch (error) {
    if (error instanceof Failure) return error;
    throw error;
  }
  throw new Error('it did not fail');
}
