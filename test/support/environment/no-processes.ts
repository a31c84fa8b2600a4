/**
 * The Jest environment for unit tests. Starting a process fails the test, which keeps unit tests fast and portable.
 */
import childProcess from 'node:child_process';
import WatchedEnvironment, { type TestEvent } from './watched.ts';

const starters = ['exec', 'execFile', 'execFileSync', 'execSync', 'fork', 'spawn', 'spawnSync'] as const;
const real = Object.fromEntries(starters.map((name) => [name, childProcess[name]]));

export default class NoProcessesEnvironment extends WatchedEnvironment {
  #refusal: Error | undefined;

  override async setup(): Promise<void> {
    await super.setup();
    const refuse = (command: string): never => {
      this.#refusal = new Error(
        `a unit test may not start a process (${command}): name the file *.integration.test.ts`,
      );
      throw this.#refusal;
    };
    Object.assign(childProcess, Object.fromEntries(starters.map((name) => [name, refuse])));
  }

  /** Fails the test even if the code under test caught the error from starting a process and carried on. */
  override handleTestEvent(event: TestEvent): void {
    super.handleTestEvent(event);
    if (event.name !== 'test_done' || this.#refusal === undefined) return;
    event.test?.errors.push(this.#refusal);
    this.#refusal = undefined;
  }

  override async teardown(): Promise<void> {
    Object.assign(childProcess, real);
    await super.teardown();
  }
}
