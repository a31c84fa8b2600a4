import { omitUndefined } from '../../../core/defined.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import type { KnownSnapshot } from '../../cluster/survivors/newer-snapshot.ts';
import { findLogNewerThanBackup } from '../../cluster/survivors/surviving-log.ts';
import { inspectUntilDataReadable } from '../../cluster/survivors/unread.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import {
  withAssumptions,
  type CommandContext,
  type CommandInput,
  type ClusterAccessFlags,
} from '../../connect/context.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { buildPreflightRequests, assertPreflightPasses } from '../../operation/needs.ts';
import { inspectMembers } from '../../repairs/member/membership.ts';
import { recoveryLossWarnings } from '../../repairs/recover/losses.ts';
import { dropsWrites, needsRestoreMethod, parseMethod } from '../../repairs/recover/method.ts';
import { assertNoPartialReaddress } from '../../repairs/recover/moved-members.ts';
import { estimateRestorePlan, excludeUnreadyNodes } from '../../repairs/recover/needs.ts';
import { noQuorumAssumptions, planRecover } from '../../repairs/recover/plan-recover.ts';
import {
  adjustForRestoreMethod,
  checkRecoverable,
  type RecoveryInput,
  type RecoveryInspection,
  recoveryInspectionOf,
} from '../../repairs/recover/refusals.ts';
import {
  uncommittedEntryLines,
  formatRecoveryPlan,
  buildRestorePreviewDocument,
  formatRestorePreview,
} from '../../repairs/recover/show-plan.ts';
import { runRestore } from '../../repairs/restore/run-restore.ts';
import { runSalvage } from '../../repairs/salvage/run-salvage.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat, type OutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import { expectedEffects } from '../../safety/effects.ts';
import { reviewEffects } from '../../safety/review.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { fetchNewestBackupPerStore } from '../../snapshot-source/stored-backups.ts';
import { showInstallerRecoveryGuide } from './by-installer.ts';

export interface RecoverFlags extends PlanFlags, ClusterAccessFlags, DecryptionKeyFlags {
  readonly from?: string;
  readonly dead: readonly string[];
  readonly method?: string;
  readonly ignoreSnapshots?: boolean;
  readonly output?: string;
}

/**
 * `recover`: compares the members' data, shows the plan, asks for confirmation, and restarts the cluster from the best
 * member.
 */
export async function runRecover({ flags, context, open }: CommandInput<RecoverFlags>): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const method = parseMethod(flags.method);
  const { connection, inspection, backups } = await inspectAllNodes({ flags, context, open });
  const log = flags.from === undefined ? findLogNewerThanBackup(inspection.nodeStates, backups) : undefined;
  if (log !== undefined) {
    context.terminal.note(`The log on ${log.node} has writes that are newer than ${log.backup.called}: replaying it`);
    const salvageFlags = { ...flags, node: log.node, exact: true, restore: true };
    return await runSalvage({
      flags: salvageFlags,
      context,
      open: () => Promise.resolve(connection),
      source: undefined,
    });
  }
  const recovery = await possibleRecovery({ connection, inspection }, flags, context.signal);
  if (method === 'restore' || needsRestoreMethod(recovery))
    return await recoverByRestore({ flags, context, connection, recovery: adjustForRestoreMethod(recovery), format });
  return await confirmAndRun({
    ...(await planned(connection, recovery, context.signal)),
    connection,
    context,
    format,
    flags,
    planAgain: async () => {
      const again = await inspectAllNodes({ flags, context, open: () => Promise.resolve(connection) }, backups);
      return await planned(connection, await possibleRecovery(again, flags, context.signal), context.signal);
    },
  });
}

async function planned(connection: ClusterConnection, possible: RecoveryInput, signal: AbortSignal) {
  const facts = {
    id: newOperationId('recover'),
    now: new Date(),
    by: defaultAccessFileOwner(),
    cluster: connection.cluster,
  };
  const recovery = await excludeUnreadyNodes(possible, {
    connection,
    plan: planRecover({ ...possible, ...facts }),
    signal,
  });
  const plan = planRecover({ ...recovery, ...facts });
  return { plan, cluster: recovery.seen, lines: formatRecoveryPlan(plan, recovery) };
}

/**
 * How long to wait for a node's data to become readable. A freshly started etcd must first be idle for three seconds.
 */
const readWithinMs = 12_000;

