/**
 * The Jest environment of every test. It adds a time scale, faster globals and a watchdog to the Node environment.
 * Jest's timeouts can end a test that waits, but not a test that blocks its own process or a file that never reaches
 * its tests.
 */
import { runInContext } from 'node:vm';
import { Worker } from 'node:worker_threads';
import { TestEnvironment } from 'jest-environment-node';
import { removeTemporaryFolders } from '../local/temporary-folder.ts';
import type { Watch } from './watchdog.ts';

export interface TestEvent {
  readonly name: string;
  readonly test?: { readonly errors: unknown[] };
}

/**
 * Each test file gets a new context, and reading a global, even `Math`, calls out of it, which makes a tight loop a
 * hundred times as slow. So these become constants. Leave out any global that a test replaces, such as `Date`.
 */
const constantGlobals = `Array, ArrayBuffer, BigInt, Boolean, Buffer, DataView, Error, Int32Array, JSON, Map, Math, Number, Object,
  Promise, Reflect, RegExp, Set, String, Symbol, Uint32Array, Uint8Array, WeakMap, WeakSet`;

const watchdog = new Worker(new URL('watchdog.ts', import.meta.url));
watchdog.unref();

/** If a test fails and so does its `using` clean-up, Jest would show neither error, but only the one that wraps them. */
function unwrapped(failure: unknown): unknown[] {
  const [error] = [failure].flat() as (Partial<SuppressedError> | undefined)[];
  return error?.name === 'SuppressedError' ? [error.suppressed, error.error].flatMap(unwrapped) : [failure];
}

export default class WatchedEnvironment extends TestEnvironment {
  readonly #watch: Watch;

  constructor(...of: ConstructorParameters<typeof TestEnvironment>) {
    super(...of);
    const { timeScale, silentForMs } = of[0].projectConfig.testEnvironmentOptions;
    // The programs that a test starts inherit this.
    this.global.process.env['KUBECTL_ETCD_TEST_TIME_SCALE'] = String(timeScale);
    this.#watch = { file: of[1].testPath, silentForMs: Number(silentForMs) };
    watchdog.postMessage(this.#watch);
  }

  override async setup(): Promise<void> {
    await super.setup();
    if (this.context !== null) runInContext(`const { ${constantGlobals} } = globalThis;`, this.context);
  }

  handleTestEvent({ name, test }: TestEvent): void {
    if (name === 'test_fn_failure') test?.errors.push(...test.errors.splice(0).flatMap(unwrapped));
    if (name === 'hook_start' || name === 'test_fn_start' || name === 'test_done') watchdog.postMessage(this.#watch);
  }

  override async teardown(): Promise<void> {
    watchdog.postMessage(undefined);
    removeTemporaryFolders(this.global);
    await super.teardown();
  }
}
