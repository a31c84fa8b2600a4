import { realpath } from 'node:fs/promises';
import { sep } from 'node:path';
import { exitCode, type ExitCode, Failure, catchFailure, advise } from '../../../core/base/errors/failure.ts';
import type { RandomAccessSource } from '../../../core/base/files/source.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { keepSnapshot, planKeptSnapshot } from '../../backups/kept/keep-file.ts';
import { requireUnusedPath, saveSnapshot } from '../../backups/save/save.ts';
import { snapshotSourceNodes } from '../../cluster/cluster.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import {
  type Draft,
  type PlanningContext,
  type Propose,
  type RunContext,
  defineRepair,
  type ActionDraft,
} from '../../operation/propose.ts';
import { printResult } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import {
  openLocalSalvageFiles,
  fetchSnapshot,
  findMemberDirectory,
  openFallbackDatabase,
  salvageWithProgress,
  type SalvageContext,
} from '../../salvage/open-salvage-files.ts';
import { salvageNode, type NodeSalvageResult } from '../../salvage/salvage-node.ts';
import { salvageReportToJsonOutput, formatSalvageReport } from '../../salvage/show-report.ts';
import { requireExactSalvage, writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { draftRestore } from '../restore/restore.ts';

export interface SalvageRequest extends DecryptionKeyFlags {
  /** A copied data directory, or a damaged snapshot. Default: the files on `node`. */
  readonly source?: string | undefined;
  /** The store for those of `source` and `fillFrom` that are a backup's name or `latest`. */
  readonly store?: string;
  /** Default: the node with the newest data. */
  readonly node?: string;
  /** The older revision to go back to. Without `source`, it is taken from a snapshot of the running etcd. */
  readonly revision?: string | undefined;
  readonly fillFrom?: string | readonly string[];
  readonly exact?: boolean;
  /** False to only write the snapshot. Default: true. */
  readonly restore?: boolean;
  /** Where to keep the snapshot. Default: the kept folder, or a temporary file if the snapshot is restored. */
  readonly to?: string | undefined;
  /** Whether `to` may be replaced. */
  readonly force?: boolean;
  readonly differentCluster?: string | undefined;
  readonly dead?: readonly string[] | undefined;
}

export const proposeSalvage: Propose<SalvageRequest> = defineRepair(draftSalvage);

/** Reads the damaged files, and reports what they hold. The output file (`to`) isn't written until the repair runs. */
export async function draftSalvage(request: SalvageRequest, planningContext: PlanningContext): Promise<Draft> {
  const { source, to, restore = true, force: replace = false, dead = [] } = request;
  const { open, resources, signal } = planningContext;
  const fillFrom = [request.fillFrom ?? []].flat();
  planningContext.progress.wait(`reading ${source ?? 'the nodes'}`);
  // Never overwrite the salvage's input files, even with --overwrite.
  if (to !== undefined) await requireUnusedPath(to, replace && !(await isInputFile(to, source, fillFrom)));

  const flags = { ...planningContext.access, ...request, restore, fillFrom };
  const revision = parseRevisionFlag(request.revision);
  const saved =
    source === undefined && revision !== undefined ? await saveHistory(request.node, planningContext) : undefined;
  const salvageResult = await salvageSource(saved?.file ?? source, revision, { ...planningContext, flags });
  const inputArgs = [
    source ?? `--node=${saved?.node ?? salvageResult.name}`,
    ...(request.store === undefined ? [] : [`--store=${request.store}`]),
    ...(revision === undefined ? [] : [`--revision=${revision}`]),
    ...fillFrom.map((snapshotRef) => `--fill-from=${snapshotRef}`),
  ];
  const command = advise`$ kubectl etcd salvage ${inputArgs}`;
  const restoreCommand = advise`${command} ${quotedCommand`${['--restore', ...dead.map((node) => `--dead=${node}`)]}`}`;
  if (request.exact === true) {
    requireExactSalvage(
      salvageResult,
      advise`to see which: $ kubectl etcd salvage ${inputArgs} --dry-run; to accept that: $ ${restore ? restoreCommand : command}`,
    );
  }

  const report = formatSalvageReport(salvageResult);
  const document = salvageReportToJsonOutput(salvageResult);
  const output = { lines: advise`${report}\nNothing was changed. To restore this: $ ${restoreCommand}\n`, document };
  const exit = salvageResult.report.isExact ? exitCode.done : exitCode.degraded;
  // Record the cluster in the manifest. If the kube-system namespace is lost, nothing else says which cluster the
  // snapshot is for.
  const findCluster = async () => (source === undefined || restore ? (await open()).cluster : undefined);
  const writeSnapshot = async (file: string, progress: Progress) => {
    const cluster = await findCluster();
    return { file, manifest: await writeSalvagedSnapshot(salvageResult, { file, replace, cluster, progress, signal }) };
  };
  const run: ActionDraft['run'] = async ({ context, format }) => {
    const { terminal } = context;
    using progress = new Progress(terminal, 'writing the snapshot');
    const write = (file: string) => writeSnapshot(file, progress);
    const owner = (await findCluster()) ?? { name: 'unknown', uid: undefined };
    const { file } =
      to === undefined
        ? await keepSnapshot(await planKeptSnapshot(owner, 'salvaged'), write, context)
        : await write(to);
    const text = advise`${report}\nSaved ${file}. To use it: $ kubectl etcd restore ${file}\n`;
    if (format === 'json' || format === 'yaml') printResult(terminal, { file, ...document }, format);
    else terminal.printAdvice(text);
    return exit;
  };
  if (!restore) return { is: 'action', ...output, run };

  const isJustSaved = saved !== undefined;
  const salvagedNode = source === undefined && !isJustSaved ? salvageResult.name : undefined;
  const draftRestoreOfSalvage = async (currentContext: PlanningContext): Promise<Draft> => {
    const snapshot = to ?? resources.use(await PrivateTempDirectory.create(0)).file('salvaged.db');
    await writeSnapshot(snapshot, currentContext.progress);
    const draft = await catchFailure(draftRestore({ ...request, snapshot, salvagedNode, isJustSaved }, currentContext));
    if (draft instanceof Failure) return { is: 'refusal', failure: draft, report };
    if (draft.is === 'refusal') return { ...draft, report };
    const afterSuccess = async (runContext: RunContext, planExit: ExitCode): Promise<ExitCode> => {
      const restoreExit = (await draft.afterSuccess?.(runContext, planExit)) ?? planExit;
      return restoreExit === exitCode.done ? exit : restoreExit;
    };
    return { ...draft, report, assumes: salvageResult.assumes ?? [], afterSuccess };
  };
  if (to === undefined) return await draftRestoreOfSalvage(planningContext);
  return { is: 'preparation', ...output, prepare: (_, currentContext) => draftRestoreOfSalvage(currentContext) };
}

/** Saves a running member's database, with its history, to a temporary file. */
export async function saveHistory(
  requestedNode: string | undefined,
  { open, resources, progress, signal }: PlanningContext,
): Promise<{ readonly node: string; readonly file: string }> {
  const connection = await open();
  const [healthyNode] =
    requestedNode === undefined ? snapshotSourceNodes(await inspect(connection, healthFacts, { signal })) : [];
  const node = getNodeByName(connection, requestedNode ?? healthyNode ?? connection.nodes[0]?.name ?? '');
  const file = resources.use(await PrivateTempDirectory.create(0)).file(`${node.name}.db`);
  await saveSnapshot({ connection, node, file, replace: false, progress, signal });
  return { node: node.name, file };
}

async function salvageSource(
  source: string | undefined,
  revision: number | undefined,
  salvageContext: SalvageContext & {
    readonly flags: Pick<SalvageRequest, 'node' | 'restore'> & { readonly fillFrom: readonly string[] };
  },
): Promise<NodeSalvageResult> {
  const { flags } = salvageContext;
  const donors: RandomAccessSource[] = [];
  for (const snapshotRef of flags.fillFrom) {
    donors.push(await openFallbackDatabase(await fetchSnapshot(snapshotRef, salvageContext), salvageContext));
  }
  if (source !== undefined) {
    return await salvageWithProgress(
      { ...(await openLocalSalvageFiles(source, salvageContext)), donors, revision },
      salvageContext,
    );
  }
  return await salvageNode({ ...flags, donors: donors.length > 0 ? donors : undefined }, salvageContext);
}

/** Whether an existing file is one of the inputs, or is inside one. */
async function isInputFile(file: string, source: string | undefined, donors: readonly string[]): Promise<boolean> {
  const inputs = source === undefined ? donors : [source, (await findMemberDirectory(source)) ?? source, ...donors];
  const [realFile, ...realInputPaths] = await Promise.all(
    [file, ...inputs].map((path) => realpath(path).catch(() => undefined)),
  );
  return realInputPaths.some((root) => root !== undefined && `${realFile}${sep}`.startsWith(`${root}${sep}`));
}
