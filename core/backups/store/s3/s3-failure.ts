/** Converts S3 and network errors to Failures that name the store, but never a key or token. */
import { S3ServiceException } from '@aws-sdk/client-s3';
import type { Message } from '../../../base/errors/advice.ts';
import { advise, Failure, messageOf } from '../../../base/errors/failure.ts';
import type { Reason } from '../../../base/errors/reasons.ts';
import { noResponseFailure, tlsRequiredFailure } from '../connection-failure.ts';
import {
  storeBusyFailure,
  unclassifiedStoreFailure,
  storeFullFailure,
  credentialsMissingFailure,
} from '../store-failure.ts';
import { bucketRegionOf } from './bucket-region.ts';
import { NonS3ResponseError } from './non-s3-response.ts';
import type { S3Session } from './s3-client.ts';

/** The code of an S3 error (https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html), and the status it came with. */
export function parseS3Error(error: unknown): { readonly code: string; readonly status: number } | undefined {
  if (!(error instanceof S3ServiceException)) return undefined;
  return { code: error.name, status: error.$metadata.httpStatusCode ?? 0 };
}

export function s3Failure(session: S3Session, action: string, error: unknown): Failure {
  if (error instanceof Failure) return error;
  const { url, bucket, secretKeyProblem } = session;
  const s3Error = parseS3Error(error);
  if (s3Error === undefined) return s3NoResponseFailure(session, action, error);
  const why =
    s3Error.code === 'SignatureDoesNotMatch' && secretKeyProblem !== undefined
      ? `${s3Error.status} ${s3Error.code}: the secret key ${secretKeyProblem}`
      : describeS3Error(error, s3Error);
  const makeFailure: FailureFactory = (failure) => new Failure({ ...failure, why, cause: error });
  switch (s3Error.code) {
    case 'NoSuchBucket':
      return makeFailure({
        reason: 'store-bucket-missing',
        what: `there is no bucket ${bucket} for ${url}`,
        next: 'this program does not create buckets: create it, or fix the URL, the region or the endpoint',
      });
    case 'ExpiredToken':
    case 'ExpiredTokenException':
    case 'TokenRefreshRequired':
      return makeFailure({
        reason: 'store-credentials-expired',
        what: `the credentials for ${url} have expired`,
        next: advise`log in again, and retry; agents need permanent credentials, or a credentials file that is renewed on the nodes`,
      });
    case 'InvalidAccessKeyId':
    case 'SignatureDoesNotMatch':
    case 'InvalidToken':
    case 'RequestTimeTooSkewed':
    case 'Unauthorized':
      return makeFailure({
        reason: 'store-credentials-refused',
        what: `${url} rejects these credentials`,
        next:
          s3Error.code === 'RequestTimeTooSkewed'
            ? advise`compare this machine's clock with the server's: $ date -u`
            : credentialsAdvice,
      });
    case 'PermanentRedirect':
    case 'AuthorizationHeaderMalformed':
    case 'IllegalLocationConstraintException':
      return wrongRegionFailure(makeFailure, url, bucketRegionOf(error));
    case 'AccessDenied':
      return forbiddenFailure(makeFailure, action, url);
    default:
  }
  const { status } = s3Error;
  if (status === 401) {
    return makeFailure({
      reason: 'store-credentials-refused',
      what: `${url} rejects these credentials`,
      next: credentialsAdvice,
    });
  }
  // Servers have many codes for a used-up quota, and send them with 400, 403, 409 or 413.
  if (status === 413 || status === 507 || /quota|(storage|disk|bucket)full|capacity/i.test(s3Error.code)) {
    return storeFullFailure(url, why, error);
  }
  if (status === 403) return forbiddenFailure(makeFailure, action, url);
  if (status === 301 || status === 307) return wrongRegionFailure(makeFailure, url, bucketRegionOf(error));
  if (status >= 500 && status !== 501) return storeBusyFailure(session, action, why, error);
  return unclassifiedStoreFailure(url, action, error);
}

