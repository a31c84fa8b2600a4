import { expect, test } from '@jest/globals';
import { cleaningUp } from './cleaning-up.ts';

const fine = () => Promise.resolve();
const failing = (what: string) => () => Promise.reject(new Error(what));

test('cleans up whether the work succeeds or fails', async () => {
  const done: string[] = [];
  const clean = () => Promise.resolve(void done.push('cleaned'));
  expect(await cleaningUp(() => Promise.resolve('value'), clean)).toBe('value');
  await expect(cleaningUp(failing('disk full'), clean)).rejects.toThrow(/^disk full$/);
  expect(done).toEqual(['cleaned', 'cleaned']);
});

test("reports the work's error if both the work and the cleanup fail", async () => {
  await expect(cleaningUp(fine, failing('no room'))).rejects.toThrow(/^no room$/);
  await expect(cleaningUp(failing('disk full'), failing('no room'))).rejects.toThrow(
    /^disk full\nand something was left behind: no room$/,
  );
});
