import { advise, Failure } from '../../core/failure.ts';
import { isAuthErrorText, authRequiredDetails } from '../../core/protocol/wants-user.ts';
import { connectionCauseOf } from '../../core/system-errors.ts';
import { GrpcError, grpcStatus } from '../grpc/session.ts';

/**
 * Converts a gRPC error from this node's member into a Failure: etcd doesn't answer, or requires authentication. Other
 * errors pass through.
 */
export function memberNotRespondingFailure(thrown: unknown, node: string): unknown {
  if (!(thrown instanceof GrpcError)) return thrown;
  if (isAuthError(thrown)) return new Failure({ ...authRequiredDetails(thrown.message, node), cause: thrown });
  return new Failure({
    reason: 'etcd-silent',
    what: 'etcd does not answer',
    node,
    why: thrown.message,
    ...(connectionCauseOf(thrown.cause) === 'timeout' && { timedOut: true }),
    next: advise`$ kubectl etcd logs ${node}`,
    cause: thrown,
  });
}

/** Whether etcd refused the call for lack of authentication or permission. */
export function isAuthError({ code, message }: GrpcError): boolean {
  return code === grpcStatus.permissionDenied || code === grpcStatus.unauthenticated || isAuthErrorText(message);
}
