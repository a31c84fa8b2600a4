/** hack/bench: measures the product against the standard tools in one run and writes the results to RESULTS.md. */
import { execFileSync } from 'node:child_process';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { loadavg, tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Failure, messageOf, systemCode } from '../../core/failure.ts';
import { programVersion } from '../../core/version.ts';
import { useLab } from '../lab/cluster.ts';
import type { Lab } from '../lab/cluster.ts';
import { measureBackup } from './backup.ts';
import { measureDeleteFlood } from './delete-flood.ts';
import { measureFanOut } from './fan-out.ts';
import { measureHistory } from './history.ts';
import { measureIdle } from './idle.ts';
import { measureIncrements } from './increments.ts';
import { measureLabSave } from './lab-save.ts';
import { measureMemory } from './memory.ts';
import { measureReadKey } from './read-key.ts';
import { measureRebuild } from './rebuild.ts';
import { measureRecover } from './recover.ts';
import { measureRejoin } from './rejoin.ts';
import { measureRestore } from './restore.ts';
import { readSections, renderResults, renderSection } from './results.ts';
import type { Table } from './results.ts';
import { measureSnapshotRead } from './snapshot-read.ts';
import { measureStartUp } from './start-up.ts';
import { measureStraight } from './straight.ts';

const help = `hack/bench: measures saves, restores, reading snapshots, memory and start-up, and writes its parts of test/bench/RESULTS.md.

  hack/bench [PART...] [flags]     PARTs: memory, start-up, read-key, fan-out, idle, straight, save, restore, restore-large,
                                   recover, rejoin, rebuild, read, backup, backup-large, increments, history,
                                   del, del-older, del-scattered (all)

  --small            small sizes, to try it; RESULTS.md is left alone
  --out FILE         write there instead of test/bench/RESULTS.md
  --directory DIR    where databases go: 15 GB for the whole, 30 GB for increments (default ${tmpdir()})
  --kubectl PATH     the kubectl to compare with (the one on PATH)

start-up uses the lab where it is up; read-key, fan-out, idle, straight, save, restore, restore-large, recover, rejoin and rebuild need it, with the agents installed:
  hack/lab up && npm run build && KUBECONFIG=$(hack/lab kubeconfig) dist/kubectl-etcd install
recover switches two nodes off, and has them back at the end; rebuild wipes all three, and leaves a cluster rebuilt from its backup.
save, straight, restore-large and rejoin fill the lab's etcd, and make it small again; restore-large takes about 12 GB on the lab's disk.
Let nothing else run meanwhile. Ctrl-C or SIGTERM: what is half done is ended first, and the lab is left as it was; a second one ends it at once.
`;
const delParts = ['del', 'del-older', 'del-scattered'] as const;
const parts = [
  'memory',
  'start-up',
  'read-key',
  'fan-out',
  'idle',
  'straight',
  'save',
  'restore',
  'restore-large',
  'recover',
  'rejoin',
  'rebuild',
  'read',
  'backup',
  'backup-large',
  'increments',
  'history',
  ...delParts,
] as const;
/** Parts that don't need the lab. */
const withoutLab: ReadonlySet<Part> = new Set([
  'memory',
  'read',
  'backup',
  'backup-large',
  'increments',
  'history',
  ...delParts,
]);
const labParts: readonly Part[] = [
  'read-key',
  'fan-out',
  'idle',
  'straight',
  'save',
  'restore',
  'restore-large',
  'recover',
  'rejoin',
  'rebuild',
];
type Part = (typeof parts)[number];

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    help: { type: 'boolean', short: 'h' },
    small: { type: 'boolean', default: false },
    out: { type: 'string' },
    directory: { type: 'string', default: tmpdir() },
    kubectl: { type: 'string', default: 'kubectl' },
  },
});
const say = (line: string) => void process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${line}\n`);

/**
 * On interrupt, finish the current lab operation and clean up. Otherwise gigabytes of files, a running etcd or a
 * half-restored lab would be left behind.
 */
const stop = new AbortController();
const interrupts = ['SIGINT', 'SIGTERM'] as const;
const interrupt = () => {
  say('interrupted: what is half done is ended first, and cleaned up after; once more ends it at once');
  for (const name of interrupts) process.off(name, interrupt);
  stop.abort(new Error('interrupted'));
};
for (const name of interrupts) process.on(name, interrupt);

if (flags.help === true) process.stdout.write(help);
else {
  const unknown = positionals.find((name) => !parts.some((part) => part === name));
  if (unknown !== undefined) {
    process.stderr.write(`there is no part ${unknown}\n\n${help}`);
    process.exitCode = 2;
  } else {
    const wanted = parts.filter((part) => positionals.length === 0 || positionals.includes(part));
    await bench(wanted).catch((thrown: unknown) => {
      const next = thrown instanceof Failure && thrown.next !== undefined ? `  ${thrown.next}\n` : '';
      process.stderr.write(`error: ${messageOf(thrown)}\n${next}`);
      process.exitCode = stop.signal.aborted ? 130 : 1;
    });
  }
}

async function bench(wanted: readonly Part[]): Promise<void> {
  const loadBefore = loadavg()[0] ?? NaN;
  const small = flags.small;
  // Keep the name short: the directory holds Unix sockets, whose paths are limited in length.
  const directory = await mkdtemp(join(flags.directory, 'keb-'));
  let lab: Lab | undefined;
  // Save each part as soon as it is measured, so that an interrupt doesn't lose an hour of results.
  const measure = async (part: Part, tables: () => Promise<readonly Table[]>) => {
    stop.signal.throwIfAborted();
    if (!wanted.includes(part)) return;
    const circumstances = { time: new Date(), versions: versions(lab), loadBefore, small };
    await keep(part, renderSection(circumstances, await tables()));
  };
  try {
    if (wanted.some((part) => !withoutLab.has(part)))
      lab = await useLab().catch((thrown: unknown) => {
        if (wanted.some((part) => labParts.includes(part))) throw thrown;
        say(`without the lab: ${messageOf(thrown)}`);
        return undefined;
      });
    // Run the short measurements first, because background activity affects them most.
    await measure('start-up', async () => [
      await measureStartUp({ directory, kubectl: flags.kubectl, lab, rounds: small ? 3 : 10 }),
    ]);
    if (lab !== undefined) {
      const inLab = lab;
      await measure('read-key', async () => [
        await measureReadKey({ kubectl: flags.kubectl, lab: inLab, rounds: small ? 3 : 10 }),
      ]);
      await measure('fan-out', async () => [await measureFanOut({ lab: inLab, rounds: small ? 3 : 10 })]);
      await measure('idle', async () => [
        await measureIdle({ lab: inLab, lastingMs: small ? 20_000 : 600_000, say, signal: stop.signal }),
      ]);
      const onLab = {
        lab: inLab,
        directory,
        databaseBytes: small ? 60e6 : 1e9,
        rounds: small ? 1 : 3,
        say,
        signal: stop.signal,
      };
      // Measure with a small database first: filling etcd leaves hundreds of megabytes in its WAL.
      await measure('restore', async () => await measureRestore(onLab, 'small'));
      await measure('recover', async () => await measureRecover(onLab));
      await measure('straight', async () => await measureStraight(onLab));
      await measure('save', async () => [await measureLabSave(onLab)]);
      await measure('restore-large', async () => await measureRestore(onLab, 'large'));
      await measure('rejoin', async () => await measureRejoin(onLab));
      await measure('rebuild', async () => [await measureRebuild({ ...onLab, rounds: 1 })]);
    }
    // Even the small size must be large enough to get an index.
    const readBytes = small ? [300e6] : [1.05e9, 4.05e9];
    await measure(
      'read',
      async () => await measureSnapshotRead({ directory, sizesBytes: readBytes, say, signal: stop.signal }),
    );
    const backup = { directory, rounds: small ? 1 : 3, say, signal: stop.signal };
    await measure('backup', async () => [await measureBackup({ ...backup, databaseBytes: small ? 60e6 : 1e9 })]);
    await measure('backup-large', async () => [await measureBackup({ ...backup, databaseBytes: small ? 120e6 : 4e9 })]);
    const increments = { directory, databaseBytes: small ? 200e6 : 8e9, say, signal: stop.signal };
    await measure('increments', async () => [await measureIncrements(increments)]);
    await measure('history', async () => [await measureHistory({ ...backup, minutes: small ? 30 : 1440 })]);
    const flood = { directory, keys: small ? 100_000 : 1_000_000, say, signal: stop.signal };
    for (const part of delParts) await measure(part, async () => [await measureDeleteFlood(flood, part)]);
    const heldBytes = small ? [30e6, 60e6] : [100e6, 1e9, 4e9];
    await measure('memory', async () => [
      await measureMemory({ directory, sizesBytes: heldBytes, say, signal: stop.signal }),
    ]);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/** Prints a part's results and updates its section of the results page. */
async function keep(measured: Part, section: string): Promise<void> {
  process.stdout.write(section);
  const out = flags.out ?? (flags.small ? undefined : join(import.meta.dirname, 'RESULTS.md'));
  if (out === undefined) return;
  const sections = readSections(await readIfThere(out)).set(measured, section);
  const inOrder = parts.flatMap((part): [string, string][] => {
    const found = sections.get(part);
    return found === undefined ? [] : [[part, found]];
  });
  await writeFile(out, renderResults(new Map(inOrder)));
}

async function readIfThere(file: string): Promise<string> {
  try {
    return await readFile(file, 'utf8');
  } catch (thrown) {
    if (systemCode(thrown) === 'ENOENT') return '';
    throw thrown;
  }
}

function versions(lab: Lab | undefined): string[] {
  const kubectl = execFileSync(flags.kubectl, ['version', '--client'], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  return [
    `kubectl etcd ${programVersion} on Node ${process.version}`,
    `kubectl ${/GitVersion:"(v[^"]+)"|Client Version: (v\d\S+)/.exec(kubectl)?.slice(1).join('') ?? 'of an unknown version'}`,
    ...(lab === undefined
      ? []
      : [`lab: ${lab.nodes.length} nodes, Kubernetes ${lab.kubernetesVersion}, etcd ${lab.etcdVersion}`]),
  ];
}
