import { advise, refusalFailure, type Failure } from '../failure.ts';

/** The failure for downloaded data that doesn't match its manifest. */
export function snapshotModifiedFailure(name: string, why: string): Failure {
  return refusalFailure({
    reason: 'snapshot-altered',
    what: `${name} has changed since it was saved under that name`,
    why,
    next: advise`the download was discarded; choose another snapshot: $ kubectl etcd snapshot list STORE`,
  });
}
