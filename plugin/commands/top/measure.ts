/** Computes each member's rates from two samples. Pure. */
import { Failure } from '../../../core/failure.ts';
import type { MemberLoad } from '../../../core/protocol/maintenance.ts';
import { percentileMs } from '../../report/units.ts';

export type MemberLoadByNode = ReadonlyMap<string, MemberLoad | Failure>;

/** A contract with scripts: fields are only added. Unknown values are null. */
export interface MemberRates {
  readonly node: string;
  readonly role: 'leader' | 'follower' | 'learner' | 'no leader' | null;
  /** Why the member doesn't answer. */
  readonly error: string | null;
  readonly dbSizeBytes: number | null;
  readonly dbInUseBytes: number | null;
  readonly revision: number | null;
  /** Latency of an empty linearizable read. */
  readonly readMs: number | null;
  readonly writesPerSecond: number | null;
  readonly readsPerSecond: number | null;
  readonly sentBytesPerSecond: number | null;
  /** The 99th percentile over the sample interval. */
  readonly fsyncMs: number | null;
  readonly commitMs: number | null;
  readonly slowRequests: number | null;
  readonly watchers: number | null;
}

export function memberRates(before: MemberLoadByNode, after: MemberLoadByNode): MemberRates[] {
  return [...after].map(([node, load]) => {
    const earlier = before.get(node);
    return ratesOf(node, earlier instanceof Failure ? undefined : earlier, load);
  });
}

function ratesOf(node: string, before: MemberLoad | undefined, now: MemberLoad | Failure): MemberRates {
  const unknown = {
    writesPerSecond: null,
    readsPerSecond: null,
    sentBytesPerSecond: null,
    fsyncMs: null,
    commitMs: null,
    slowRequests: null,
    watchers: null,
  };
  if (now instanceof Failure) {
    const nothing = { dbSizeBytes: null, dbInUseBytes: null, revision: null, readMs: null };
    return { node, role: null, error: now.what, ...nothing, ...unknown };
  }
  const { status, metrics, memberId } = now;
  const { dbSizeBytes, dbInUseBytes, revision, readMs = null } = status;
  const known = { node, role: roleOf(status, memberId), error: null, dbSizeBytes, dbInUseBytes, revision, readMs };
  const then = before?.metrics;
  // A restart resets the member's counters.
  if (metrics === undefined || then === undefined || metrics.puts < then.puts) return { ...known, ...unknown };
  const seconds = Math.max(0.001, (Date.parse(now.at) - Date.parse(before?.at ?? now.at)) / 1000);
  const rate = (of: 'puts' | 'deletes' | 'reads' | 'sentBytes') => Math.max(0, metrics[of] - then[of]) / seconds;
  return {
    ...known,
    writesPerSecond: rate('puts') + rate('deletes'),
    readsPerSecond: rate('reads'),
    sentBytesPerSecond: rate('sentBytes'),
    fsyncMs: (metrics.walFsync && percentileMs(metrics.walFsync, then.walFsync, 0.99)) ?? null,
    commitMs: (metrics.backendCommit && percentileMs(metrics.backendCommit, then.backendCommit, 0.99)) ?? null,
    slowRequests: metrics.slowRequests - then.slowRequests,
    watchers: metrics.watchers,
  };
}

function roleOf({ learner, leader }: MemberLoad['status'], memberId: string): MemberRates['role'] {
  if (learner) return 'learner';
  return leader === '0' ? 'no leader' : leader === memberId ? 'leader' : 'follower';
}
