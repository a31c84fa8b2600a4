import { AnonymousCredential, ContainerClient, newPipeline, StorageSharedKeyCredential } from '@azure/storage-blob';
import type { Agent } from 'node:http';
import { advise } from '../../../base/errors/failure.ts';
import type { StoreConnectionConfig } from '../definition.ts';
import { createCredentialsFileLoader, withCredentialsFileErrors, readCredentialsFile } from '../credentials-file.ts';
import type { StoreAddress } from '../connection-failure.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import { endpointHostAndPort, createHttpAgent } from '../http-agent.ts';
import type { AzureCredentials } from './azure-keys.ts';
import { azureEndpoint } from './azure-endpoint.ts';
import { azureNodeFileNames } from '../settings/names.ts';
import { azureCredentialsFromEnv, azureCredentialsFromText } from './azure-settings.ts';

export interface AzureSession extends StoreAddress {
  readonly account: string;
  readonly prefix: string;
  /**
   * Returns the client for the container. Call this before each request, because a credentials file may have been
   * renewed.
   */
  readonly container: () => Promise<ContainerClient>;
  readonly agent: Agent;
}

/**
 * Sets up the client for an Azure store, without sending any request.
 * @throws {Failure} `store-credentials-missing` if the credentials file is unreadable.
 */
export async function openAzureSession(
  storeUrl: Extract<StoreUrl, { kind: 'azure' }>,
  definition: StoreConnectionConfig,
  options: { readonly hostRoot?: string | undefined },
): Promise<AzureSession> {
  const { url, bucket, prefix } = storeUrl;
  const { credentials, options: { caBundle, endpoint: configuredEndpoint } = {} } = definition;
  if (credentials !== undefined && credentials.kind !== 'azure' && credentials.kind !== 'node-file') {
    throw credentialsMissingFailure(
      url,
      `the ones it has are for ${credentials.kind}`,
      advise`$ kubectl etcd store add NAME URL --overwrite --credentials-file FILE`,
    );
  }
  const envCredentials = credentials === undefined ? azureCredentialsFromEnv(process.env) : undefined;
  const endpoint =
    configuredEndpoint ??
    (credentials?.kind === 'node-file'
      ? await readEndpointFromFile(credentials.path, storeUrl, options)
      : envCredentials && azureEndpoint(envCredentials, storeUrl.account));
  const serviceUrl = accountUrl(storeUrl.account, endpoint);
  const agent = createHttpAgent(serviceUrl, caBundle, endpoint !== undefined);
  const createClient = (keys: AzureCredentials | undefined) =>
    createContainerClient({ ...storeUrl, account: serviceUrl, name: storeUrl.account }, keys, agent);
  const session = {
    url,
    account: storeUrl.account,
    bucket,
    prefix,
    address: endpointHostAndPort(serviceUrl),
    hasTls: /^https:/i.test(serviceUrl),
    agent,
  };
  if (credentials?.kind === 'node-file') {
    const { path } = credentials;
    const loadContainer = await createCredentialsFileLoader(path, { ...options, url }, (text) =>
      withCredentialsFileErrors(
        { path, url },
        async () => await createClient(azureCredentialsFromText(text, azureNodeFileNames).credentials),
      ),
    );
    return { ...session, container: loadContainer };
  }
  const container = await createClient(credentials ?? envCredentials?.credentials);
  return { ...session, container: () => Promise.resolve(container) };
}

async function readEndpointFromFile(
  path: string,
  { url, account }: { readonly url: string; readonly account: string },
  options: { readonly hostRoot?: string | undefined },
): Promise<string | undefined> {
  const text = await readCredentialsFile(path, { ...options, url });
  return await withCredentialsFileErrors({ path, url }, () =>
    azureEndpoint(azureCredentialsFromText(text, azureNodeFileNames), account),
  );
}

/**
 * The URL of a storage account. If the account has no host name of its own, as with Azurite, its name is the first path
 * segment.
 */
function accountUrl(account: string, endpoint: string | undefined): string {
  if (endpoint === undefined) return `https://${account}.blob.core.windows.net`;
  const { origin, hostname } = new URL(endpoint);
  return hostname.startsWith(`${account}.`) ? origin : `${origin}/${account}`;
}

async function createContainerClient(
  { account, name, bucket }: { readonly account: string; readonly name: string; readonly bucket: string },
  credentials: AzureCredentials | undefined,
  agent: Agent,
): Promise<ContainerClient> {
  const sasQuery = credentials?.sasToken === undefined ? '' : `?${credentials.sasToken}`;
  const credential = await createCredential(name, credentials);
  // We do our own retries.
  const pipeline = newPipeline(credential, { retryOptions: { maxTries: 1 } });
  pipeline.factories.push({
    create: (next) => ({
      sendRequest: (request) => {
        request.agent = agent;
        return next.sendRequest(request);
      },
    }),
  });
  return new ContainerClient(`${account}/${encodeURIComponent(bucket)}${sasQuery}`, pipeline);
}

async function createCredential(accountName: string, credentials: AzureCredentials | undefined) {
  if (credentials?.accountKey !== undefined) return new StorageSharedKeyCredential(accountName, credentials.accountKey);
  // A SAS is sent as part of the URL.
  if (credentials?.sasToken !== undefined) return new AnonymousCredential();
  return await createTokenCredential(credentials?.application);
}

/**
 * The application's credentials if given, else Azure's default chain: environment, pod or machine identity, CLI login.
 */
async function createTokenCredential(application: AzureCredentials['application']) {
  const { ClientSecretCredential, DefaultAzureCredential } = await import('@azure/identity');
  if (application === undefined) return new DefaultAzureCredential();
  const { tenantId, clientId, clientSecret } = application;
  return new ClientSecretCredential(tenantId, clientId, clientSecret);
}
