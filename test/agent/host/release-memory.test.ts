import { expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { pathToFileURL } from 'node:url';

/** Keeps every fiftieth buffer of 100 MB, so that the heap can't shrink from its top. */
const script = `
  import { setTimeout as sleep } from 'node:timers/promises';
  const { releaseMemoryWhenIdle } = await import(process.argv[1]);
  const idleBytes = process.memoryUsage.rss();
  const grownBytes = () => process.memoryUsage.rss() - idleBytes;
  void releaseMemoryWhenIdle(new AbortController().signal);
  const work = () => Array.from({ length: 2000 }, () => Buffer.alloc(50_000, 1)).filter((_, at) => at % 50 === 49);
  globalThis.kept = work();
  const busyBytes = grownBytes();
  for (let tries = 0; tries < 100 && grownBytes() > 20e6; tries += 1) await sleep(100);
  console.log(busyBytes, grownBytes());
`;

test('an idle process gives back the memory between the buffers that it still uses', () => {
  const argv = ['--input-type=module', '-e', script, pathToFileURL('agent/host/release-memory.ts').href];
  const env = { KUBECTL_ETCD_TEST_TIME_SCALE: '0.02' };
  const [busyBytes, restedBytes] = execFileSync(process.execPath, argv, { env, encoding: 'utf8' })
    .split(' ')
    .map(Number);
  expect(busyBytes).toBeGreaterThan(70e6);
  expect(restedBytes).toBeLessThan(20e6);
}, 30_000);
