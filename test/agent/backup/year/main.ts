/** hack/years: plays generated years, and prints each break of a rule. DESIGN.md explains the rules. */
import files from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { rules } from './judge.ts';
import { play } from './play.ts';
import { quickDisk } from './quick-disk.ts';

const print = (line: string) => process.stdout.write(`${line}\n`);

const seeds = process.argv.slice(2).flatMap((word) => {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(word) ?? [];
  if (first === undefined) return [NaN];
  return Array.from({ length: Number(last) - Number(first) + 1 }, (_, index) => Number(first) + index);
});
if (seeds.length === 0 || seeds.includes(NaN)) {
  process.stderr.write('usage: hack/years SEED|FIRST-LAST...; a single seed prints its story\n');
  process.exit(2);
}

Object.assign(files, quickDisk);
syncBuiltinESMExports();

const totals = new Map<string, number>();
const add = (what: string, count: number) => totals.set(what, (totals.get(what) ?? 0) + count);
let broken = 0;
for (const seed of seeds) {
  const { violations, counts, story } = await play(seed);
  if (seeds.length === 1) print(story.join('\n'));
  for (const [what, count] of counts) add(what, count);
  const [first] = violations;
  if (first === undefined) continue;
  broken += 1;
  add(`seeds that break rule ${first.rule} (${rules[first.rule]})`, 1);
  print(`seed ${seed} breaks rule ${first.rule}: ${first.what}`);
}
for (const what of [...totals.keys()].sort()) print(`${String(totals.get(what)).padStart(8)}  ${what}`);
print(`${seeds.length - broken} of ${seeds.length} seeds keep all rules`);
process.exitCode = broken === 0 ? 0 : 1;
