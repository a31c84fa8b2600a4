/** Puts a steady write load on a member and reads its disk latency. */
import { ProtobufWriter } from './protobuf-writer.ts';
import { keyPrefix, RawEtcd } from './fill.ts';

/** 50 writes of 1 KiB per second, like a quiet cluster of a few dozen nodes. */
const writeEveryMs = 20;
const valueBytes = 1024;

/** Writes until disposed of, without waiting for responses. */
export function writeSteadily(url: string): Disposable {
  const etcd = new RawEtcd({ url, credentials: {} });
  const value = Buffer.alloc(valueBytes, 'x');
  let count = 0;
  const timer = setInterval(() => {
    count += 1;
    // PutRequest: key 1, value 2.
    const request = new ProtobufWriter()
      .text(1, `${keyPrefix}/load/${count % 1000}`)
      .bytes(2, value)
      .take();
    etcd.call('KV/Put', request).catch(() => undefined);
  }, writeEveryMs);
  return {
    [Symbol.dispose]: () => {
      clearInterval(timer);
      etcd[Symbol.dispose]();
    },
  };
}

/** A Prometheus histogram: cumulative counts by upper bound in seconds. The last bound is Infinity. */
export type Histogram = ReadonlyMap<number, number>;

/** Parses a histogram without labels from a metrics page. The result is empty if the metric is missing. */
export function readHistogram(page: string, name: string): Histogram {
  const lines = page.matchAll(new RegExp(`^${name}_bucket\\{le="([^"]+)"\\} (\\S+)$`, 'gm'));
  return new Map([...lines].map(([, most = '', count]) => [most === '+Inf' ? Infinity : Number(most), Number(count)]));
}

/** Sums the increase in each bucket over one or more intervals. */
export function between(stretches: readonly (readonly [before: Histogram, after: Histogram])[]): Histogram {
  const sum = new Map<number, number>();
  for (const [before, after] of stretches)
    for (const [most, count] of after) sum.set(most, (sum.get(most) ?? 0) + count - (before.get(most) ?? 0));
  return sum;
}

/** Interpolates linearly within a bucket, like Prometheus' histogram_quantile. Returns NaN if there are no samples. */
export function quantile(histogram: Histogram, share: number): number {
  const buckets = [...histogram].sort(([one], [other]) => one - other);
  const rank = (buckets.at(-1)?.[1] ?? 0) * share;
  let below = { most: 0, count: 0 };
  for (const [most, count] of buckets) {
    if (count >= rank && count > below.count)
      return most === Infinity
        ? below.most
        : below.most + ((most - below.most) * (rank - below.count)) / (count - below.count);
    below = { most, count };
  }
  return NaN;
}
