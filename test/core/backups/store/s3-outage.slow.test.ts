/** Outages that last longer than the SDK's retries. */
import '../../../integration/stores/one-realm.ts';
import { afterEach, expect, test } from '@jest/globals';
import { ListObjectsV2Command, S3Client } from '@aws-sdk/client-s3';
import { createServer } from 'node:http';
import type { Server, ServerResponse } from 'node:http';
import { rejectNonS3Responses } from '../../../../core/backups/store/s3/non-s3-response.ts';
import { retryDuringOutage } from '../../../../core/backups/store/s3/s3-client.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

let server: Server;
afterEach(() => void server.close());

const well = (answer: ServerResponse) =>
  answer.writeHead(200, { 'content-type': 'application/xml' }).end('<ListBucketResult/>');
const gone = (answer: ServerResponse) => answer.destroy();
/** Responds like a load balancer that has no backends. */
const unavailable = (answer: ServerResponse) =>
  answer.writeHead(503, { 'content-type': 'text/html' }).end('<html><title>503 Service Unavailable</title></html>');

async function ask(answers: readonly ((answer: ServerResponse) => unknown)[], requests: number): Promise<unknown[]> {
  const left = [...answers];
  server = createServer((_request, answer) => void (left.shift() ?? well)(answer));
  const endpoint = `http://127.0.0.1:${await listenLocally(server)}`;
  const credentials = { accessKeyId: 'anna', secretAccessKey: 'only-for-this-test' };
  // Disable the SDK's retries, so that only ours are tested.
  const client = new S3Client({ endpoint, region: 'eu', credentials, forcePathStyle: true, maxAttempts: 1 });
  rejectNonS3Responses(client);
  retryDuringOutage(client);
  const said: unknown[] = [];
  for (let request = 0; request < requests; request += 1) {
    said.push(await client.send(new ListObjectsV2Command({ Bucket: 'b' })).then(() => 'listed', String));
  }
  client.destroy();
  return said;
}

test('waits out an outage of a server that has responded before, even behind a load balancer', async () => {
  expect(await ask([well, gone, unavailable], 2)).toEqual(['listed', 'listed']);
});

test('fails at once if the server has never responded', async () => {
  expect(await ask([unavailable], 1)).toEqual([expect.stringContaining('Service Unavailable')]);
});
