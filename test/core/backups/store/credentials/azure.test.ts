import { expect, test } from '@jest/globals';
import { refused, secret, taken, type Input } from './read.ts';

const url = 'azure://acct/etcd/prod';
const key = `${secret.repeat(8)}123456==`;
const sasToken = `sv=2025-01-05&sr=c&sig=${secret}%3D`;
const byKey = { kind: 'azure', accountKey: key };
const bySas = { kind: 'azure', sasToken };
const byApplication = { kind: 'azure', application: { tenantId: 't', clientId: 'c', clientSecret: secret } };
const connection = `DefaultEndpointsProtocol=https;AccountName=acct;AccountKey=${key}`;
const azurite = 'http://127.0.0.1:10000';
const china = 'https://acct.blob.core.chinacloudapi.cn';

test.each<[string, Input, object, string?]>([
  ['a file with only an account key', `# prod\n${key}\n`, byKey],
  ['a connection string', `${connection};EndpointSuffix=core.windows.net`, byKey],
  ['a connection string that begins with the key', `AccountKey=${key};AccountName=acct`, byKey],
  ['a connection string with a BlobEndpoint', `${connection};BlobEndpoint=${azurite}/acct;`, byKey, azurite],
  [
    'a multi-line connection string with an EndpointSuffix',
    `${connection};EndpointSuffix=core.chinacloudapi.cn`.replaceAll(';', ';\n'),
    byKey,
    china,
  ],
  [
    'a connection string in a variable',
    `AZURE_STORAGE_CONNECTION_STRING="${connection};BlobEndpoint=${azurite}/acct"`,
    byKey,
    azurite,
  ],
  ['a connection string in place of the key', { secret: { AZURE_STORAGE_KEY: connection } }, byKey],
  ['a connection string in JSON', JSON.stringify({ connectionString: connection }), byKey],
  ['a connection string with a SAS', `BlobEndpoint=${china}/;SharedAccessSignature=${sasToken}`, bySas, china],
  [
    'the output of `az storage account keys list`',
    JSON.stringify([
      { keyName: 'key1', value: key },
      { keyName: 'key2', value: `A${key.slice(1)}` },
    ]),
    byKey,
  ],
  [
    "Velero's Secret",
    { secret: { cloud: `AZURE_STORAGE_ACCOUNT_ACCESS_KEY=${key}\nAZURE_CLOUD_NAME=AzureChinaCloud\n` } },
    byKey,
    china,
  ],
  ["Gardener's Secret", { secret: { storageAccount: 'acct', storageKey: key } }, byKey],
  ['a Secret with a bare connection string', { secret: { value: connection } }, byKey],
  ['an rclone configuration', `[blob]\ntype = azureblob\naccount = acct\nkey = ${key}\n`, byKey],
  ['a SAS token', `?${sasToken}`, bySas],
  ['a SAS token in quotes', `"${sasToken}"\n`, bySas],
  ['a SAS token in a variable', `sas=${sasToken}\n`, bySas],
  ['a SAS URL', `https://acct.blob.core.windows.net/etcd?${sasToken}\n`, bySas],
  ['a SAS URL for a self-hosted server', `${azurite}/acct/etcd?${sasToken}`, bySas, azurite],
  [
    "a service principal's variables",
    `AZURE_TENANT_ID=t\nAZURE_CLIENT_ID=c\nAZURE_CLIENT_SECRET=${secret}\n`,
    byApplication,
  ],
  [
    'the output of `az ad sp create-for-rbac`',
    JSON.stringify({ appId: 'c', password: secret, tenant: 't' }),
    byApplication,
  ],
  [
    'an AKS cloud configuration',
    JSON.stringify({ cloud: 'AzurePublicCloud', tenantId: 't', aadClientId: 'c', aadClientSecret: secret }),
    byApplication,
  ],
  [
    "an environment that also has other services' variables",
    { environment: { GCP_SERVICE_ACCOUNT_KEY: 'eyJ9', AZURE_STORAGE_KEY: key } },
    byKey,
  ],
])('reads Azure credentials from %s', async (_what, input, expected, ...[endpoint]) => {
  const { credentials, options } = await taken(url, input);
  expect(credentials).toEqual(expected);
  expect(options.endpoint).toBe(endpoint);
});

const github = { AZURE_TENANT_ID: 't', GITHUB_CLIENT_ID: 'c', GITHUB_CLIENT_SECRET: secret };
test.each<[string, Input, string]>([
  ['a client secret without a tenant and client ID', `AZURE_CLIENT_SECRET=${secret}\n`, 'such as AZURE_STORAGE_KEY='],
  [
    "another service's key in the environment",
    { environment: { GCP_SERVICE_ACCOUNT_KEY: key } },
    'such as AZURE_STORAGE_KEY=',
  ],
  ["another service's client secret in the environment", { environment: github }, 'such as AZURE_STORAGE_KEY='],
  ["another service's client secret in a Secret", { secret: github }, 'such as AZURE_STORAGE_KEY='],
  ["another service's key in a file", `GCP_SERVICE_ACCOUNT_KEY=${secret}AA`, 'such as AZURE_STORAGE_KEY='],
  [
    'a Cosmos DB connection string',
    `AccountEndpoint=https://acct.documents.azure.com;AccountKey=${key};`,
    'such as AZURE_STORAGE_KEY=',
  ],
  ['two connection strings', `${connection}\n${connection.replace('123456', '654321')}`, 'known format'],
  ['two keys under unknown names', `A_KEY=${key}\nB_KEY=A${key.slice(1)}`, 'A_KEY and B_KEY disagree'],
  ['two rclone remotes', `[a]\nkey = ${key}\n[b]\nkey = A${key.slice(1)}`, 'several sets of credentials: a, b'],
  ['an unexpanded variable', 'AZURE_STORAGE_KEY=${KEY}', 'not expanded'],
  ['a Secret with a comment after the key', { secret: { AZURE_STORAGE_KEY: `${secret} # prod` } }, 'comment'],
  ['a malformed account key', `AZURE_STORAGE_KEY=${secret}!`, 'not an account key'],
  ['a connection string for another account', connection.replace('acct', 'another'), 'accountname is not acct'],
  [
    "a BlobEndpoint that is not the account's blob service",
    `${connection};BlobEndpoint=https://backups.example`,
    'not the blob service',
  ],
  [
    'a SAS connection string without a BlobEndpoint',
    `QueueEndpoint=https://acct.queue.example;SharedAccessSignature=${sasToken}`,
    'no BlobEndpoint',
  ],
  ['an unknown Azure cloud', `AZURE_STORAGE_KEY=${key}\nAZURE_CLOUD_NAME=Mars`, 'no known Azure cloud'],
  [
    'a SAS URL for another account',
    `https://another.blob.core.windows.net/etcd?${sasToken}`,
    'not the blob service of the account acct',
  ],
  ['a SAS URL for another container', `https://acct.blob.core.windows.net/logs?${sasToken}`, 'for the container logs'],
  ['an expired SAS token', `${sasToken}&se=2020-01-01T00%3A00%3A00Z`, 'expired at 2020-01-01'],
  ['a SAS token that excludes the blob service', `${sasToken}&ss=qt`, 'blob service'],
  ['a SAS token without a signature', 'AZURE_STORAGE_SAS_TOKEN=sv=2025-01-05', 'no signature'],
])('refuses %s without showing the secret', async (_what, input, why) => {
  expect(await refused(url, input)).toContain(why);
});
