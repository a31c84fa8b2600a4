import { wrongUsage } from '../../../core/failure.ts';

/** The recovery methods. */

export const methods = ['force-new-cluster', 'restore'] as const;
export type Method = (typeof methods)[number];

/** @throws {Failure} `wrong-usage`, exit code 2. */
export function parseMethod(flag: string | undefined): Method | undefined {
  const found = methods.find((method) => method === flag);
  if (flag === undefined || found !== undefined) return found;
  throw wrongUsage({
    reason: 'wrong-usage',
    what: `"${flag}" is not a recovery method`,
    next: methods.map((method) => `--method ${method}`).join(' or '),
  });
}
