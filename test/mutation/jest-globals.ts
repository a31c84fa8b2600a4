/** Stands in for `@jest/globals`, which can be imported only inside Jest. It has the same parts. */
import { ModuleMocker } from 'jest-mock';

export { expect } from 'expect';
export { afterAll, afterEach, beforeAll, beforeEach, describe, test } from 'jest-circus';

export const jest = new ModuleMocker(globalThis);
