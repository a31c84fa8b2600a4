/**
 * The base of our Jest environments: Node's, with faster globals and shorter waits. Each test file gets a new context,
 * and reading a global, even `Math`, calls out of it, which makes a tight loop a hundred times as slow.
 */
import { runInContext } from 'node:vm';
import { TestEnvironment } from 'jest-environment-node';
import { removeTemporaryFolders } from '../local/temporary-folder.ts';

/** These become constants, which are read directly. Leave out any global that a test replaces, such as `Date`. */
const constantGlobals = `Array, ArrayBuffer, BigInt, Boolean, Buffer, DataView, Error, Int32Array, JSON, Map, Math, Number, Object,
  Promise, Reflect, RegExp, Set, String, Symbol, Uint32Array, Uint8Array, WeakMap, WeakSet`;

export class FastEnvironment extends TestEnvironment {
  constructor(...of: ConstructorParameters<typeof TestEnvironment>) {
    super(...of);
    const { timeScale = 1 } = of[0].projectConfig.testEnvironmentOptions as { timeScale?: number };
    // The programs that a test starts inherit this.
    this.global.process.env['KUBECTL_ETCD_TEST_TIME_SCALE'] = String(timeScale);
  }

  override async setup(): Promise<void> {
    await super.setup();
    if (this.context !== null) runInContext(`const { ${constantGlobals} } = globalThis;`, this.context);
  }

  override async teardown(): Promise<void> {
    removeTemporaryFolders(this.global);
    await super.teardown();
  }
}
