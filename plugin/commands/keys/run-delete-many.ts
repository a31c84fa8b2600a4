import { wrongUsage, advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { formatSize } from '../../../core/base/files/format-size.ts';
import { maxRangesPerDelete } from '../../../core/base/protocol/key-changes.ts';
import { parseDurationFlag } from '../../../core/base/time/time-flag.ts';
import { planKeptSnapshot } from '../../backups/kept/keep-file.ts';
import { saveSafetySnapshot } from '../../backups/save/from-undamaged-member.ts';
import { openCluster } from '../../command-line/open-cluster.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import {
  assertDeletable,
  batchSelectedKeyRanges,
  deleteAll,
  describeSelection,
  measureSelection,
  prefixesToDelete,
  sendDeletionBatch,
} from '../../keys/change/delete-many.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { proposeDefrag } from '../../repairs/defrag/defrag.ts';
import { runCompact } from '../../repairs/defrag/run-compact.ts';
import { askLine, validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/format-count.ts';
import { joinWithNewlines, toSingleLine, joinMessageLines } from '../../report/text.ts';
import type { DeleteFlags } from './flags.ts';
import type { KeyArguments } from '../../keys/resolve-key.ts';
import { SelectedKeys } from '../../keys/change/selected-keys.ts';

type Options = CommandInput<ClusterAccessFlags & DeleteFlags> & Pick<KeyArguments, 'target' | 'name'>;

/**
 * `del` of a prefix or a resource: counts the keys, asks for confirmation, saves a snapshot, deletes in batches, and
 * offers to free the disk space.
 */
export async function runDeleteMany(options: Options): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  checkArguments(options);
  const { olderThan, etcdPrefix } = flags;
  const beforeMs =
    olderThan === undefined ? undefined : Date.now() - 1000 * parseDurationFlag('--older-than', olderThan);
  const connection = await options.open();
  using reader = await LiveKeyReader.open({
    context,
    flags: {},
    open: () => Promise.resolve(connection),
    revision: undefined,
  });
  const selection = { prefixes: await prefixesToDelete(options, reader), beforeMs, etcdPrefix };
  await using selectedKeys = new SelectedKeys();
  const totals = await measureSelection(selection, reader, selectedKeys);
  assertDeletable(totals, options);
  const { name: clusterName } = connection.cluster;
  const keptFile = await planKeptSnapshot(connection.cluster, 'before-del');
  const planText = joinWithNewlines([
    `Delete ${formatCount(totals.keys, 'key')} (about ${formatSize(totals.sizeBytes)}) from ${clusterName}: ${describeSelection(options)}`,
    ...(flags.prefix === true ? [`  resources affected include: ${toSingleLine(totals.resources.join(', '))}`] : []),
    ...(totals.unknownAgeCount === 0
      ? []
      : [`  not deleted: ${formatCount(totals.unknownAgeCount, 'key')} whose age is unknown`]),
    `  a snapshot of the whole database will be saved first, to ${keptFile.path}`,
    '  unlike kubectl delete, this does not run their finalizers',
    '  if a controller keeps creating these objects, stop it first',
    ...[...totals.warnings, ...totals.dangers].map((consequence) => `  note: ${toSingleLine(consequence)}`),
  ]);
  if (flags.dryRun === true) {
    terminal.print(planText);
    return exitCode.done;
  }
  terminal.note(planText);
  await confirmDestructiveAction(flags, {
    terminal,
    cluster: clusterName,
    loses: formatCount(totals.keys, 'key'),
    signal,
  });
  // Send an empty request first, so that a refusal comes before the slow snapshot.
  await sendDeletionBatch(reader, { ranges: [], revision: 0 });
  const snapshotFile = await saveSafetySnapshot(connection, keptFile, totals.revision, context);
  const deletedCount = await deleteAll(batchSelectedKeyRanges(selectedKeys, totals, maxRangesPerDelete), totals, {
    reader,
    file: snapshotFile,
    context,
  });
  terminal.printAdvice(
    joinMessageLines([
      `Deleted ${formatCount(deletedCount, 'key')}. The snapshot ${snapshotFile} still has them.`,
      advise`  to get one back: $ kubectl etcd snapshot put-back RESOURCE/NAME -n NAMESPACE --snapshot ${snapshotFile}`,
      advise`  to get all back, which also undoes every later write: $ kubectl etcd restore ${snapshotFile}`,
    ]),
  );
  const remainingCount = totals.keys - deletedCount;
  if (remainingCount > 0) {
    terminal.doubt(`${remainingCount} keys were changed or deleted by others in the meantime; run this again`);
  }
  await offerToReclaim(options, connection);
  return exitCode.done;
}

function checkArguments({ target, name, flags }: Options): void {
  validateConfirmationFlags(flags);
  const usageFailure = (text: string) =>
    wrongUsage(
      text,
      advise`to delete by prefix: $ kubectl etcd del PREFIX --prefix; to delete a resource's objects: $ kubectl etcd del RESOURCE --all -n NAMESPACE; use -A for all namespaces`,
    );
  const hasNamespace = flags.namespace !== undefined;
  const isResource = flags.all === true || flags.allNamespaces === true;
  if (target === '' || flags.namespace === '') throw usageFailure('an argument is empty');
  if (name !== undefined || flags.hex === true) throw usageFailure('a name or --hex selects one key, not many');
  if (flags.prefix === true && (isResource || hasNamespace)) throw usageFailure('--prefix takes no --all, -n or -A');
  if (flags.prefix !== true && target.includes('/')) throw usageFailure(`${toSingleLine(target)} is not a resource`);
  if (hasNamespace && flags.allNamespaces === true) throw usageFailure('-n and -A contradict each other');
}

/**
 * Offers to compact and defragment. Deleted keys take up space until compaction, and the file keeps its size until
 * defragmentation.
 */
async function offerToReclaim({ flags, context }: Options, connection: ClusterConnection): Promise<void> {
  const question = 'Compact, defragment and clear a NOSPACE alarm now? Each member pauses briefly. [y/N] ';
  const answer = flags.reclaim === true || flags.yes === true ? undefined : await askLine(question, context);
  if (flags.reclaim !== true && !/^y(es)?$/i.test(answer ?? '')) {
    context.terminal.note(
      advise`To free the space and clear a NOSPACE alarm: $ kubectl etcd compact --revision latest; $ kubectl etcd defrag`,
    );
    return;
  }
  const confirmationFlags = { yes: true, clusterName: connection.cluster.name };
  const open = () => Promise.resolve(connection);
  await runCompact({ flags: { ...confirmationFlags, revision: 'latest' }, context, open });
  // Reconnect directly to the agents, because defragmenting a member also pauses its API server.
  const reconnect = () => openCluster({ connect: 'operation', machines: connection.ssh?.nodes ?? [], flags, context });
  await runRepair(proposeDefrag, {}, { flags: confirmationFlags, context, open: reconnect });
}
