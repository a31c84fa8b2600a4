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

// Opening a session sends no request.
describe("a node's file", () => {
  const filesFor = (kind: string) =>
    documentedFormats.filter(({ content, credentials }) => typeof content === 'string' && credentials.kind === kind);
  const storeWith = ({ url, content }: Sample) => {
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
