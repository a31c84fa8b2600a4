import { S3ServiceException, type S3Client } from '@aws-sdk/client-s3';
import { keepPolling, pollUntil } from '../../poll.ts';
import { isConnectionError } from '../../system-errors.ts';
import { NonS3ResponseError } from './foreign-answer.ts';

/** Long enough for a server restart or a brief network outage. The SDK's own retries end after about 6 s. */
const outageMs = 70_000;
const pauseMs = 1_000;

/**
 * Keeps retrying while a server that has responded before is down, so that a one-minute outage doesn't fail a large
 * upload. A server that has never responded fails at once, because its address may be wrong. Every body is a buffer, so
 * requests can be replayed.
 */
export function retryDuringOutage(client: S3Client): void {
  let hasAnswered = false;
  client.middlewareStack.add(
    (next) => async (asked) => {
      return await pollUntil({ timeoutMs: outageMs, intervalMs: pauseMs }, async (hasTimedOut) => {
        try {
          const answer = await next(asked);
          hasAnswered = true;
          return answer;
        } catch (thrown) {
          if (!hasAnswered || !isAway(thrown) || hasTimedOut()) throw thrown;
          return keepPolling;
        }
      });
    },
    { step: 'initialize', name: 'outlastOutage' },
  );
}

/** No connection, or a gateway without a backend. */
function isAway(thrown: unknown): boolean {
  if (isConnectionError(thrown)) return true;
  if (!(thrown instanceof S3ServiceException || thrown instanceof NonS3ResponseError)) return false;
  return [502, 503, 504].includes(thrown.$metadata.httpStatusCode ?? 0);
}
