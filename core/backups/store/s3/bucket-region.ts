/** Finds the region of a bucket at Amazon, so that a missing or wrong region does no harm. */
import { ListObjectsV2Command, S3Client, S3ServiceException, type S3ClientConfig } from '@aws-sdk/client-s3';

/** The bucket's region, if the server has named it in its refusal. */
export function bucketRegionOf(error: unknown): string | undefined {
  const region = error instanceof S3ServiceException ? error.$response?.headers['x-amz-bucket-region'] : undefined;
  return region !== undefined && /^[a-z\d-]{1,63}$/.test(region) ? region : undefined;
}

/**
 * A client that starts in the given region, and moves to the bucket's region once Amazon has named it. The SDK's own
 * redirects are forgotten after each request, and fail for HEAD in opt-in regions, which answer 400 instead of 301.
 */
export function createAmazonClient(
  config: S3ClientConfig,
  target: { readonly region: string; readonly bucket: string; readonly prefix: string },
): S3Client {
  let { region } = target;
  const client = new S3Client({ ...config, region: () => Promise.resolve(region) });
  const listing = { Bucket: target.bucket, Prefix: target.prefix, MaxKeys: 1 };
  client.middlewareStack.add(
    (next, { commandName }) =>
      async (args) => {
        const triedRegion = region;
        try {
          return await next(args);
        } catch (error) {
          const status = error instanceof S3ServiceException ? error.$metadata.httpStatusCode : undefined;
          if (status !== 301 && status !== 400) throw error;
          const bucketRegion = bucketRegionOf(error);
          region = bucketRegion ?? region;
          // The answer to HEAD may lack the region. A listing passes through here too, and learns it.
          if (bucketRegion === undefined && commandName === 'HeadObjectCommand') {
            await client.send(new ListObjectsV2Command(listing)).catch(() => undefined);
          }
          if (region === triedRegion) throw error;
          return await next(args);
        }
      },
    { step: 'initialize', name: 'findRegion' },
  );
  return client;
}
