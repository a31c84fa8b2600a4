import { expect, test } from '@jest/globals';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { streamUntilAborted } from '../../../../core/base/async/abort.ts';

test("an abortable stream doesn't keep chunks in memory after yielding them", async () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const passed: WeakRef<Buffer>[] = [];
  async function* source() {
    for (let piece = 0; piece < 50; piece += 1) {
      const bytes = Buffer.allocUnsafeSlow(1024);
      passed.push(new WeakRef(bytes));
      yield bytes;
    }
    await new Promise(setImmediate);
    collect();
    // The last one or two chunks may still be referenced from the stack.
    expect(passed.filter((bytes) => bytes.deref() !== undefined).length).toBeLessThan(5);
  }
  let pieces = 0;
  for await (const bytes of streamUntilAborted(source(), new AbortController().signal)) pieces += bytes.length / 1024;
  expect(pieces).toBe(50);
});

test('rejects with the abort reason while the source hangs, and stops the source', async () => {
  const aborting = new AbortController();
  let told = false;
  const silent: AsyncIterable<Buffer> = {
    [Symbol.asyncIterator]: () => ({
      next: () => new Promise(() => undefined),
      return: () => {
        told = true;
        return Promise.resolve({ done: true, value: undefined });
      },
    }),
  };
  const reading = streamUntilAborted(silent, aborting.signal).next();
  aborting.abort(new Error('enough'));
  await expect(reading).rejects.toThrow('enough');
  expect(told).toBe(true);
});
