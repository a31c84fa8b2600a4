import { quorumOf } from '../../core/operation/quorum.ts';

/** Says why an even number of voting members gains nothing. */
export function noSaferThanFewer(count: number): string {
  return `${count} members are no safer than ${count - 1}: in both cases ${count - quorumOf(count)} may fail`;
}
