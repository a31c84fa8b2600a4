/**
 * Damages a member's files in 1,040 ways. Prints the share of keys that salvage recovers for each kind of damage, and
 * every incorrect report.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { kinds, tryInjury } from '../core/salvage/try-injury.ts';
import { work } from '../core/salvage/workload.ts';

const scratch = mkdtempSync('/tmp/salvage-');
const members = await Promise.all([work('3.4', 1, scratch), work('3.5', 2, scratch)]);
rmSync(scratch, { recursive: true });
for (const kind of kinds) {
  let [exact, right, all] = [0, 0, 0];
  for (const worked of members)
    for (let injury = 0; injury < 13; injury++) {
      const tried = await tryInjury(worked, kind, injury);
      [exact, right, all] = [exact + tried.report.counts.exact, right + tried.right, all + worked.truth.kvs.length];
      if (tried.problems.length === 0) continue;
      process.exitCode = 1;
      process.stdout.write(`  injury ${injury}: ${tried.problems.slice(0, 2).join('; ')}\n`);
    }
  const percent = (count: number) => ((100 * count) / all).toFixed(1);
  process.stdout.write(`${kind.join(', ')}: ${percent(right)}% right, ${percent(exact)}% exact\n`);
}
