import { Chains } from '../../snapshot/increment/chain.ts';
import type { SnapshotManifest } from '../../snapshot/manifest.ts';

const keptMs = 2 * 24 * 3_600_000;

interface Increment {
  readonly name: string;
  readonly manifest: SnapshotManifest;
  readonly timeMs: number;
}

/**
 * Why increments stay, by name; the others go. Two days of them do, as far as a full snapshot that stays leads there, and whatever these continue. So increments hold on to
 * no full snapshot that the rules would let go, and none is left without its beginning.
 * @param whole the full ones that stay, the newest first.
 */
export function keepIncrements(
  increments: readonly Increment[],
  whole: readonly Increment[],
  nowMs: number,
): ReadonlyMap<string, string> {
  const reasons = new Map<string, string>();
  const chains = new Chains([...whole, ...increments]);
  const newestMs = Math.min(
    nowMs,
    [...whole, ...increments].reduce((most, { timeMs }) => Math.max(most, timeMs), -Infinity),
  );
  for (const increment of increments) {
    if (newestMs - increment.timeMs > keptMs) continue;
    const links = chains.of(increment);
    // A full snapshot that makes it whole may be under way.
    if (typeof links === 'string') {
      if (increment.timeMs > (whole[0]?.timeMs ?? 0)) reasons.set(increment.name, 'it is waiting for a full snapshot');
      continue;
    }
    for (const { name } of links) if (!reasons.has(name)) reasons.set(name, `${increment.name} needs it`);
    reasons.set(increment.name, 'less than two days old');
  }
  return reasons;
}
