/**
 * Checks compatibility with the released versions. Prints a line for each incompatibility, and exits with 1 if there
 * are any.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { checkout } from './cluster.ts';
import { readDocumented } from './documented.ts';
import { offeredBySource } from './offered.ts';
import { runAll } from './runs.ts';

const { quick } = parseArgs({ options: { quick: { type: 'boolean', default: false } } }).values;
const program = join(checkout, 'dist/kubectl-etcd');
if (!existsSync(program)) {
  process.stderr.write(`${program} is not there: npm run build\n`);
  process.exit(2);
}
const offered = await offeredBySource();
const { lines, breaks } = await runAll({ isQuick: quick });
for (const line of lines) offered.add(line);

const printed = /^(.*) -o json: /;
const looked = new Set([...lines].map((line) => printed.exec(line)?.[1]));
/** Commands that failed or never ran. Their missing fields are reported as one line. */
const unseen = new Set<string>();
const gone = readDocumented().filter((line) => {
  // A field that is null in this run may have any type.
  if (offered.has(line) || offered.has(line.replace(/ \w+$/, ' null'))) return false;
  // A required argument may become optional.
  if (offered.has(line.replace(/(: argument \d+) required/, '$1 optional'))) return false;
  const command = printed.exec(line)?.[1];
  if (command === undefined || looked.has(command)) return true;
  unseen.add(command);
  return false;
});
for (const each of breaks) process.stdout.write(`${each}\n`);
for (const command of unseen) process.stdout.write(`not seen, because of a break above: ${command} -o json\n`);
for (const line of gone) process.stdout.write(`documented, but no longer offered: ${line}\n`);
process.exitCode = breaks.length + unseen.size + gone.length === 0 ? 0 : 1;
