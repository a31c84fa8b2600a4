/** Dates a database by its Leases, which kubelets and controllers renew every few seconds. */
import type { Database } from '../bbolt/database.ts';
import { getStringAtPath } from '../kubernetes/fields.ts';
import { decodeObject } from '../kubernetes/object.ts';
import { visitWrites } from './records.ts';

const mostLeaves = 64;
const mostLeases = 9;
/** A lease that was renewed this many revisions before the last renewal may belong to a dead machine. */
const recentRevisions = 40;
/** How far apart two working clocks may be. */
export const clockToleranceMs = 5 * 60_000;

/**
 * When the database was last written to. Undefined if its last writes include no lease with a plausible time.
 * @throws {CorruptionError}
 */
export async function readTakenTime(database: Database): Promise<string | undefined> {
  const seen = new Set<string>();
  const byMachine = new Map<string, number>();
  let lastRenewal = 0;
  await visitWrites(database, { from: 'newest', mostLeaves }, ({ revision, key, value }) => {
    if (revision < lastRenewal - recentRevisions) return false;
    if (!key.includes('/leases/') || seen.has(key)) return true;
    seen.add(key);
    const stored = decodeObject(value);
    const lease = 'object' in stored ? stored.object : undefined;
    const renewedMs = Date.parse(getStringAtPath(lease, 'spec', 'renewTime') ?? '');
    if (!(renewedMs > 0 && renewedMs < Date.now() + clockToleranceMs)) return true;
    lastRenewal ||= revision;
    // Controllers hold their leases as HOST_UUID. Each machine gets one vote, since it has one clock.
    const machine =
      getStringAtPath(lease, 'metadata', 'labels', 'kubernetes.io/hostname') ??
      getStringAtPath(lease, 'spec', 'holderIdentity')?.split('_')[0] ??
      key;
    if (!byMachine.has(machine)) byMachine.set(machine, renewedMs);
    return seen.size < mostLeases;
  });
  const times = [...byMachine.values()].sort((one, other) => one - other);
  // The median ignores a wrong clock. Of two times it is the earlier, which never understates a loss.
  const median = times[(times.length - 1) >> 1];
  const latest = times.findLast((time) => time <= (median ?? 0) + 60_000);
  return latest === undefined ? undefined : new Date(latest).toISOString();
}
