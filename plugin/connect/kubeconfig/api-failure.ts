import * as v from 'valibot';
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { advise, Failure, messageOf, isOneOf } from '../../../core/base/errors/failure.ts';
import { ApiStatusError } from '../../../core/data/kubernetes/api-status.ts';
import { connectionAdvice } from '../../../core/base/errors/system-advice.ts';
import { connectionCauseOf, isConnectionError } from '../../../core/base/errors/system-errors.ts';
import { rbacAdvice } from '../agent/permission.ts';
import { etcdUnresponsiveFailure, isEtcdError } from '../api-server-etcd.ts';
import { requestTimeoutMs } from './request-json.ts';

const statusSchema = v.object({ message: v.string() });

/**
 * Turns an API server refusal or a connection error into a Failure with a next step.
 * @param action a verb phrase, such as `list the control-plane nodes`.
 */
export function apiFailure(error: unknown, action: string, server: string): Failure {
  if (error instanceof Failure) return error;
  if (!(error instanceof ApiStatusError)) {
    const cause = rootCauseOf(error);
    const kind = connectionCauseOf(cause);
    if (kind === 'tls-expired' || kind === 'tls-not-yet-valid') {
      return new Failure({
        reason: 'api-certificate',
        what: `the certificate of API server ${server} is not valid at this time`,
        why: `${messageOf(cause)}; the time here is ${new Date().toISOString()}`,
        next: inLines([
          advise`compare the clocks of this machine and the node: $ date -u`,
          advise`if the clocks agree: $ kubectl etcd certs renew --all; if only the CA in your kubeconfig has expired: $ kubectl etcd certs kubeconfig`,
          advise`meanwhile, bypass the API server with an access file: $ kubectl etcd status --access FILE`,
        ]),
        cause: error,
      });
    }
    if (kind === 'tls-untrusted' || kind === 'tls-wrong-name') {
      return new Failure({
        reason: 'api-certificate',
        what: `the certificate of API server ${server} is ${kind === 'tls-untrusted' ? 'not signed by a CA that your kubeconfig trusts' : 'not valid for this address'}`,
        why: messageOf(cause),
        next: inLines([
          advise`check that this is the cluster that you mean: $ kubectl config get-contexts`,
          kind === 'tls-untrusted'
            ? 'if the cluster has a new CA, get a new kubeconfig, such as /etc/kubernetes/admin.conf from a control-plane node'
            : 'use an address that the certificate lists, or set tls-server-name in the kubeconfig to one of its names',
        ]),
        cause: error,
      });
    }
    return new Failure({
      reason: 'api-unreachable',
      what: `API server ${server} does not answer`,
      why:
        kind === 'timeout' && !isConnectionError(cause)
          ? `no answer within ${requestTimeoutMs / 1000} s`
          : messageOf(cause),
      next: advise`${connectionAdvice(kind, 'the API server') ?? 'check whether the API server answers'}:\n$ kubectl get --raw /readyz\nor choose another cluster with --context, --server or --kubeconfig`,
      cause: error,
    });
  }
  const serverMessage = parseStatusMessage(error.body) ?? `HTTP ${error.code}`;
  if (error.code === 401) {
    return new Failure({
      reason: 'unauthorized',
      what: `API server ${server} does not accept your credentials`,
      why: serverMessage,
      next: advise`renew the credentials in the kubeconfig, or choose another user with --user or --context\nif an admin certificate has expired: $ kubectl etcd certs kubeconfig`,
      cause: error,
    });
  }
  if (error.code === 403) {
    return new Failure({
      reason: 'forbidden',
      what: `you may not ${action}`,
      why: serverMessage,
      next: rbacAdvice(serverMessage),
      cause: error,
    });
  }
  if (isEtcdError(serverMessage)) return etcdUnresponsiveFailure(server, serverMessage);
  return new Failure({
    reason: 'api-error',
    what: `the API server cannot ${action}`,
    why: serverMessage,
    next: verboseAdvice,
    cause: error,
  });
}

/** The kubeconfig's credentials could not be obtained. The API server was never contacted, and may be healthy. */
export function noCredentialsFailure(error: unknown, server: string): Failure {
  // Pass our own failures, such as an interruption, through unchanged.
  if (error instanceof Failure) return error;
  return new Failure({
    reason: 'no-credentials',
    what: `cannot get your credentials for API server ${server}`,
    why: messageOf(error).trim() || 'the command in the kubeconfig failed without a message',
    next: advise`log in again, or fix the kubeconfig's user; or connect to the agents without a kubeconfig by adding --access FILE`,
    cause: error,
  });
}

/**
 * Runs an action that needs the API server, and adds a hint saying so if the server is unreachable.
 * @param command such as `install`.
 */
export async function withApiServerRequiredHint<Result>(command: string, run: () => Promise<Result>): Promise<Result> {
  try {
    return await run();
  } catch (error) {
    if (!isNoResponseFailure(error) && !(error instanceof Failure && error.reason === 'no-kubeconfig')) throw error;
    const { reason, why, node, exit, advice: originalAdvice } = error;
    throw new Failure({
      reason,
      what: error.what,
      why,
      node,
      exit,
      cause: error,
      next: inLines(
        [
          originalAdvice,
          advise`${command} needs the API server; status, logs, snapshot save and access work without it`,
        ].filter(Boolean),
      ),
    });
  }
}

/** Whether the API server is unreachable or unable to serve. A refusal or a bad certificate counts as an answer. */
export function isNoResponseFailure(error: unknown): error is Failure {
  if (!(error instanceof Failure)) return false;
  if (isOneOf(error.reason, 'api-unreachable', 'api-starting', 'etcd-behind-api-empty', 'etcd-behind-api-silent')) {
    return true;
  }
  return error.reason === 'api-error' && error.cause instanceof ApiStatusError && error.cause.code >= 500;
}

/** Whether no machine has answered at the API server's address, not even to refuse the connection. */
export function isHostSilent(error: unknown): boolean {
  const cause = rootCauseOf(error);
  // A timeout of our own may also be a hanging API server, on a machine that is up.
  return isConnectionError(cause) && ['no-route', 'timeout', 'dns'].includes(connectionCauseOf(cause) ?? '');
}

/** Whether the API server's certificate or its CA has expired. Repairing that requires direct access to the agents. */
export function isCertificateExpiredFailure(error: unknown): error is Failure {
  return error instanceof Failure && connectionCauseOf(rootCauseOf(error)) === 'tls-expired';
}

/** Unwraps nested causes. The innermost error has the code (ECONNREFUSED) and the address. */
function rootCauseOf(error: unknown): unknown {
  let cause = error;
  for (let depth = 0; depth < 8 && cause instanceof Error && cause.cause !== undefined; depth += 1) cause = cause.cause;
  return cause;
}

function parseStatusMessage(body: string): string | undefined {
  try {
    const parsed: unknown = JSON.parse(body);
    return v.is(statusSchema, parsed) ? parsed.message : undefined;
  } catch {
    return body.trim() === '' ? undefined : body.slice(0, 300);
  }
}

/** The advice for a response that we can't explain. */
export const verboseAdvice: Message = advise`for details, run the command again with -v`;
