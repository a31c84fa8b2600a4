import { dirname } from 'node:path';
import { inLines } from '../../../core/base/errors/advice.ts';
import {
  wrongUsage,
  advise,
  exitCode,
  catchFailure,
  Failure,
  formatFailureSummary,
  wrongUsageFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  deleteKeptFile,
  isKeptFileId,
  keptFolderOf,
  listKeptFiles,
  type KeptFile,
} from '../../backups/kept/kept-folder.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { readLiveCluster, requestRetainedData, type RetainedItem } from '../../operation/retained-data.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import { parseOutputFormat, printResult } from '../../report/output.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import { combineRefusals } from '../../safety/refusals.ts';

/** `kept list` */
export async function runRetainedDataList({ context, open, flags }: CommandInput): Promise<ExitCode> {
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const files = await listKeptFiles();
  const { items, notReached } = await listOnNodes({ context, open: once(open) }, files.length > 0);
  if (format === 'json' || format === 'yaml') printResult(terminal, { kept: items, files, notReached }, format);
  else if (items.length + files.length === 0) terminal.note('No old data.');
  else terminal.print(renderAll(items, files, context));
  return exitCode.done;
}

type DeleteInput = CommandInput & {
  readonly ids: readonly string[];
  readonly flags: ConfirmationFlags & { readonly all?: boolean };
};

/** `kept delete`: the one command that deletes what other commands have moved aside or kept. */
export async function runRetainedDataDelete(options: DeleteInput): Promise<ExitCode> {
  const input = { ...options, open: once(options.open) };
  const { context, open, flags } = input;
  const { terminal, signal } = context;
  const { items, files, cluster } = await selectForDeletion(input);
  if (cluster === undefined || items.length + files.length === 0) {
    terminal.note('No old data.');
    return exitCode.done;
  }
  const totalSize = formatTotalSize([...items, ...files]);
  terminal.note(`To be deleted, ${totalSize} in total:\n${renderAll(items, files, context)}`);
  const loses = `the old data that is listed above (${totalSize})`;
  await confirmDestructiveAction(flags, { terminal, cluster, loses, signal });
  const ids = [...new Set(items.map(({ operation }) => operation))];
  const result =
    ids.length === 0
      ? undefined
      : await requestRetainedData(context, open, { ids, liveCluster: await readLiveCluster(await open(), signal) });
  const { items: deletedItems = [], refusals = [], unreached = [] } = result ?? {};
  if (refusals.length > 0 && refusals.length === items.length) throw combineRefusals('nothing was deleted', refusals);
  // If a node must keep its old data, the cluster may need the files for the same reason.
  const deletedFiles = files.filter(({ id }) => refusals.length === 0 || input.ids.includes(id));
  for (const file of deletedFiles) await deleteKeptFile(file);
  terminal.print(`Deleted ${formatTotalSize([...deletedItems, ...deletedFiles])}.\n`);
  for (const { id, path } of files.filter((file) => !deletedFiles.includes(file))) {
    terminal.doubt(advise`${path} is kept too; to delete it anyway: $ kubectl etcd kept delete ${id}`);
  }
  for (const { message, advice: next } of refusals) {
    terminal.doubt(inLines([message, ...(next === undefined ? [] : [advise`  ${next}`])]));
  }
  for (const [, failure] of unreached) throw failure;
  return exitCode.done;
}

