import { Failure } from '../../base/errors/failure.ts';
import type { Reason } from '../../base/errors/reasons.ts';

/** Failures that concern one stored file rather than the store or this machine. */
const fileSpecificReasons = new Set<Reason>([
  'archive-damaged',
  'import-too-large',
  'not-a-database',
  'seal-damaged',
  'seal-wrong-identity',
  'snapshot-altered',
  'store-file-missing',
]);

/** A failure to read one file. The message names the file, because a restore from a chain may read hundreds. */
export class UnreadableChainFileFailure extends Failure {
  readonly file: string;

  constructor(file: string, cause: Failure) {
    const { reason, node, why, advice: next, exit } = cause;
    const what = cause.what.includes(file) ? cause.what : `cannot open ${file}: ${cause.what}`;
    super({ reason, what, node, why, next, exit, cause });
    this.file = file;
  }
}

/** The error to throw after reading `file` failed. Names the file if the file is at fault. */
export function chainReadFailure(file: string, error: unknown): unknown {
  if (!(error instanceof Failure) || error instanceof UnreadableChainFileFailure) return error;
  return fileSpecificReasons.has(error.reason) ? new UnreadableChainFileFailure(file, error) : error;
}
