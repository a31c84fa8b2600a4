/** Judges what a round of a life has left, from the test's own record and its own look at the machines. Pure. */
import { isDeepStrictEqual } from 'node:util';
import type { Violation } from '../judge.ts';

/** What the machines that are on have on their disks, in use or set aside. */
export interface Copies {
  readonly writes: ReadonlySet<string>;
  /** The private keys of the CAs and of the service accounts. */
  readonly keys: ReadonlySet<string>;
}

export interface Round {
  /** The writes that the cluster served before the round, or those of the backup that the user has restored. */
  readonly owed: ReadonlySet<string>;
  /** Set if the cluster must serve nothing but these writes. */
  readonly isExact: boolean;
  readonly backedUp: ReadonlySet<string>;
  /** The keys that must be back, although no machine may have had them. A backup does. */
  readonly owedKeys: ReadonlySet<string>;
  /** After the last accident, and after the repair. */
  readonly before: Copies;
  readonly after: Copies;
  readonly served: ReadonlySet<string>;
  /** The stores and schedules, as the user has set them and as they are now. */
  readonly settings: readonly [set: unknown, now: unknown];
}

export const without = (all: ReadonlySet<string>, some: ReadonlySet<string>): string[] =>
  [...all].filter((each) => !some.has(each));

/** The user accepts every announced loss, but consent is no excuse here: whatever has survived must come back. */
export function judgeRound({ owed, isExact, backedUp, owedKeys, before, after, served, settings }: Round): Violation[] {
  const unserved = without(owed, served).filter((key) => before.writes.has(key) || backedUp.has(key));
  const undone = isExact ? without(served, owed) : [];
  const deleted = without(before.writes, after.writes);
  const lostKeys = without(new Set([...before.keys, ...owedKeys]), after.keys);
  const [set, now] = settings.map((each) => JSON.stringify(each));
  const checks: [isBroken: boolean, Violation['kind'], what: string][] = [
    [deleted.length > 0, 'loses-copy', `the last copy of ${deleted.length} writes is gone from the disks`],
    [lostKeys.length > 0, 'loses-key', `no machine has ${lostKeys.join(', ')}`],
    [
      unserved.length > 0,
      'loses-writes',
      `${unserved.length} writes survived on a disk or in a backup, but aren't served`,
    ],
    [undone.length > 0, 'false-success', `${undone.length} writes from after the restored backup are served`],
    [!isDeepStrictEqual(...settings), 'settings-changed', `the backup settings were ${set}, and are ${now}`],
  ];
  return checks.flatMap(([isBroken, kind, what]) => (isBroken ? { kind, what } : []));
}