/** Finds what the user has named, and the cluster whose name confirms it. Files that are named by ID need no agent. */
async function selectForDeletion(input: DeleteInput) {
  const { ids, flags, open } = input;
  const isAll = flags.all === true;
  if (ids.length === 0 && !isAll) {
    throw wrongUsage('name the operations or files to delete, or use --all', advise`$ kubectl etcd kept list`);
  }
  const allFiles = await listKeptFiles();
  const needsNodes = isAll || !ids.every(isKeptFileId);
  const cluster = needsNodes ? (await open()).cluster : undefined;
  const files = allFiles.filter(
    ({ id, path }) => ids.includes(id) || (isAll && cluster !== undefined && dirname(path) === keptFolderOf(cluster)),
  );
  // If no agent answers, a safety snapshot may be all that is left of the cluster, so only its ID deletes it.
  const { items: allItems = [] } = needsNodes ? await listOnNodes(input, false) : {};
  const items = allItems.filter(({ held, operation }) => held !== true && (isAll || ids.includes(operation)));
  const knownIds = [...items.map(({ operation }) => operation), ...files.map(({ id }) => id)];
  const unknownId = ids.find((id) => !knownIds.includes(id));
  if (unknownId !== undefined) {
    throw wrongUsageFailure({
      reason: 'unknown-operation',
      what: isKeptFileId(unknownId) ? `there is no ${unknownId}` : `there is no old data from operation ${unknownId}`,
      next: advise`$ kubectl etcd kept list`,
    });
  }
  const clusters = new Set([cluster?.name ?? [], ...files.map((file) => file.cluster)].flat());
  if (clusters.size > 1) {
    throw wrongUsage(
      `these belong to several clusters: ${[...clusters].join(', ')}`,
      'delete those of one cluster at a time',
    );
  }
  return { items, files, cluster: [...clusters][0] };
}

/**
 * Lists the old data on the nodes, and raises a doubt for each node that doesn't answer.
 * @param isOptional if false, it is a failure that no agent answers.
 */
async function listOnNodes({ context, open }: Pick<CommandInput, 'context' | 'open'>, isOptional: boolean) {
  const { terminal, signal } = context;
  const reply = await catchFailure(requestRetainedData(context, open, undefined));
  signal.throwIfAborted();
  if (!(reply instanceof Failure)) {
    for (const [node, { what, why }] of reply.unreached) {
      terminal.doubt(`${node} is not listed: ${formatFailureSummary({ what, why })}`);
    }
    return { items: reply.items, notReached: [...reply.unreached.keys()] };
  }
  if (!isOptional) throw reply;
  terminal.doubt(`the old data on the nodes is not listed: ${formatFailureSummary(reply)}`);
  const connection = await catchFailure(open());
  return { items: [], notReached: connection instanceof Failure ? [] : connection.nodes.map(({ name }) => name) };
}

function renderAll(items: readonly RetainedItem[], files: readonly KeptFile[], context: CommandContext): string {
  return [
    ...(items.length === 0 ? [] : [renderItems(items, context)]),
    ...(files.length === 0 ? [] : [renderFiles(files, context)]),
  ].join('\n');
}

function renderFiles(files: readonly KeptFile[], { terminal }: CommandContext): string {
  const columns = [
    { header: 'file', cell: ({ id }: KeptFile) => id },
    { header: 'cluster', cell: ({ cluster }: KeptFile) => cluster },
    { header: 'what', cell: ({ what }: KeptFile) => what },
    { header: 'size', cell: ({ sizeBytes }: KeptFile) => formatSize(sizeBytes) },
    { header: 'age', cell: ({ since }: KeptFile) => formatAge(Date.now() - Date.parse(since)) },
    { header: 'path on this machine', cell: ({ path }: KeptFile) => path },
  ];
  return joinWithNewlines(renderTable(columns, files, { widthColumns: terminal.widthColumns, paint: terminal.paint }));
}

function renderItems(items: readonly RetainedItem[], { terminal }: CommandContext): string {
  const columns = [
    { header: 'node', cell: ({ node }: RetainedItem) => node },
    { header: 'operation', cell: ({ operation }: RetainedItem) => operation },
    { header: 'what', cell: ({ what }: RetainedItem) => what },
    { header: 'size', cell: ({ sizeBytes }: RetainedItem) => formatSize(sizeBytes) },
    { header: 'age', cell: ({ since }: RetainedItem) => formatAge(Date.now() - Date.parse(since)) },
    { header: 'path', cell: ({ path }: RetainedItem) => path },
  ];
  return joinWithNewlines(renderTable(columns, items, { widthColumns: terminal.widthColumns, paint: terminal.paint }));
}

function formatTotalSize(items: readonly { readonly sizeBytes: number }[]): string {
  return formatSize(items.reduce((total, { sizeBytes }) => total + sizeBytes, 0));
}