/** @param known backups found by an earlier call. Without quorum there can be no newer ones. */
async function inspectAllNodes({ flags, context, open }: CommandInput<RecoverFlags>, known?: readonly KnownSnapshot[]) {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  if (flags.from !== undefined) getNodeByName(connection, flags.from);
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const cluster = await inspectUntilDataReadable(async () => inspectMembers(connection, signal), {
    withinMs: readWithinMs,
    signal,
    waiting: (nodes) => progress.wait(`waiting until the data on ${nodes.join(', ')} can be read`),
  });
  const { from, dead, ignoreSnapshots = false } = flags;
  progress.wait('looking for newer backups');
  const answering = { ...connection, nodes: connection.nodes.filter(({ name }) => !cluster.unreached.has(name)) };
  const backups =
    known ??
    (ignoreSnapshots
      ? []
      : await fetchNewestBackupPerStore({ flags, context, open: () => Promise.resolve(answering) }));
  const inspection = recoveryInspectionOf(cluster, backups);
  await showInstallerRecoveryGuide({ from, dead, ignoreSnapshots }, inspection, { connection, flags, context });
  return { connection, inspection, backups };
}

async function possibleRecovery(
  { connection, inspection }: { readonly connection: ClusterConnection; readonly inspection: RecoveryInspection },
  { from, dead, ignoreSnapshots = false }: RecoverFlags,
  signal: AbortSignal,
): Promise<RecoveryInput> {
  const recovery = checkRecoverable({ from, dead, ignoreSnapshots }, inspection);
  await assertNoPartialReaddress(connection, recovery.here, signal);
  return recovery;
}

/** Saves the member's data and restores it to all nodes with new ids and higher revisions. With --dry-run, saves nothing. */
export async function recoverByRestore(parts: {
  readonly flags: RecoverFlags;
  readonly context: CommandContext;
  readonly connection: ClusterConnection;
  readonly recovery: RecoveryInput;
  readonly format: OutputFormat;
}): Promise<ExitCode> {
  const { flags, context, connection, recovery, format } = parts;
  const { survivor, others, held } = recovery;
  const { terminal, signal } = context;
  const file = `${connection.cluster.name.replaceAll('/', '-')}-recover-${formatFileTimestamp(new Date())}.db`;
  const onto = [survivor.name, ...others.map(({ name }) => name).filter((name) => !held.has(name))];
  // The restore is reviewed too, but only after the data is saved, and it doesn't know where its snapshot came from.
  const effects = expectedEffects({
    'recover-from': [survivor.name],
    'replace-data': onto,
    'declare-dead': flags.dead,
  });
  for (const warning of reviewEffects(effects, recovery.seen)) terminal.note(`warning: ${warning}`);
  await assertPreflightPasses(
    connection,
    buildPreflightRequests(estimateRestorePlan(recovery, connection.cluster)),
    signal,
  );
  if (flags.dryRun === true) {
    const would = { cluster: connection.cluster.name, file, onto };
    const isForPrograms = format === 'json' || format === 'yaml';
    terminal.print(
      isForPrograms
        ? formatValue(buildRestorePreviewDocument(recovery, would), format)
        : formatRestorePreview(recovery, would),
    );
    return exitCode.done;
  }
  for (const line of uncommittedEntryLines(survivor)) terminal.note(line);
  for (const line of recoveryLossWarnings(recovery)) terminal.note(`warning: ${line}`);
  {
    using progress = new Progress(terminal, `saving the data of ${survivor.name} to ${file}`);
    const node = getNodeByName(connection, survivor.name);
    // Take the snapshot from a copy of the data if the log has entries above the commit index. A running member
    // wouldn't serve those entries, and they may include the last acknowledged write.
    const ofCopy = survivor.nodeState.status === undefined || (survivor.raft.entriesAboveCommit ?? 0) > 0;
    await saveSnapshot({ connection, node, file, replace: false, ofCopy, progress, signal });
  }
  const { yes, clusterName, output } = flags;
  // Members that drop writes still confirm reads, as if they had a quorum.
  const stillLost = dropsWrites(recovery) ? [] : noQuorumAssumptions(recovery);
  return await runRestore({
    given: file,
    isJustSaved: true,
    flags: { bumpRevision: 'auto', nodes: onto, dead: flags.dead, ...omitUndefined({ yes, clusterName, output }) },
    context: withAssumptions(context, stillLost),
    open: () => Promise.resolve(connection),
  });
}
