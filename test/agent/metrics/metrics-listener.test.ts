import { expect, test } from '@jest/globals';
import { createServer } from 'node:http';
import { MetricsListener } from '../../../agent/metrics/open-metrics.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

test('serves only GET /metrics, and caches the result briefly', async () => {
  let looks = 0;
  const ended = new AbortController();
  const listener = new MetricsListener(() => Promise.resolve(`a ${(looks += 1)}\n`));
  await listener.listen({ host: '127.0.0.1', port: 0 }, ended.signal);
  const url = `http://127.0.0.1:${listener.port ?? 0}`;
  const scraped = await Promise.all([fetch(`${url}/metrics`), fetch(`${url}/metrics?x=y`)]);
  expect(await Promise.all(scraped.map((response) => response.text()))).toEqual(['a 1\n', 'a 1\n']);
  expect(scraped[0].headers.get('content-type')).toContain('text/plain');
  expect((await fetch(url)).status).toBe(404);
  expect((await fetch(`${url}/metrics`, { method: 'POST' })).status).toBe(405);
  ended.abort();
});

test("returns HTTP 500 if collecting the metrics fails, and doesn't cache the failure", async () => {
  let looks = 0;
  const ended = new AbortController();
  const listener = new MetricsListener(() =>
    (looks += 1) === 1 ? Promise.reject(new Error('no disk')) : Promise.resolve('b 1\n'),
  );
  await listener.listen({ host: '127.0.0.1', port: 0 }, ended.signal);
  const url = `http://127.0.0.1:${listener.port ?? 0}/metrics`;
  const failed = await fetch(url);
  expect([failed.status, await failed.text()]).toEqual([500, 'no disk\n']);
  expect(await (await fetch(url)).text()).toBe('b 1\n');
  ended.abort();
});

test('reports a port that is in use, without failing', async () => {
  const other = createServer();
  const port = await listenLocally(other);
  const ended = new AbortController();
  const listener = new MetricsListener(() => Promise.resolve(''));
  const listening = listener.listen({ host: '127.0.0.1', port }, ended.signal);
  while (listener.problem === undefined) await new Promise((resolve) => setTimeout(resolve, 5));
  expect(listener.problem).toMatch(new RegExp(`^no metrics on 127.0.0.1:${port}: .*EADDRINUSE`));
  ended.abort();
  await listening;
  other.close();
});
