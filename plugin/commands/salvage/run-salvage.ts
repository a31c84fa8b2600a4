import { realpath, rm } from 'node:fs/promises';
import { sep } from 'node:path';
import { exitCode, refusal, wrongUsage, type ExitCode } from '../../../core/failure.ts';
import { openFile, type RandomAccess } from '../../../core/files/source.ts';
import { salvage, type Salvaged } from '../../../core/salvage/salvage.ts';
import { shell } from '../../../core/shell.ts';
import { readSummary } from '../../../core/snapshot/file/summary.ts';
import { manifestPath, writeManifest } from '../../../core/snapshot/manifest.ts';
import type { CommandInput, ReachFlags } from '../../connect/context.ts';
import type { PlanFlags } from '../../operation/confirm-and-run.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatStamp } from '../../report/units.ts';
import type { WantedCluster } from '../../snapshot-source/catalog.ts';
import type { IdentityFlags } from '../../snapshot-source/flags.ts';
import { saveSalvaged } from '../../snapshot-source/input/salvaged.ts';
import { localSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { readSnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import { PrivateFolder } from '../../snapshot-source/store/private-folder.ts';
import { once } from '../../snapshot-source/store/reach-store.ts';
import { runRestore } from '../restore/run-restore.ts';
import { manifestOf } from '../snapshot/run-import.ts';
import { requireFree } from '../snapshot/save/save.ts';
import { localRemains, memberFolder, remainsOfNode } from './find-remains.ts';
import { objectNameOf, reportText } from './show-report.ts';

export interface SalvageFlags extends PlanFlags, IdentityFlags {
  readonly to?: string;
  readonly force?: boolean;
  readonly node?: string;
  readonly fillFrom?: readonly string[];
  readonly exact?: boolean;
  readonly restore?: boolean;
  readonly dead?: readonly string[];
  readonly output?: string;
}

/** `salvage`: reads the remains, shows the report, writes the snapshot, and restores it if asked to. */
export async function runSalvage(
  options: CommandInput<SalvageFlags & ReachFlags> & { readonly source: string | undefined },
): Promise<ExitCode> {
  const { source, flags, context } = options;
  const { terminal, signal } = context;
  const { restore = false, dryRun = false, force: replace = false } = flags;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  if (source !== undefined && flags.node !== undefined)
    throw wrongUsage({
      reason: 'wrong-usage',
      what: 'give either SOURCE or --node',
      next: 'kubectl etcd salvage --help',
    });
  const open = once(options.open);
  await using held = new AsyncDisposableStack();
  using progress = new Progress(terminal, `reading ${source ?? 'the nodes'}`);
  const parts = { held, progress, context };
  const isKept = !dryRun && (flags.to !== undefined || !restore);
  const target = flags.to ?? `salvaged-${formatStamp(new Date())}.db`;
  // The originals are never replaced, even with --overwrite.
  if (isKept) await requireFree(target, replace && !(await isOriginal(target, source, flags.fillFrom ?? [])));

  const remains =
    source === undefined ? await remainsOfNode(await open(), flags.node, parts) : await localRemains(source, parts);
  const donors: RandomAccess[] = [];
  for (const given of flags.fillFrom ?? []) {
    const local = held.use(await localSnapshot(given, { flags, parts: { flags, context, open }, progress }));
    donors.push(Object.assign(held.use(await openFile(local.file)), { name: local.title }));
  }
  const salvaged = await salvage(
    { ...remains, donors: [...donors, ...(remains.donors ?? [])] },
    { signal, onProgress: showPhases(progress) },
  );
  const { report } = salvaged;
  const text = reportText(remains.name, report);
  if (flags.exact === true && !report.isExact)
    throw refusal({
      reason: 'salvage-inexact',
      what: 'not every object can be salvaged exactly',
      why: text.split('\n')[0],
      next: 'to see which, run the command again with --dry-run and without --exact',
    });

  const file = isKept ? target : restore ? held.use(await PrivateFolder.create(0)).file('salvaged.db') : undefined;
  if (file !== undefined) {
    const cluster = source === undefined ? (await open()).cluster : undefined;
    await write(salvaged, { file, replace, cluster, node: remains.name, progress, signal });
  }
  progress.end();
  if (restore && file !== undefined) {
    if (format === 'table') terminal.print(`${text}\n`);
    else terminal.note(text.trimEnd());
    return await runRestore({ flags: { ...flags, bumpRevision: 'auto' }, context, open, given: file });
  }
  const keys = report.keys.map((key) => ({ ...key, object: objectNameOf(key.key) }));
  const next = file === undefined ? '' : `\nSaved ${file}. To use it: ${shell`kubectl etcd restore ${file}`}\n`;
  terminal.print(format === 'table' ? `${text}${next}` : formatValue({ file, ...report, keys }, format));
  return report.isExact || dryRun ? exitCode.done : exitCode.degraded;
}

function showPhases(progress: Progress): (phase: string, doneBytes: number) => void {
  let [shown, shownBytes] = ['', 0];
  return (phase, doneBytes) => {
    if (phase !== shown) progress.wait(phase);
    else if (doneBytes - shownBytes < 1024 ** 2) return;
    [shown, shownBytes] = [phase, doneBytes];
    progress.bytes(doneBytes);
  };
}

/** Whether an existing file is one of the inputs, or lies within one. */
async function isOriginal(file: string, source: string | undefined, donors: readonly string[]): Promise<boolean> {
  const inputs = source === undefined ? donors : [source, (await memberFolder(source)) ?? source, ...donors];
  const [real, ...roots] = await Promise.all([file, ...inputs].map((path) => realpath(path).catch(() => undefined)));
  return roots.some((root) => root !== undefined && `${real}${sep}`.startsWith(`${root}${sep}`));
}

/** Writes the snapshot, verifies it, and marks it as salvaged in its manifest. */
async function write(
  salvaged: Salvaged,
  options: {
    readonly file: string;
    readonly replace: boolean;
    readonly cluster: WantedCluster;
    readonly node: string;
    readonly progress: Progress;
    readonly signal: AbortSignal;
  },
): Promise<void> {
  const { file, replace, cluster, node } = options;
  if (replace) await rm(manifestPath(file), { force: true });
  await saveSalvaged(salvaged, options);
  const facts = await readSnapshotFacts(file, options);
  await using source = await openFile(file);
  const { isExact, counts, mayLackOthers } = salvaged.report;
  await writeManifest(file, {
    ...manifestOf({ facts, summary: await readSummary(source), takenAt: new Date(), cluster }),
    node: 'salvaged',
    confirmed: { unconfirmed: `it was salvaged from ${node}` },
    salvaged: { isExact, mayLackOthers, ...counts },
  });
}
