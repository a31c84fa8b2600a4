/** hack/bench: measures the product against the standard tools and writes the results to docs/figures.md. */
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Failure, messageOf } from '../../core/base/errors/failure.ts';
import { lastRelease } from '../lab/last-release.ts';
import { checkout } from '../lab/where.ts';
import { pluginProgram } from '../support/local/local-cluster.ts';
import type { Bench } from './bench.ts';
import { currentOrigin, hasSameCode } from './origin.ts';
import { measureParts, parts } from './parts.ts';
import { renderResults, renderTable, sectionsToKeep } from './results.ts';
import { runTimed } from './run-timed.ts';

const help = `hack/bench: builds dist/, measures it, and replaces those parts of docs/figures.md.

  hack/bench [PART...] [flags]     PARTs (default: all): ${parts.join(', ')}

  --rounds N         how often to repeat each comparison (default 3); idle, large and scale run once
  --with-release     measure the last release right after each part, and print its results too
  --no-write         only print the results
  --small            small sizes and one round, to try the benchmark itself; implies --no-write
  --megabytes N      the size of the databases (default 1000, or 100 with --small)
  --out FILE         write there instead of docs/figures.md
  --directory DIR    where databases go; scale needs 40 GB (default ${tmpdir()})
  --kubectl PATH     the kubectl for the parts without the lab (default: the one on PATH)

The page names one commit and machine. If the product's code or the machine has changed since, its other parts are dropped.
rescue, recover, restore, everyday and idle replace any running lab with new ones, and leave none. Run the other parts with the lab down.
To save time, name rescue and recover in one call, which share the script's rounds. Likewise, restore, everyday and idle share a lab.
Let nothing else run meanwhile. Ctrl-C finishes the current round and cleans up; a second one exits at once.
`;

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    help: { type: 'boolean', short: 'h' },
    small: { type: 'boolean', default: false },
    rounds: { type: 'string' },
    'with-release': { type: 'boolean', default: false },
    'no-write': { type: 'boolean', default: false },
    megabytes: { type: 'string' },
    out: { type: 'string', default: join(checkout, 'docs/figures.md') },
    directory: { type: 'string', default: tmpdir() },
    kubectl: { type: 'string', default: 'kubectl' },
  },
});
const say = (line: string) => void process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${line}\n`);

// Exiting at once would leave gigabytes of files, a running etcd or a half-restored lab behind.
const stop = new AbortController();
const interrupts = ['SIGINT', 'SIGTERM'] as const;
const interrupt = () => {
  say('interrupted: finishing this round and cleaning up; interrupt again to exit at once');
  for (const name of interrupts) process.off(name, interrupt);
  stop.abort(new Error('interrupted'));
};
for (const name of interrupts) process.on(name, interrupt);

const megabytes = Number(flags.megabytes ?? (flags.small ? 100 : 1000));
const rounds = Number(flags.rounds ?? (flags.small ? 1 : 3));
const unknown = positionals.find((name) => !parts.includes(name));
if (flags.help === true) process.stdout.write(help);
else if (unknown !== undefined) {
  process.stderr.write(`there is no part ${unknown}\n\n${help}`);
  process.exitCode = 2;
} else if (!(megabytes > 0)) {
  process.stderr.write('--megabytes must be a positive number\n');
  process.exitCode = 2;
} else if (!Number.isInteger(rounds) || rounds < 1) {
  process.stderr.write('--rounds must be a positive whole number\n');
  process.exitCode = 2;
} else {
  await run(positionals.length === 0 ? parts : positionals).catch((error: unknown) => {
    const next = error instanceof Failure && error.next !== undefined ? `  ${error.next}\n` : '';
    process.stderr.write(`error: ${messageOf(error)}\n${next}`);
    process.exitCode = stop.signal.aborted ? 130 : 1;
  });
}

async function run(wanted: readonly string[]): Promise<void> {
  const write = flags['no-write'] || flags.small ? undefined : await openPage(flags.out);
  // The page names a commit, so dist/ must not be left over from another one.
  say('building');
  await runTimed([process.execPath, 'build.ts'], { cwd: checkout });
  // Keep the name short: the directory holds Unix sockets, whose paths are limited in length.
  const parent = await mkdtemp(join(flags.directory, 'keb-'));
  const open = async (program: string): Promise<Bench & AsyncDisposable> => {
    const directory = join(parent, 'b');
    await mkdir(directory);
    const sizes = { isSmall: flags.small, rounds, databaseBytes: megabytes * 1e6 };
    const remove = () => rm(directory, { recursive: true });
    return {
      directory,
      program,
      kubectl: flags.kubectl,
      ...sizes,
      say,
      signal: stop.signal,
      [Symbol.asyncDispose]: remove,
    };
  };
  try {
    const programs = [
      pluginProgram,
      ...(flags['with-release'] ? [join(await lastRelease(), 'dist/kubectl-etcd')] : []),
    ];
    const builds = programs.map((program) => () => open(program));
    // Save each part as soon as it is measured, so that an interrupt doesn't lose an hour of results.
    await measureParts(wanted, builds, async (part, table, { program }) => {
      const isOurs = program === pluginProgram;
      const text = renderTable(isOurs ? table : { ...table, title: `The last release: ${table.title}` });
      process.stdout.write(`${text}\n`);
      if (isOurs) await write?.(part, text);
    });
  } finally {
    await rm(parent, { recursive: true, force: true });
  }
}

/**
 * Returns a function that replaces a part's section. Refuses or warns now, before any time is spent on measuring.
 * @throws {Error} if the product has uncommitted changes.
 */
async function openPage(path: string): Promise<(part: string, text: string) => Promise<void>> {
  const origin = currentOrigin();
  const page = existsSync(path) ? await readFile(path, 'utf8') : '';
  const sections = sectionsToKeep(page, origin.machine, hasSameCode);
  if (page !== '' && sections.size === 0) {
    say(`${path} was measured on other code or another machine: the first result will replace all of its parts`);
  }
  return async (part, text) => {
    const inOrder = [...sections.set(part, text)].sort(([one], [other]) => parts.indexOf(one) - parts.indexOf(other));
    await writeFile(path, renderResults(origin, new Map(inOrder), page));
  };
}
