import { Failure } from '../../../core/failure.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { GrpcError } from '../../grpc/session.ts';
import type { OneWayStep } from './step.ts';

/** A member that has just been started elects itself, and writes its first entries. */
const writtenWithinMs = 10_000;
/** Beside everything that the API server reads. */
const key = 'kubectl-etcd/canary';

/** A cluster that is healthy by all that it says of itself may still refuse every write: an alarm, a quota. */
export const writeStep: OneWayStep<'write'> = {
  apply: async (_, context) => {
    using client = new MemberClient(await context.etcd());
    try {
      await client.put(key, context.operation, writtenWithinMs);
      await client.delete(key, writtenWithinMs);
    } catch (thrown) {
      if (!(thrown instanceof GrpcError)) throw thrown;
      throw new Failure({
        reason: 'write-refused',
        what: 'etcd does not accept writes',
        node: context.node,
        why: thrown.message,
        next: 'kubectl etcd status shows the alarm; then kubectl etcd operation resume, or rollback',
        cause: thrown,
      });
    }
  },
};
