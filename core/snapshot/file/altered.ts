import { exitCode, Failure } from '../../failure.ts';

/** What a store, or the way from it, gives is not what its manifest stands for. */
export function snapshotAltered(name: string, why: string): Failure {
  return new Failure({
    reason: 'snapshot-altered',
    what: `${name} has changed since it was saved under that name`,
    why,
    next: 'nothing was kept; use another: kubectl etcd snapshot list STORE',
    exit: exitCode.refused,
  });
}
