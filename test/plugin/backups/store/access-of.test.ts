/** Tests how the bucket flags of `store add` become the options sent to the nodes. */
import { expect, test } from '@jest/globals';
import { storeAccessFromFlags } from '../../../../plugin/backups/store/run-add.ts';
import type { AddFlags } from '../../../../plugin/backups/store/flags.ts';
import type { CommandContext } from '../../../../plugin/connect/context.ts';

const options = async (flags: AddFlags) =>
  (await storeAccessFromFlags({ url: 's3://bucket/prod', flags, context: { environment: {} } as CommandContext }))
    .options;

test('passes on the checksum and storage class options', async () => {
  const flags = { checksums: 'supported', storageClass: 'STANDARD_IA' };
  expect(await options(flags)).toEqual(flags);
  expect(await options({})).toEqual({});
});

test.each<[AddFlags, string]>([
  [{ checksums: 'md5' }, '--checksums "md5"'],
  [{ storageClass: 'standard ia' }, '--storage-class "standard ia"'],
  [{ serverSideEncryption: 'rot13' }, '--server-side-encryption "rot13"'],
  [{ endpoint: 'https://s3.example/bucket' }, '--endpoint "https://s3.example/bucket": use only http(s)://HOST[:PORT]'],
])('rejects %j and names the flag', async (flags, what) => {
  await expect(options(flags)).rejects.toMatchObject({ exit: 2, what: expect.stringContaining(what) as unknown });
});

test.each([
  ['minio.example:9000', '--endpoint https://minio.example:9000'],
  ['10.0.0.7', '--endpoint https://10.0.0.7'],
  ['http://s3.example/bucket/', '--endpoint http://s3.example'],
])('rejects the endpoint %s and suggests the corrected flag', async (endpoint, next) => {
  await expect(options({ endpoint })).rejects.toMatchObject({ exit: 2, next });
});
