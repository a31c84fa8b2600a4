/**
 * Tests parsing Prometheus text, and servers that fail to deliver it. test/integration/doctor.test.ts uses a real etcd.
 */
import { createServer, type Server } from 'node:http';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { parseHistogram, readMetrics, sumMetric } from '../../../../core/cluster/etcd/metrics.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const text = `# HELP etcd_disk_wal_fsync_duration_seconds x
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 10
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.002"} 25
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 30
etcd_disk_wal_fsync_duration_seconds_sum 0.5
etcd_disk_wal_fsync_duration_seconds_count 30
etcd_disk_wal_fsync_duration_seconds_other_count 99
`;

describe('parsing a Prometheus histogram', () => {
  test('reads the buckets, omitting +Inf', () => {
    expect(parseHistogram(text, 'etcd_disk_wal_fsync_duration_seconds')).toEqual({
      total: 30,
      sumSeconds: 0.5,
      buckets: [
        { upToSeconds: 0.001, count: 10 },
        { upToSeconds: 0.002, count: 25 },
      ],
    });
  });

  test.each([
    ["a metric that isn't in the text", text, 'etcd_disk_backend_commit_duration_seconds'],
    ['empty text', '', 'x'],
    [
      'a histogram with an invalid number',
      text.replace('_sum 0.5', '_sum NaN'),
      'etcd_disk_wal_fsync_duration_seconds',
    ],
  ])('returns undefined for %s', (_, from, name) => {
    expect(parseHistogram(from, name)).toBeUndefined();
  });
});

test('sums a metric over its labels, ignoring longer names', () => {
  const inflight = ['# TYPE x_total gauge', 'x_total{From="a"} 1', 'x_total{From="b"} 2', 'x_total_other 9', ''].join(
    '\n',
  );
  expect(sumMetric(inflight, 'x_total')).toBe(3);
  expect(sumMetric('x_total 4\n', 'x_total')).toBe(4);
  expect(sumMetric(inflight, 'y')).toBe(0);
});

describe("fetching etcd's metrics", () => {
  let server: Server;
  let url = '';
  let body = '';
  beforeAll(async () => {
    server = createServer((request, response) => {
      if (body === 'silent') return;
      response.writeHead(request.url === '/metrics' && body !== '' ? 200 : 404);
      response.end(body);
    });
    url = `http://127.0.0.1:${await listenLocally(server)}`;
  });
  afterAll(() => {
    server.closeAllConnections();
    server.close();
  });

  test.each([
    ['returns the text of a normal response', text, text],
    ['fails on HTTP 404', '', 'metrics-silent'],
    ['fails on an oversized response', 'x'.repeat(5 * 1024 * 1024), 'metrics-silent'],
    ['times out if the server never responds', 'silent', 'TimeoutError'],
  ])(
    '%s',
    async (_, says, expected) => {
      body = says;
      const read = readMetrics(url, {}, AbortSignal.timeout(says === 'silent' ? 500 : 30_000));
      if (expected === text) expect(await read).toBe(text);
      else await expect(read).rejects.toMatchObject({ [expected === 'TimeoutError' ? 'name' : 'reason']: expected });
    },
    40_000,
  );
});
