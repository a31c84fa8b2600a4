import { S3Client, type S3ClientConfig } from '@aws-sdk/client-s3';
import { getProfileName, loadSharedConfigFiles } from '@smithy/core/config';
import { wrongUsageFailure, type Failure } from '../../../base/errors/failure.ts';
import { endpointProblem, redactedEndpoint } from '../endpoint.ts';
import { s3Names } from '../settings/names.ts';
import { accessKeysFromSettings, findAccessKeySettings, type S3AccessKeys } from './s3-keys.ts';

/**
 * The endpoint and region that Amazon's tools would use here: AWS_ENDPOINT_URL_S3 and AWS_REGION, or the AWS_PROFILE
 * profile in ~/.aws/config.
 * @throws {Failure} `wrong-usage` if the endpoint is not a URL.
 */
export async function loadDefaultAwsEndpoint(): Promise<{
  readonly endpoint: string | undefined;
  readonly region: string | undefined;
}> {
  const { config } = new S3Client({});
  const [endpoint, region] = await Promise.all([
    config.serviceConfiguredEndpoint?.(),
    // The SDK throws if no region is set. Fall back to AWS_DEFAULT_REGION, which the SDK ignores but Amazon's other
    // tools honor.
    config.region().catch(() => process.env['AWS_DEFAULT_REGION'] || undefined),
  ]);
  if (endpoint !== undefined && !/^https?:\/\//i.test(endpoint)) throw badEndpointFailure(endpoint);
  return { endpoint, region };
}

function badEndpointFailure(endpoint: string): Failure {
  const variable = ['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'].find((name) => process.env[name] === endpoint);
  const { why, suggestion = '' } = endpointProblem(endpoint) ?? {};
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${variable ?? 'endpoint_url in ~/.aws/config'} is not an endpoint: ${JSON.stringify(redactedEndpoint(endpoint))}`,
    why,
    next: variable === undefined ? `endpoint_url = ${suggestion}` : `export ${variable}=${suggestion}`,
  });
}

/**
 * The credentials that Amazon's tools would use here: the environment, ~/.aws with AWS_PROFILE, a login, or the
 * machine's or pod's role. They may expire within an hour, so for use on this machine, let the S3 client find and renew
 * them instead.
 * @returns undefined if there are none.
 */
export async function loadDefaultAwsCredentials(): Promise<S3AccessKeys | undefined> {
  try {
    const { accessKeyId, secretAccessKey, sessionToken } = await findAwsCredentials({});
    return { accessKeyId, secretAccessKey, ...(sessionToken === undefined ? {} : { sessionToken }) };
  } catch {
    // Discard the SDK's error, which doesn't say anything useful.
    return undefined;
  }
}

/**
 * Asks the SDK for credentials. Amazon's CLI also accepts AWS_ACCESS_KEY_ID in a profile. The SDK would skip that
 * profile, and go on to other credentials, such as the machine's role.
 */
export async function findAwsCredentials(
  config: S3ClientConfig,
): Promise<S3AccessKeys & { readonly expiration?: Date | undefined }> {
  const { credentialsFile } = await loadSharedConfigFiles({ ignoreCache: true });
  const profile = credentialsFile[getProfileName({})] ?? {};
  const settings = s3Names.settingsOf(profile).filter(({ prefix }) => prefix === 'AWS_');
  const usesProfile = Boolean(process.env['AWS_PROFILE']) || !process.env['AWS_ACCESS_KEY_ID'];
  const hasOtherCase = settings.some(({ name, field }) => field === 'secretKey' && name !== name.toLowerCase());
  if (usesProfile && hasOtherCase && profile['role_arn'] === undefined) {
    return accessKeysFromSettings(findAccessKeySettings(settings));
  }
  return await new S3Client(config).config.credentials();
}
