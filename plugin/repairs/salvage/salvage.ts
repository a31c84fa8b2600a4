import { realpath } from 'node:fs/promises';
import { sep } from 'node:path';
import { exitCode, type ExitCode, Failure, catchFailure, advise } from '../../../core/failure.ts';
import type { RandomAccessSource } from '../../../core/files/source.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { requireUnusedPath } from '../../backups/save/save.ts';
import {
  type Draft,
  type Planning,
  type Propose,
  type RunContext,
  proposing,
  type ActionDraft,
} from '../../operation/propose.ts';
import { formatValue } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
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
import { draftRestore } from '../restore/restore.ts';

export interface SalvageRequest extends DecryptionKeyFlags {
  /** A copied data directory, or a damaged snapshot. Default: the files on `node`. */
  readonly source?: string | undefined;
  /** Default: the node with the newest data. */
  readonly node?: string;
  readonly fillFrom?: string | readonly string[];
  readonly exact?: boolean;
  /** False to only write the snapshot. Default: true. */
  readonly restore?: boolean;
  /** Where to keep the snapshot. Default: a temporary file. */
  readonly to?: string | undefined;
  /** Whether `to` may be replaced. */
  readonly force?: boolean;
  readonly differentCluster?: string | undefined;
  readonly dead?: readonly string[] | undefined;
}

export const proposeSalvage: Propose<SalvageRequest> = proposing(draftSalvage);

/** Reads the damaged files, and reports what they hold. A file that is to be kept is written only when the repair runs. */
export async function draftSalvage(request: SalvageRequest, sources: Planning): Promise<Draft> {
  const { source, to, restore = true, force: replace = false, dead = [] } = request;
  const { open, held, signal } = sources;
  const fillFrom = [request.fillFrom ?? []].flat();
  sources.progress.wait(`reading ${source ?? 'the nodes'}`);
  // The originals are never replaced, even with --overwrite.
  if (to !== undefined) await requireUnusedPath(to, replace && !(await isOriginal(to, source, fillFrom)));

  const flags = { ...sources.access, ...request, restore, fillFrom };
  const salvaged = await salvageSource(source, { ...sources, flags });
  const inputs = [source ?? `--node=${salvaged.name}`, ...fillFrom.map((each) => `--fill-from=${each}`)];
  const command = advise`$ kubectl etcd salvage ${inputs}`;
  const toRestore = advise`${command} ${quotedCommand`${['--restore', ...dead.map((node) => `--dead=${node}`)]}`}`;
  if (request.exact === true)
    requireExactSalvage(
      salvaged,
      advise`to see which: $ kubectl etcd salvage ${inputs} --dry-run; to accept that: $ ${restore ? toRestore : command}`,
    );

  const report = formatSalvageReport(salvaged);
  const document = salvageReportToJsonOutput(salvaged);
  const shown = { lines: advise`${report}\nNothing was changed. To restore this: $ ${toRestore}\n`, document };
  const exit = salvaged.report.isExact ? exitCode.done : exitCode.degraded;
  const write = async (progress: Progress): Promise<string> => {
    const file = to ?? held.use(await PrivateTempDirectory.create(0)).file('salvaged.db');
    // If the kube-system namespace is lost, nothing else says which cluster the snapshot is for.
    const cluster = source === undefined || restore ? (await open()).cluster : undefined;
    await writeSalvagedSnapshot(salvaged, { file, replace, cluster, progress, signal });
    return file;
  };
  const run: ActionDraft['run'] = async ({ context: { terminal }, format }) => {
    using progress = new Progress(terminal, 'writing the snapshot');
    const file = await write(progress);
    const text = advise`${report}\nSaved ${file}. To use it: $ kubectl etcd restore ${file}\n`;
    terminal.printAdvice(
      format === 'json' || format === 'yaml' ? formatValue({ file, ...document }, format) : text,
      format,
    );
    return exit;
  };
  if (!restore) return { is: 'action', ...shown, run };

  const salvagedNode = source === undefined ? salvaged.name : undefined;
  const draftItsRestore = async (later: Planning): Promise<Draft> => {
    const snapshot = await write(later.progress);
    const draft = await catchFailure(draftRestore({ ...request, snapshot, salvagedNode }, later));
    if (draft instanceof Failure) return { is: 'refusal', failure: draft, report };
    if (draft.is === 'refusal') return { ...draft, report };
    const afterwards = async (ran: RunContext, ofPlan: ExitCode): Promise<ExitCode> => {
      const restored = (await draft.afterwards?.(ran, ofPlan)) ?? ofPlan;
      return restored === exitCode.done ? exit : restored;
    };
    return { ...draft, report, assumes: salvaged.assumes ?? [], afterwards };
  };
  if (to === undefined) return await draftItsRestore(sources);
  return { is: 'preparation', ...shown, prepare: (_, later) => draftItsRestore(later) };
}

async function salvageSource(
  source: string | undefined,
  parts: SalvageContext & {
    readonly flags: Pick<SalvageRequest, 'node' | 'restore'> & { readonly fillFrom: readonly string[] };
  },
): Promise<NodeSalvageResult> {
  const { flags, held, progress } = parts;
  const donors: RandomAccessSource[] = [];
  for (const given of flags.fillFrom)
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