/** Runs `request`, converting errors to a Failure that names the action. @throws {Failure}; the signal's reason. */
export async function callS3<Result>(
  session: S3Session,
  action: string,
  signal: AbortSignal,
  request: () => Promise<Result>,
): Promise<Result> {
  signal.throwIfAborted();
  try {
    return await request();
  } catch (error) {
    // Throw the abort reason rather than the SDK's AbortError.
    signal.throwIfAborted();
    throw s3Failure(session, action, error);
  }
}

const credentialsAdvice = advise`check AWS_ACCESS_KEY_ID, AWS_PROFILE and ~/.aws here; to renew the credentials of a named store: $ kubectl etcd store add NAME URL --overwrite --credentials-file FILE`;

type FailureFactory = (failure: { readonly reason: Reason; readonly what: string; readonly next: Message }) => Failure;

function wrongRegionFailure(makeFailure: FailureFactory, url: string, region: string | undefined): Failure {
  return makeFailure({
    reason: 'store-wrong-region',
    what: `${url} is in ${region === undefined ? 'another region' : `the region ${region}`}`,
    next: `set the bucket's region with --region ${region ?? 'REGION'}, and make sure that any --endpoint belongs to that region`,
  });
}

function forbiddenFailure(makeFailure: FailureFactory, action: string, url: string): Failure {
  const permissions =
    's3:ListBucket, GetObject, PutObject, DeleteObject, AbortMultipartUpload, ListBucketMultipartUploads';
  return makeFailure({
    reason: 'store-forbidden',
    what: `no permission to ${action} ${url}`,
    next: `the credentials need ${permissions}, and with SSE-KMS also kms:GenerateDataKey and kms:Decrypt`,
  });
}

function describeS3Error(error: unknown, s3Error: { readonly code: string; readonly status: number }): string {
  const message = messageOf(error);
  // HEAD responses have no body, so the SDK's message is empty or "UnknownError".
  const detail = message === '' || message === 'UnknownError' || message === s3Error.code ? '' : `: ${message}`;
  return `${s3Error.status} ${s3Error.code}${detail}`;
}

// Explains a request that got no response from S3, because the connection failed, a different server responded, or the
// certificate isn't trusted.

function s3NoResponseFailure(session: S3Session, action: string, error: unknown): Failure {
  if (error instanceof NonS3ResponseError) return nonS3ResponseFailure(session, action, error);
  if (error instanceof Error && /CredentialsProviderError|TokenProviderError/.test(error.name)) {
    return credentialsMissingFailure(
      session.url,
      messageOf(error) || 'no answer',
      'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for the nodes, add the store with --credentials-file',
      error,
    );
  }
  return noResponseFailure(session, action, error);
}

/** The largest part size for files under 14 GB. */
const defaultPartMebibytes = 16;

/** Explains a response from a gateway, or from a server that isn't S3. */
function nonS3ResponseFailure(session: S3Session, action: string, response: NonS3ResponseError): Failure {
  const { url, address } = session;
  const { httpStatusCode: status } = response.$metadata;
  const why = `${address} says: ${response.message.startsWith(String(status)) ? '' : `${status} `}${response.message}`;
  if (/http request.*https/i.test(response.message)) return tlsRequiredFailure(session, response);
  if (status >= 500 && status !== 501) return storeBusyFailure(session, action, why, response);
  const makeFailure = (what: string, next: string) =>
    new Failure({ reason: 'store-gateway', what, why, next, cause: response });
  if (status !== 413) {
    return makeFailure(
      `the server for ${url} is not S3`,
      'the endpoint must be S3 itself, not its console (MinIO: console on port 9001, S3 on 9000) or a website; a proxy in between must forward its requests',
    );
  }
  const sentMebibytes = Math.ceil(response.sentBytes / 1024 ** 2);
  const requiredMebibytes = Math.max(sentMebibytes, defaultPartMebibytes);
  return makeFailure(
    `a gateway in front of ${url} rejects requests of ${sentMebibytes} MiB`,
    `allow ${requiredMebibytes} MiB in the proxy (client_max_body_size ${requiredMebibytes}m in nginx, or the annotation proxy-body-size of its ingress); or point --endpoint at S3 itself`,
  );
}
