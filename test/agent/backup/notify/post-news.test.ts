import { createServer } from 'node:http';
import { expect, test } from '@jest/globals';
import { webhookBodyFor, postWebhook } from '../../../../agent/backup/notify/send-notification.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const message = { text: 'prod: it fails', event: 'failed', cluster: 'prod', schedule: 'main', store: 'eu', at: 'now' };

test.each([
  ['https://hooks.slack.com/services/T0/B0/x', { text: message.text }],
  ['https://discord.com/api/webhooks/1/x', { content: message.text }],
  ['https://example.org/hook', message],
  // A look-alike host.
  ['https://hooks.slack.com.example.org/x', message],
])('formats a notification as the webhook at %s expects', (url, body) => {
  expect(webhookBodyFor(url, message)).toEqual(body);
});

test('formats a notification for Microsoft Teams as an Adaptive Card', () => {
  const url = 'https://prod-1.westeurope.logic.azure.com/workflows/x';
  expect(JSON.stringify(webhookBodyFor(url, message))).toContain('"type":"TextBlock","text":"prod: it fails"');
});

test("doesn't wait for an endless response body, and omits the URL from errors", async () => {
  const server = createServer((request, answer) => {
    answer.writeHead(request.url === '/good' ? 200 : 403).write('and so on');
  });
  const url = `http://127.0.0.1:${await listenLocally(server)}`;
  await postWebhook(`${url}/good`, message);
  await expect(postWebhook(`${url}/a-secret`, message)).rejects.toThrow(/^127\.0\.0\.1 answers 403$/);
  server.close();
});
