/** Gives memory back to the node after heavy work. Neither V8 nor the C library does that reliably in an idle process. */
import { setTimeout as sleep } from 'node:timers/promises';
import { scaledDelayMs } from '../../core/time/time-scale.ts';

const intervalMs = scaledDelayMs(10_000);
/**
 * The agent counts as idle below this share of a CPU core. We release memory only when idle, because doing so blocks
 * the agent for about 0.1 s.
 */
const idleCpuFraction = 0.1;
const minGrowthBytes = 12 * 1024 ** 2;
/**
 * The minimum number of intervals between memory releases, so that frequent incremental backups don't each trigger one.
 */
const minIntervalsBetweenReleases = 6;
/**
 * After this many intervals, release memory even if usage hasn't grown. Memory that was in use last time, for example
 * by a slow upload, may be free now.
 */
const maxIntervalsBetweenReleases = 90;

/** Runs until the signal aborts. */
export async function releaseMemoryWhenIdle(signal: AbortSignal): Promise<void> {
  let baselineBytes = process.memoryUsage.rss();
  let intervalsSinceRelease = minIntervalsBetweenReleases;
  let lastCpuUsage = process.cpuUsage();
  while (!signal.aborted) {
    await sleep(intervalMs, undefined, { ref: false });
    const { user, system } = process.cpuUsage(lastCpuUsage);
    lastCpuUsage = process.cpuUsage();
    intervalsSinceRelease += 1;
    const isIdle = (user + system) / 1000 < idleCpuFraction * intervalMs;
    const hasGrown = process.memoryUsage.rss() > baselineBytes + minGrowthBytes;
    if (!isIdle || intervalsSinceRelease < (hasGrown ? minIntervalsBetweenReleases : maxIntervalsBetweenReleases)) {
      continue;
    }
    collectGarbage();
    trimNativeHeap();
    baselineBytes = process.memoryUsage.rss();
    intervalsSinceRelease = 0;
  }
}

/**
 * Forces a garbage collection. Sets `--expose-gc` at runtime rather than on the command line, because the agent is
 * started in several ways, including by older manifests.
 */
function collectGarbage(): void {
  const { setFlagsFromString } = process.getBuiltinModule('node:v8');
  setFlagsFromString('--expose-gc');
  // Use `last-resort`, the only flavor of garbage collection that also unmaps V8's empty pages.
  process.getBuiltinModule('node:vm').runInNewContext("gc({ type: 'major', flavor: 'last-resort' })");
  setFlagsFromString('--no-expose-gc');
}

/**
 * Calls glibc's malloc_trim. On its own, glibc shrinks its heap only from the top, so one small allocation there keeps
 * about 40 MB of freed buffers resident.
 *
 * Node 24 has no foreign function interface, and a native add-on would have to be built for every platform. But SQLite's
 * extension loader calls a named function of a library. malloc_trim takes the loader's first argument, a pointer, as the
 * number of bytes to keep at the top, and never dereferences it.
 */
function trimNativeHeap(): void {
  try {
    using database = new (process.getBuiltinModule('node:sqlite').DatabaseSync)(':memory:', { allowExtension: true });
    const loader: { loadExtension: (library: string, entryPoint: string) => void } = database;
    loader.loadExtension('libc.so.6', 'malloc_trim');
  } catch {
    // Errors are expected. malloc_trim returns 1 if it has released memory, which SQLite treats as an error, and C
    // libraries other than glibc don't have the function.
  }
}
