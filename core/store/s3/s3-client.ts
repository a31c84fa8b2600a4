import { S3Client } from '@aws-sdk/client-s3';
import type { S3ClientConfig } from '@aws-sdk/client-s3';
import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import type { OpenableStore } from '../definition.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { addressOf, believing, connectMs, silentMs } from '../web-agent.ts';
import { findAddressing } from './find-addressing.ts';
import { refuseForeignAnswers } from './foreign-answer.ts';
import { outlastOutage } from './outlast-outage.ts';
import { ownPlace } from './own-settings.ts';
import { ownKeysNow, readS3Credentials } from './s3-credentials.ts';

/** The pauses between them grow: up to 13 s in all, and up to 50 s of a server that says SlowDown. */
const attempts = 8;

/** What the requests to one store go through. */
export interface S3Session {
  readonly client: S3Client;
  readonly url: string;
  readonly bucket: string;
  readonly prefix: string;
  /** HOST:PORT, for people. */
  readonly address: string;
  readonly hasTls: boolean;
  readonly checksums: 'required' | 'supported';
  /** Once it has refused what came without one. */
  wantsMd5: boolean;
  readonly storageClass: string | undefined;
  readonly serverSideEncryption: string | undefined;
  /** Amazon's own, which is known to keep If-None-Match; others may take it and do nothing. */
  readonly isAmazon: boolean;
}

/**
 * Nothing is sent yet. What fails for a reason that passes (500, 503, SlowDown, a connection that broke, a timeout) is asked again with growing
 * pauses; what was refused is not. Every body is a whole buffer, so that it can be.
 * @throws {Failure} `store-credentials-missing` where the file that was named cannot be read.
 */
export async function openS3(
  place: Extract<StoreUrl, { kind: 's3' }>,
  definition: OpenableStore,
  options: { readonly hostRoot?: string | undefined },
): Promise<S3Session> {
  const { keys: credentials, ...ofFile } = await readS3Credentials({ ...definition, url: place.url }, options);
  const named = { ...ofFile, ...definition.options };
  const { pathStyle, caBundle, checksums, storageClass, serverSideEncryption } = named;
  // Where neither is named Amazon's client asks the machine's metadata service, and waits a second where there is none.
  const own = named.endpoint !== undefined && named.region !== undefined ? undefined : await ownPlace();
  const endpoint = named.endpoint ?? own?.endpoint;
  const isAmazon = endpoint === undefined || /\.amazonaws\.com(\.cn)?(:\d+)?\/?$/i.test(endpoint);
  const mode = checksums ?? (isAmazon ? 'supported' : 'required');
  const agent = { keepAlive: true, maxSockets: 16, proxyEnv: process.env };
  const withoutKeys: S3ClientConfig = {
    // Amazon answers with the right one where this is not.
    region: named.region ?? own?.region ?? 'us-east-1',
    followRegionRedirects: isAmazon,
    ...(endpoint === undefined ? {} : { endpoint }),
    forcePathStyle: pathStyle ?? !isAmazon,
    maxAttempts: attempts,
    requestChecksumCalculation: mode === 'supported' ? 'WHEN_SUPPORTED' : 'WHEN_REQUIRED',
    // Whoever reads has a sha256 of the whole to compare with.
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler: {
      connectionTimeout: connectMs,
      socketTimeout: silentMs,
      httpAgent: new HttpAgent(agent),
      httpsAgent: new HttpsAgent({ ...agent, ...believing(caBundle, isAmazon ? undefined : endpoint) }),
    },
    // It would speak to standard error otherwise.
    logger: { debug: silent, info: silent, warn: silent, error: silent },
  };
  const config = { ...withoutKeys, credentials: credentials ?? ownKeysNow(withoutKeys) };
  const client = new S3Client(config);
  const { url, bucket, prefix } = place;
  refuseForeignAnswers(client);
  outlastOutage(client);
  if (!isAmazon && pathStyle === undefined) findAddressing(client, config, { endpoint, bucket, prefix });
  const address = endpoint === undefined ? 's3.amazonaws.com:443' : addressOf(endpoint);
  const hasTls = endpoint?.toLowerCase().startsWith('http:') !== true;
  const asked = { checksums: mode, wantsMd5: false, storageClass, serverSideEncryption };
  return { client, url, bucket, prefix, address, hasTls, isAmazon, ...asked };
}

function silent(): void {
  // What is worth saying comes as an error.
}
