/** Turns the rounds of a measurement into the cells of a table. */
import type { Table } from './results.ts';

export interface Comparison {
  readonly work: string;
  /** Seconds, one value for each round. */
  readonly ours: readonly number[];
  /** Empty if the standard tools can't do this. */
  readonly theirs: readonly number[];
}

export function comparisonTable(title: string, comparisons: readonly Comparison[], notes: readonly string[]): Table {
  const rows = comparisons.map(({ work, ours, theirs }) =>
    theirs.length === 0 ? [work, spread(ours), '', ''] : [work, spread(ours), spread(theirs), ratioOf(ours, theirs)],
  );
  return { title, columns: ['work', '`kubectl etcd`', 'the other way', 'ratio'], rows, notes };
}

/** The ratio of the medians, followed by the lowest and the highest ratio that any two rounds give. */
function ratioOf(ours: readonly number[], theirs: readonly number[]): string {
  const ratio = (median(ours) / median(theirs)).toFixed(2);
  const marked = Number(ratio) > 1 ? `**${ratio}**` : ratio;
  const best = Math.min(...ours) / Math.max(...theirs);
  const worst = Math.max(...ours) / Math.min(...theirs);
  return ours.length === 1 ? marked : `${marked} (${best.toFixed(2)} to ${worst.toFixed(2)})`;
}

/** Formats seconds as `MEDIAN s (LOWEST to HIGHEST)`. */
function spread(values: readonly number[]): string {
  const middle = median(values);
  const [lowest, highest] = [Math.min(...values), Math.max(...values)].map((value) => value.toFixed(digitsOf(middle)));
  return values.length === 1 ? seconds(middle) : `${seconds(middle)} (${lowest} to ${highest})`;
}

export function median(numbers: readonly number[]): number {
  const sorted = numbers.toSorted((a, b) => a - b);
  const [low = NaN, high = low] = sorted.slice(Math.floor((sorted.length - 1) / 2), Math.floor(sorted.length / 2) + 1);
  return (low + high) / 2;
}

/** Picks one field from each round. */
export function each<Field extends string>(rounds: readonly Readonly<Record<Field, number>>[], field: Field): number[] {
  return rounds.map((round) => round[field]);
}

export const seconds = (value: number): string => `${value.toFixed(digitsOf(value))} s`;
export const megabytes = (bytes: number): string => `${Math.round(bytes / 1e6)} MB`;
export const gigabytes = (bytes: number): string => `${Number((bytes / 1e9).toFixed(1))} GB`;
export const highest = (bytes: readonly number[]): string => megabytes(Math.max(...bytes));

function digitsOf(value: number): number {
  if (value < 2) return 2;
  return value < 20 ? 1 : 0;
}
