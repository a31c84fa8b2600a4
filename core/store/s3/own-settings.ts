import { S3Client } from '@aws-sdk/client-s3';
import { exitCode, Failure } from '../../failure.ts';
import { endpointTrouble, shownEndpoint } from '../endpoint.ts';
import type { S3Keys } from './s3-keys.ts';

/**
 * Where Amazon's own tools would go from this machine: AWS_ENDPOINT_URL_S3 and AWS_REGION, or ~/.aws/config, of the profile of AWS_PROFILE.
 * @throws {Failure} `wrong-usage` where that is no url.
 */
export async function ownPlace(): Promise<{
  readonly endpoint: string | undefined;
  readonly region: string | undefined;
}> {
  const { config } = new S3Client({});
  const [endpoint, region] = await Promise.all([
    config.serviceConfiguredEndpoint?.(),
    // It rejects where nothing names one, and leaves out a variable that Amazon's other tools know.
    config.region().catch(() => process.env['AWS_DEFAULT_REGION'] || undefined),
  ]);
  if (endpoint !== undefined && !/^https?:\/\//i.test(endpoint)) throw noEndpoint(endpoint);
  return { endpoint, region };
}

function noEndpoint(given: string): Failure {
  const variable = ['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'].find((name) => process.env[name] === given);
  const { why, instead = '' } = endpointTrouble(given) ?? {};
  return new Failure({
    reason: 'wrong-usage',
    what: `${variable ?? 'endpoint_url in ~/.aws/config'} is not an endpoint: ${JSON.stringify(shownEndpoint(given))}`,
    why,
    next: variable === undefined ? `endpoint_url = ${instead}` : `export ${variable}=${instead}`,
    exit: exitCode.usage,
  });
}

/**
 * As whom they would go: by the environment, ~/.aws with AWS_PROFILE, a login, the role of the machine or the pod. They may be good for an hour alone: whoever
 * stays on this machine lets the client find them, which renews them.
 * @returns undefined where there are none.
 */
export async function ownCredentials(): Promise<S3Keys | undefined> {
  try {
    const { accessKeyId, secretAccessKey, sessionToken } = await new S3Client({}).config.credentials();
    return { accessKeyId, secretAccessKey, ...(sessionToken === undefined ? {} : { sessionToken }) };
  } catch {
    // It says of none why there is nothing.
    return undefined;
  }
}
