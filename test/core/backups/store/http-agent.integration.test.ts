/** An integration test, because it takes ten seconds of real time. */
import { createHash } from 'node:crypto';
import { createServer } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { requestText } from '../../../../core/base/network/http.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { createHttpAgent } from '../../../../core/backups/store/http-agent.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const mebibyte = 1024 * 1024;

test('a slow but steady HTTPS upload outlasts the idle timeout, and arrives intact', async () => {
  const authority = createCertificateAuthority({ clusterName: 'store', nowMs: Date.now() });
  const { certificate, key } = issueKeyPair({ authority, profile: memberProfile('store', ['127.0.0.1']) });
  const body = Buffer.alloc(96 * mebibyte, 'not a multiple of the slice');
  await using server = createServer({ cert: certificate, key }, (request, response) => {
    void (async () => {
      const hash = createHash('sha1');
      let receivedBytes = 0;
      for await (const chunk of request as AsyncIterable<Buffer>) {
        hash.update(chunk);
        receivedBytes += chunk.length;
        // The socket buffers hide the end of the upload from the sender, so read that part quickly.
        if (receivedBytes % mebibyte < chunk.length && receivedBytes < 64 * mebibyte) await sleep(150);
      }
      response.end(hash.digest('hex'));
    })().catch(() => undefined);
  });
  const url = `https://127.0.0.1:${await listenLocally(server)}`;
  const agent = createHttpAgent(url, authority.certificate, true);
  const { text } = await requestText(url, { method: 'PUT', body, agent, timeout: 4_000 }).finally(() =>
    agent.destroy(),
  );
  expect(text).toBe(createHash('sha1').update(body).digest('hex'));
}, 60_000);
