/**
 * Declares test cases that only `hack/test.sh --all` runs. They are declared in every run, so that the faster runs
 * count them as skipped.
 */
import { describe, test } from '@jest/globals';

export const everything = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';

export const testAll = everything ? test : test.skip;

/** Like `test.each(all)`, but without `--all` only the `usual` cases run. */
export function testEach<Case extends string>(all: readonly Case[], usual: readonly Case[]) {
  return (title: string, body: (each: Case) => Promise<void>, timeoutMs: number): void => {
    for (const each of all)
      (everything || usual.includes(each) ? test : test.skip)(title.replace('%s', each), () => body(each), timeoutMs);
  };
}

/** Like `describe.each(all)`, but without `--all` only the `usual` cases run. */
export function describeEach<Case extends string>(all: readonly Case[], usual: readonly Case[]) {
  return (title: string, body: (each: Case) => void): void => {
    for (const each of all)
      (everything || usual.includes(each) ? describe : describe.skip)(title.replace('%s', each), () => body(each));
  };
}
