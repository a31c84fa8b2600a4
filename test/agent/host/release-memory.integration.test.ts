import { expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { pathToFileURL } from 'node:url';

/** Holds 100 MB of buffers until the work has ended, so that only a later garbage collection can free them. */
const script = `
  import { setTimeout as sleep } from 'node:timers/promises';
  const { releaseMemoryWhenIdle } = await import(process.argv[1]);
  const idleBytes = process.memoryUsage.rss();
  const grownBytes = () => process.memoryUsage.rss() - idleBytes;
  void releaseMemoryWhenIdle(new AbortController().signal);
  globalThis.buffers = Array.from({ length: 25 }, () => Buffer.alloc(4e6, 1));
  await sleep(100);
  const busyBytes = grownBytes();
  globalThis.buffers = undefined;
  for (let tries = 0; tries < 100 && grownBytes() > 20e6; tries += 1) await sleep(100);
  console.log(busyBytes, grownBytes());
`;

test('an idle process gives back the memory of the buffers that it no longer uses', () => {
  // Without these flags, V8 may happen to collect the buffers by itself.
  const flags = [
    '--no-memory-reducer',
    '--no-incremental-marking',
    '--initial-old-space-size=512',
    '--input-type=module',
  ];
  const argv = [...flags, '-e', script, pathToFileURL('agent/host/release-memory.ts').href];
  // The agent runs with this threshold too. It makes the C library unmap large buffers as soon as they are freed.
  const env = { KUBECTL_ETCD_TEST_TIME_SCALE: '0.02', MALLOC_MMAP_THRESHOLD_: '2097152' };
  const [busyBytes, restedBytes] = execFileSync(process.execPath, argv, { env, encoding: 'utf8' })
    .split(' ')
    .map(Number);
  expect(busyBytes).toBeGreaterThan(70e6);
  expect(restedBytes).toBeLessThan(20e6);
}, 30_000);
