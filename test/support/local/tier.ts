/**
 * Declares the slow cases, which KUBECTL_ETCD_TEST_ALL=yes switches on, as `hack/test.sh --release` and `--all` do. They
 * are declared in every run, so that the faster runs count them as skipped.
 */
import { format } from 'node:util';
import { describe, test } from '@jest/globals';

export const everything = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';

/** Set by the nightly job, which has hours to repeat the tests of `--all` with more seeds and variants. */
export const nightly = everything && process.env['KUBECTL_ETCD_TEST_NIGHTLY'] === 'yes';

/** How often a long random test repeats in this run. */
export function repeats(counts: Readonly<Record<'usual' | 'all' | 'nightly', number>>): number {
  if (nightly) return counts.nightly;
  return everything ? counts.all : counts.usual;
}

/** How many runs a costly property gets: `all` with `--all`, and otherwise a quarter of that. */
export const runs = (all: number): number => (everything ? all : Math.ceil(all / 4));

export const testAll = everything ? test : test.skip;
export const testAllConcurrent = everything ? test.concurrent : test.concurrent.skip;

/** Like `test.each(all)`, but without `--all` only the `usual` cases run. */
export function testEach<Case extends string>(all: readonly Case[], usual: readonly Case[]) {
  return (title: string, body: (each: Case) => Promise<void>, timeoutMs?: number): void => {
    for (const each of all) {
      (everything || usual.includes(each) ? test : test.skip)(title.replace('%s', each), () => body(each), timeoutMs);
    }
  };
}

/** Like `test.each` for a table with several columns. The rows in `others` run only with `--all`. */
export function testRows<Row extends readonly [unknown, ...unknown[]]>(table: {
  readonly usual: readonly Row[];
  readonly others: readonly Row[];
  readonly concurrent?: boolean;
}) {
  return (title: string, body: (...row: Row) => Promise<void> | void, timeoutMs?: number): void => {
    const declare = table.concurrent === true ? test.concurrent : test;
    const placeholders = title.match(/%[sj]/g)?.length ?? 0;
    for (const row of [...table.usual, ...table.others]) {
      (everything || table.usual.includes(row) ? declare : declare.skip)(
        format(title, ...row.slice(0, placeholders)),
        async () => body(...row),
        timeoutMs,
      );
    }
  };
}

/** Like `describe.each(all)`, but without `--all` only the `usual` cases run. */
export function describeEach<Case extends string>(all: readonly Case[], usual: readonly Case[]) {
  return (title: string, body: (each: Case) => void): void => {
    for (const each of all) {
      (everything || usual.includes(each) ? describe : describe.skip)(title.replace('%s', each), () => body(each));
    }
  };
}
