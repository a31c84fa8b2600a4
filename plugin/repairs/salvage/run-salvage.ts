import { realpath } from 'node:fs/promises';
import { sep } from 'node:path';
import { exitCode, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import type { RandomAccessSource } from '../../../core/files/source.ts';
import { once } from '../../../core/once.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { requireUnusedPath } from '../../backups/save/save.ts';
import { withAssumptions, type CommandInput, type ClusterAccessFlags } from '../../connect/context.ts';
import type { PlanFlags } from '../../operation/confirm-and-run.ts';
import { assertCanConfirm, validateConfirmationFlags } from '../../report/ask.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import {
  openLocalSalvageFiles,
  findMemberDirectory,
  openFallbackDatabase,
  salvageWithProgress,
  type SalvageContext,
} from '../../salvage/find-remains.ts';
import { salvageNode, type NodeSalvageResult } from '../../salvage/salvage-node.ts';
import { salvageReportToJsonOutput, formatSalvageReport } from '../../salvage/show-report.ts';
import { requireExactSalvage, writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { runRestore } from '../restore/run-restore.ts';

export interface SalvageFlags extends PlanFlags, DecryptionKeyFlags {
  readonly to?: string;
  readonly force?: boolean;
  readonly node?: string;
  readonly fillFrom?: readonly string[];
  readonly exact?: boolean;
  readonly restore?: boolean;
  readonly differentCluster?: string;
  readonly dead?: readonly string[];
  readonly output?: string;
}

/** `salvage`: reads the damaged files, shows the report, writes the snapshot, and restores it if asked to. */
export async function runSalvage(
  options: CommandInput<SalvageFlags & ClusterAccessFlags> & { readonly source: string | undefined },
): Promise<ExitCode> {
  const { source, flags, context } = options;
  const { terminal, signal } = context;
  const { restore = false, dryRun = false, force: replace = false } = flags;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  checkFlags(source, flags);
  const open = once(options.open);
  if (restore && !dryRun) assertCanConfirm(flags, terminal, (await open()).cluster.name);
  await using held = new AsyncDisposableStack();
  using progress = new Progress(terminal, `reading ${source ?? 'the nodes'}`);
  const isKept = !dryRun && (flags.to !== undefined || !restore);
  const target = flags.to ?? `salvaged-${formatFileTimestamp(new Date())}.db`;
  // The originals are never replaced, even with --overwrite.
  if (isKept) await requireUnusedPath(target, replace && !(await isOriginal(target, source, flags.fillFrom ?? [])));

  const salvaged = await salvageSource(source, { flags, context, open, held, progress });
  const inputs = [source ?? `--node=${salvaged.name}`, ...(flags.fillFrom ?? []).map((each) => `--fill-from=${each}`)];
  const command = quotedCommand`kubectl etcd salvage ${inputs}`;
  const toRestore = `${command} ${quotedCommand`${['--restore', ...(flags.dead ?? []).map((node) => `--dead=${node}`)]}`}`;
  if (flags.exact === true) {
    requireExactSalvage(
      salvaged,
      `to see which: ${command} --dry-run; to accept that: ${restore ? toRestore : command}`,
    );
  }
  const file = isKept
    ? target
    : restore
      ? held.use(await PrivateTempDirectory.create(0)).file('salvaged.db')
      : undefined;
  if (file !== undefined) {
    // If the kube-system namespace is lost, nothing else says which cluster the snapshot is for.
    const cluster = source === undefined || restore ? (await open()).cluster : undefined;
    await writeSalvagedSnapshot(salvaged, { file, replace, cluster, progress, signal });
  }
  progress.end();

  const exit = salvaged.report.isExact || dryRun ? exitCode.done : exitCode.degraded;
  if (restore && file !== undefined) {
    if (format === 'table') terminal.print(`${formatSalvageReport(salvaged)}\n`);
    else terminal.note(formatSalvageReport(salvaged).trimEnd());
    const salvagedNode = source === undefined ? salvaged.name : undefined;
    const restored = await runRestore({
      flags: { ...flags, bumpRevision: 'auto' },
      context: withAssumptions(context, salvaged.assumes ?? []),
      open,
      given: file,
      salvagedNode,
    });
    return restored === exitCode.done ? exit : restored;
  }
  const next =
    file === undefined
      ? `\nNothing was changed. To restore this: ${toRestore}\n`
      : `\nSaved ${file}. To use it: ${quotedCommand`kubectl etcd restore ${file}`}\n`;
  terminal.printAdvice(
    format === 'table'
      ? `${formatSalvageReport(salvaged)}${next}`
      : formatValue({ file, ...salvageReportToJsonOutput(salvaged) }, format),
    format,
  );
  return exit;
}

function checkFlags(source: string | undefined, flags: SalvageFlags): void {
  const wrong = (what: string) =>
    wrongUsageFailure({ reason: 'wrong-usage', what, next: 'kubectl etcd salvage --help' });
  if (source !== undefined && flags.node !== undefined) throw wrong('give either SOURCE or --node');
  if (flags.restore !== true && (flags.dead ?? []).length > 0) throw wrong('--dead needs --restore');
  validateConfirmationFlags(flags);
}

async function salvageSource(
  source: string | undefined,
  parts: SalvageContext & { flags: SalvageFlags },
): Promise<NodeSalvageResult> {
  const { flags, held, progress } = parts;
  const donors: RandomAccessSource[] = [];
  for (const given of flags.fillFrom ?? [])
    donors.push(
      await openFallbackDatabase(held.use(await resolveLocalSnapshot(given, { flags, parts, progress })), parts),
    );
  if (source !== undefined)
    return await salvageWithProgress({ ...(await openLocalSalvageFiles(source, parts)), donors }, parts);
  return await salvageNode({ ...flags, donors: donors.length > 0 ? donors : undefined }, parts);
}

/** Whether an existing file is one of the inputs, or is inside one. */
async function isOriginal(file: string, source: string | undefined, donors: readonly string[]): Promise<boolean> {
  const inputs = source === undefined ? donors : [source, (await findMemberDirectory(source)) ?? source, ...donors];
  const [real, ...roots] = await Promise.all([file, ...inputs].map((path) => realpath(path).catch(() => undefined)));
  return roots.some((root) => root !== undefined && `${real}${sep}`.startsWith(`${root}${sep}`));
}
