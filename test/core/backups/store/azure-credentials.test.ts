import { expect, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { openAzureSession } from '../../../../core/backups/store/azure/azure-client.ts';
import type { StoreOptions } from '../../../../core/backups/store/definition.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const folder = temporaryFolder();
const place = { kind: 'azure', url: 'azure://acct/etcd', account: 'acct', bucket: 'etcd', prefix: '' } as const;

/** Opens a store whose credentials file contains `text`. This sends no request. */
async function openWith(text: string, options: StoreOptions) {
  const path = join(folder, 'azure');
  writeFileSync(path, text);
  return await openAzureSession(place, { url: place.url, credentials: { kind: 'node-file', path }, options }, {});
}

test.each<[StoreOptions, string]>([
  [{}, 'http://127.0.0.1:10/acct/etcd'],
  [{ endpoint: 'http://127.0.0.1:9' }, 'http://127.0.0.1:9/acct/etcd'],
])(
  "uses the BlobEndpoint in the node's credentials file unless the store's options set an endpoint (options: %j)",
  async (options, url) => {
    const session = await openWith('AccountName=acct;AccountKey=a2V5;BlobEndpoint=http://127.0.0.1:10/acct\n', options);
    expect((await session.container()).url).toBe(url);
  },
);

test("names the node's credentials file if it contains no credentials", async () => {
  await expect(openWith('AZURE_CLIENT_SECRET=x\n', {})).rejects.toMatchObject({
    reason: 'store-credentials-missing',
    why: expect.stringContaining(join(folder, 'azure')) as unknown,
  });
});
