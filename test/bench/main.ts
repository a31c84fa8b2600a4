/** hack/bench: measures the product against the standard tools and writes the results to RESULTS.md. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { cpus, tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Failure, messageOf } from '../../core/errors/failure.ts';
import type { Bench } from './bench.ts';
import { measureParts, parts } from './parts.ts';
import { readSections, renderResults, renderTable, type Table } from './results.ts';

const help = `hack/bench: measures the programs in dist/, and replaces those parts of test/bench/RESULTS.md.

  hack/bench [PART...] [flags]     PARTs (default: all): ${parts.join(', ')}

  --small            small sizes and one round, to try it; RESULTS.md is left alone
  --quick            one round of what takes minutes, and two of what takes seconds
  --megabytes N      the size of the databases (default 1000, or 100 with --small)
  --out FILE         write there instead of test/bench/RESULTS.md
  --directory DIR    where databases go; scale needs 40 GB, choose 20 GB (default ${tmpdir()})
  --kubectl PATH     the kubectl for the parts without the lab (default: the one on PATH)

rescue, rescue-remote, recover, uploads and first replace any running lab with new ones of its shape, and leave none.
everyday, idle, save, rejoin, restore, remote and rebuild use the running lab, which should be fresh, or start one.
rebuild wipes its nodes and leaves a cluster that was rebuilt from a backup. Run the other parts with the lab down.
Let nothing else run meanwhile. Ctrl-C finishes the current round and cleans up; a second one exits at once.
`;

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    help: { type: 'boolean', short: 'h' },
    small: { type: 'boolean', default: false },
    quick: { type: 'boolean', default: false },
    megabytes: { type: 'string' },
    out: { type: 'string' },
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
const unknown = positionals.find((name) => !parts.includes(name));
if (flags.help === true) process.stdout.write(help);
else if (unknown !== undefined) {
  process.stderr.write(`there is no part ${unknown}\n\n${help}`);
  process.exitCode = 2;
} else if (!(megabytes > 0)) {
  process.stderr.write('--megabytes must be a positive number\n');
  process.exitCode = 2;
} else {
  await run(positionals.length === 0 ? parts : positionals).catch((error: unknown) => {
    const next = error instanceof Failure && error.next !== undefined ? `  ${error.next}\n` : '';
    process.stderr.write(`error: ${messageOf(error)}\n${next}`);
    process.exitCode = stop.signal.aborted ? 130 : 1;
  });
}

async function run(wanted: readonly string[]): Promise<void> {
  const measured = circumstances();
  // Keep the name short: the directory holds Unix sockets, whose paths are limited in length.
  const parent = await mkdtemp(join(flags.directory, 'keb-'));
  const open = async (): Promise<Bench & AsyncDisposable> => {
    const directory = join(parent, 'b');
    await mkdir(directory);
    const sizes = { isSmall: flags.small, isQuick: flags.quick, databaseBytes: megabytes * 1e6 };
    const remove = () => rm(directory, { recursive: true });
    return { directory, kubectl: flags.kubectl, ...sizes, say, signal: stop.signal, [Symbol.asyncDispose]: remove };
  };
  try {
    // Save each part as soon as it is measured, so that an interrupt doesn't lose an hour of results.
    await measureParts(wanted, open, (part, table) => keep(part, table, measured));
  } finally {
    await rm(parent, { recursive: true, force: true });
  }
}

/** Prints a part's results and updates its section of the page. */
async function keep(measuredPart: string, table: Table, measured: string): Promise<void> {
  const text = renderTable(table);
  process.stdout.write(`${text}\n`);
  const out = flags.out ?? (flags.small ? undefined : join(import.meta.dirname, 'RESULTS.md'));
  if (out === undefined) return;
  const sections = readSections(existsSync(out) ? await readFile(out, 'utf8') : '').set(measuredPart, {
    measured,
    text,
  });
  const inOrder = [...sections].sort(([one], [other]) => parts.indexOf(one) - parts.indexOf(other));
  await writeFile(out, renderResults(new Map(inOrder)));
}

function circumstances(): string {
  const git = (...argv: string[]) => execFileSync('git', argv, { cwd: import.meta.dirname, encoding: 'utf8' }).trim();
  const isChanged = git('status', '--porcelain', '--', ':/', ':(top,exclude)*.md') !== '';
  const commit = `commit ${git('rev-parse', '--short=8', 'HEAD')}${isChanged ? ' with changes' : ''}`;
  const machine = `${cpus().length} cores (${cpus()[0]?.model.trim() ?? ''}) and ${Math.round(totalmem() / 1024 ** 3)} GiB`;
  return `${commit}, ${new Date().toISOString().slice(0, 10)}, with ${machine}`;
}
