/** Converts S3 and network errors to Failures that name the store, but never a key or token. */
import { S3ServiceException } from '@aws-sdk/client-s3';
import type { Message } from '../../advice.ts';
import { advise, Failure, messageOf } from '../../failure.ts';
import type { Reason } from '../../reasons.ts';
import { noResponseFailure, tlsRequiredFailure } from '../not-answered.ts';
import {
  storeBusyFailure,
  unclassifiedStoreFailure,
  storeFullFailure,
  credentialsMissingFailure,
} from '../store-failure.ts';
import { NonS3ResponseError } from './foreign-answer.ts';
import type { S3Session } from './s3-client.ts';

/** The code of an S3 error (https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html), and the status it came with. */
export function parseS3Error(thrown: unknown): { readonly code: string; readonly status: number } | undefined {
  if (!(thrown instanceof S3ServiceException)) return undefined;
  return { code: thrown.name, status: thrown.$metadata.httpStatusCode ?? 0 };
}

export function s3Failure(session: S3Session, doing: string, thrown: unknown): Failure {
  if (thrown instanceof Failure) return thrown;
  const { url, bucket, secretKeyProblem } = session;
  const error = parseS3Error(thrown);
  if (error === undefined) return s3NoResponseFailure(session, doing, thrown);
  const why =
    error.code === 'SignatureDoesNotMatch' && secretKeyProblem !== undefined
      ? `${error.status} ${error.code}: the secret key ${secretKeyProblem}`
      : whyOf(thrown, error);
  const told: Told = (failure) => new Failure({ ...failure, why, cause: thrown });
  switch (error.code) {
    case 'NoSuchBucket':
      return told({
        reason: 'store-bucket-missing',
        what: `there is no bucket ${bucket} for ${url}`,
        next: 'this program does not create buckets: create it, or fix the URL, the region or the endpoint',
      });
    case 'ExpiredToken':
    case 'ExpiredTokenException':
    case 'TokenRefreshRequired':
      return told({
        reason: 'store-credentials-expired',
        what: `the credentials for ${url} have expired`,
        next: advise`log in again, and retry; agents need permanent credentials, or a credentials file that is renewed on the nodes`,
      });
    case 'InvalidAccessKeyId':
    case 'SignatureDoesNotMatch':
    case 'InvalidToken':
    case 'RequestTimeTooSkewed':
    case 'Unauthorized':
      return told({
        reason: 'store-credentials-refused',
        what: `${url} rejects these credentials`,
        next:
          error.code === 'RequestTimeTooSkewed'
            ? advise`compare this machine's clock with the server's: $ date -u`
            : otherCredentials,
      });
    case 'PermanentRedirect':
    case 'AuthorizationHeaderMalformed':
      return told({
        reason: 'store-wrong-region',
        what: `${url} is in another region`,
        next: "set the bucket's region with --region",
      });
    case 'AccessDenied':
      return forbidden(told, doing, url);
    default:
  }
  const { status } = error;
  if (status === 401)
    return told({
      reason: 'store-credentials-refused',
      what: `${url} rejects these credentials`,
      next: otherCredentials,
    });
  // Servers have many codes for a used-up quota, and send them with 400, 403, 409 or 413.
  if (status === 413 || status === 507 || /quota|(storage|disk|bucket)full|capacity/i.test(error.code))
    return storeFullFailure(url, why, thrown);
  if (status === 403) return forbidden(told, doing, url);
  if (status === 301 || status === 307)
    return told({
      reason: 'store-wrong-region',
      what: `${url} is in another region`,
      next: "set the bucket's region with --region",
    });
  if (status >= 500 && status !== 501) return storeBusyFailure(session, doing, why, thrown);
  return unclassifiedStoreFailure(url, doing, thrown);
}

/** Runs `ask`, converting errors to a Failure that says what was being done. @throws {Failure}; the signal's reason. */
export async function callS3<Answer>(
  session: S3Session,
  doing: string,
  signal: AbortSignal,
  ask: () => Promise<Answer>,
): Promise<Answer> {
  signal.throwIfAborted();
  try {
    return await ask();
  } catch (thrown) {
    // Throw the abort reason rather than the SDK's AbortError.
    signal.throwIfAborted();
    throw s3Failure(session, doing, thrown);
  }
}

const otherCredentials = advise`check AWS_ACCESS_KEY_ID, AWS_PROFILE and ~/.aws here; to renew the credentials of a named store: $ kubectl etcd store add NAME URL --overwrite`;

type Told = (failure: { readonly reason: Reason; readonly what: string; readonly next: Message }) => Failure;

function forbidden(told: Told, doing: string, url: string): Failure {
  const rights = 's3:ListBucket, GetObject, PutObject, DeleteObject, AbortMultipartUpload, ListBucketMultipartUploads';
  return told({
    reason: 'store-forbidden',
    what: `no permission to ${doing} ${url}`,
    next: `the credentials need ${rights}`,
  });
}

function whyOf(thrown: unknown, error: { readonly code: string; readonly status: number }): string {
  const message = messageOf(thrown);
  // HEAD responses have no body, so the SDK's message is empty or "UnknownError".
  const words = message === '' || message === 'UnknownError' || message === error.code ? '' : `: ${message}`;
  return `${error.status} ${error.code}${words}`;
}

// Failures without a response from S3: no connection, another server in its place, or an untrusted certificate.

function s3NoResponseFailure(session: S3Session, doing: string, thrown: unknown): Failure {
  if (thrown instanceof NonS3ResponseError) return answeredByAnother(session, doing, thrown);
  if (thrown instanceof Error && /CredentialsProviderError|TokenProviderError/.test(thrown.name))
    return credentialsMissingFailure(
      session.url,
      messageOf(thrown) || 'no answer',
      'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for the nodes, add the store with --credentials-file',
      thrown,
    );
  return noResponseFailure(session, doing, thrown);
}

/** The largest part size for files under 14 GB. */
const usualMebibytes = 16;

/** Explains a response from a gateway, or from a server that isn't S3. */
function answeredByAnother(session: S3Session, doing: string, answer: NonS3ResponseError): Failure {
  const { url, address } = session;
  const { httpStatusCode: status } = answer.$metadata;
  const why = `${address} says: ${answer.message.startsWith(String(status)) ? '' : `${status} `}${answer.message}`;
  if (/http request.*https/i.test(answer.message)) return tlsRequiredFailure(session, answer);
  if (status >= 500 && status !== 501) return storeBusyFailure(session, doing, why, answer);
  const told = (what: string, next: string) => new Failure({ reason: 'store-gateway', what, why, next, cause: answer });
  if (status !== 413)
    return told(
      `the server for ${url} is not S3`,
      'the endpoint must be S3 itself, not its console (MinIO: console on port 9001, S3 on 9000) or a website; a proxy in between must forward its requests',
    );
  const mebibytes = Math.ceil(answer.sentBytes / 1024 ** 2);
  const enough = Math.max(mebibytes, usualMebibytes);
  return told(
    `a gateway in front of ${url} rejects requests of ${mebibytes} MiB`,
    `allow ${enough} MiB in the proxy (client_max_body_size ${enough}m in nginx, or the annotation proxy-body-size of its ingress); or point --endpoint at S3 itself`,
  );
}
