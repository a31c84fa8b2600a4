/** Agents parse a declared Secret and a node's file again after an upgrade, so a lost format would stop the backups. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { StorageSharedKeyCredential } from '@azure/storage-blob';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { resolveDeclaration } from '../../../agent/declaration/resolve.ts';
import { parseDeclaration } from '../../../agent/declaration/schema.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { openAzureSession } from '../../../core/backups/store/azure/azure-client.ts';
import { endpointHostAndPort } from '../../../core/backups/store/http-agent.ts';
import { parseStoreUrl } from '../../../core/backups/store/parse-store-url.ts';
import { openS3Session } from '../../../core/backups/store/s3/s3-client.ts';
import { documentedFormats, type Sample } from '../../core/backups/store/credentials/documented-formats.ts';
import { taken } from '../../core/backups/store/credentials/read.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const { env } = process;
const path = join(temporaryFolder(), 'store');
beforeAll(() => {
  process.env = { AWS_REGION: 'us-east-1', AWS_EC2_METADATA_DISABLED: 'true', AWS_CONFIG_FILE: `${path}.none` };
});
afterAll(() => {
  process.env = env;
});

test.each(documentedFormats)('store add reads $title', async ({ url, content, credentials, endpoint }) => {
  const parsed = await taken(url, typeof content === 'string' ? content : { secret: content });
  expect([parsed.credentials, parsed.options.endpoint]).toEqual([credentials, endpoint]);
});

// az prints a SAS in quotation marks, which a value of a Secret must not have.
const secretSamples = documentedFormats.filter(
  ({ content }) => typeof content !== 'string' || !content.startsWith('"'),
);

test.each(secretSamples)('a declared Secret may hold $title', async ({ url, content, credentials, endpoint }) => {
  const main = omitUndefined({ url, endpoint, existingSecret: 'login', encryption: false });
  const declaration = parseDeclaration(JSON.stringify({ clusterName: 'prod', backups: { stores: { main } } }));
  const secret = () => (typeof content === 'string' ? { key: content } : content);
  const { stores } = await resolveDeclaration(declaration, { secret, hasPki: false });
  expect(stores[0]?.credentials).toEqual(credentials);
});

const server = 'https://minio.example:9000';
const azureKey = `${'a'.repeat(86)}==`;
const ownPrefixes: Sample[] = [
  ...[
    `BACKUP_ACCESS_KEY_ID=a\nBACKUP_SECRET_ACCESS_KEY=b\nBACKUP_ENDPOINT=${server}\nDB_ENDPOINT=db`,
    `BACKUP_S3_ACCESS_KEY=a\nBACKUP_S3_SECRET_KEY=b\nBACKUP_ENDPOINT=${server}`,
    `BACKUP_ACCESS_KEY=a\nBACKUP_SECRET_KEY=b\nAWS_ENDPOINT_URL=${server}`,
    `RCLONE_CONFIG_A_ACCESS_KEY_ID=a\nRCLONE_CONFIG_A_SECRET_ACCESS_KEY=b\nRCLONE_CONFIG_A_ENDPOINT=${server}`,
    `backup:\n  accessKey: a\n  secretKey: b\n  endpoint: ${server}`,
    `{"backupAccessKey": "a", "backupSecretKey": "b", "backupEndpoint": "${server}"}`,
    `SES_ACCESS_KEY=x\nSES_SECRET_KEY=y\nS3_ACCESS_KEY=a\nS3_SECRET_KEY=b\nS3_ENDPOINT=${server}`,
  ].map((content): Sample => ({
    title: JSON.stringify(content),
    url: 's3://bucket/prod',
    content,
    credentials: { kind: 's3', accessKeyId: 'a', secretAccessKey: 'b' },
    endpoint: server,
  })),
  {
    title: "an application with a prefix of the user's own",
    url: 'azure://acct/etcd/prod',
    content: 'BACKUP_TENANT_ID=t\nBACKUP_CLIENT_ID=c\nBACKUP_CLIENT_SECRET=s\nGITHUB_CLIENT_SECRET=x',
    credentials: { kind: 'azure', application: { tenantId: 't', clientId: 'c', clientSecret: 's' } },
  },
  {
    title: "an account key beside another service's tenant",
    url: 'azure://acct/etcd/prod',
    content: `MY_KEY=${azureKey}\nGRAPH_TENANT_ID=t\nGRAPH_ENDPOINT=https://graph.example`,
    credentials: { kind: 'azure', accountKey: azureKey },
  },
];

// Opening a session sends no request.
describe("a node's file", () => {
  const filesFor = (kind: string) =>
    [...documentedFormats, ...ownPrefixes].filter(
      ({ content, credentials }) => typeof content === 'string' && credentials.kind === kind,
    );
  const storeWith = ({ url, content }: Pick<Sample, 'url' | 'content'>) => {
    writeFileSync(path, typeof content === 'string' ? content : '');
    return { url, credentials: { kind: 'node-file', path } } as const;
  };

  test.each(filesFor('s3'))('may hold $title', async (sample) => {
    const storeUrl = parseStoreUrl(sample.url);
    if (storeUrl.kind !== 's3') throw new Error('not an S3 sample');
    const { client, address } = await openS3Session(storeUrl, storeWith(sample), {});
    expect({ kind: 's3', ...(await client.config.credentials()) }).toMatchObject(sample.credentials);
    expect(address).toBe(endpointHostAndPort(sample.endpoint ?? 'https://s3.amazonaws.com'));
  });

  test('is refused if it has two sets of keys with prefixes of their own', async () => {
    const url = 's3://bucket/prod';
    const storeUrl = parseStoreUrl(url);
    if (storeUrl.kind !== 's3') throw new Error('not an S3 URL');
    const content = 'A_ACCESS_KEY=a\nA_SECRET_KEY=b\nB_ACCESS_KEY=c\nB_SECRET_KEY=d';
    await expect(openS3Session(storeUrl, storeWith({ url, content }), {})).rejects.toMatchObject({
      why: expect.stringContaining('A_ACCESS_KEY and B_ACCESS_KEY disagree'),
    });
  });

  test.each(filesFor('azure'))('may hold $title', async (sample) => {
    const { credentials, endpoint = 'https://acct.blob.core.windows.net' } = sample;
    const storeUrl = parseStoreUrl(sample.url);
    if (storeUrl.kind !== 'azure' || credentials.kind !== 'azure') throw new Error('not an Azure sample');
    const { accountKey, sasToken, application } = credentials;
    const { url, credential } = await (await openAzureSession(storeUrl, storeWith(sample), {})).container();
    expect(url).toBe(`${endpoint}/etcd${sasToken === undefined ? '' : `?${sasToken}`}`);
    const signatureOf = (signer: unknown) =>
      signer instanceof StorageSharedKeyCredential && signer.computeHMACSHA256('');
    expect(signatureOf(credential)).toBe(signatureOf(accountKey && new StorageSharedKeyCredential('acct', accountKey)));
    if (application !== undefined) {
      expect(credential).toMatchObject({ tenantId: application.tenantId, clientSecret: application.clientSecret });
    }
  });
});
