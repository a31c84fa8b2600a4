/**
 * The Jest environment for tests that start processes. It adds a watchdog, because Jest's timeouts can end a test that
 * waits, but not a test that blocks its own process or a file that never reaches its tests.
 */
import { Worker } from 'node:worker_threads';
import { FastEnvironment } from './fast.ts';

export default class WatchedEnvironment extends FastEnvironment {
  readonly #watchdog: Worker;

  constructor(...of: ConstructorParameters<typeof FastEnvironment>) {
    super(...of);
    this.#watchdog = new Worker(new URL('watchdog.ts', import.meta.url), {
      workerData: { file: of[1].testPath, ...of[0].projectConfig.testEnvironmentOptions },
    });
    this.#watchdog.unref();
  }

  /** Jest calls this whenever a test or hook starts or ends. */
  handleTestEvent(): void {
    this.#watchdog.postMessage('alive');
  }

  override async teardown(): Promise<void> {
    await this.#watchdog.terminate();
    await super.teardown();
  }
}
