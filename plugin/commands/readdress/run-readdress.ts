import * as v from 'valibot';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { applyAddressMappings } from '../../../core/operation/address-moves.ts';
import { isOperationIdOfKind } from '../../../core/operation/kinds.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { inspectWorkers } from '../../cluster/inspect-workers.ts';
import { loadAccessFiles, defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { replaceAccessFile } from '../../connect/agent/replace-access-file.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { inspectAddressChanges, type ReaddressInspection } from '../../repairs/readdress/inspect-moves.ts';
import { parseAddresses, type NodeAddressChange } from '../../repairs/readdress/moves.ts';
import { planReaddress } from '../../repairs/readdress/plan-readdress.ts';
import { recoveryLossWarnings } from '../../repairs/recover/losses.ts';
import { hasUnusableData } from '../../repairs/unusable-data.ts';
import { validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { fetchNewestBackupPerStore } from '../../snapshot-source/stored-backups.ts';
import {
  readdressWorkers,
  workerDisplayName,
  planWorkerAddressChanges,
  formatWorkerChanges,
  type WorkerChange,
} from './move-workers.ts';

export interface ReaddressFlags extends PlanFlags, ClusterAccessFlags {
  readonly dead: readonly string[];
  readonly ignoreSnapshots?: boolean;
  readonly output?: string;
}

/** `readdress`: moves nodes to their new addresses, or continues a move that was interrupted. */
export async function runReaddress(
  words: readonly string[],
  { flags, context, open }: CommandInput<ReaddressFlags>,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const given = parseAddresses(words);
  validateConfirmationFlags(flags);
  const connection = await open();
  using progress = new Progress(terminal, "comparing the nodes' addresses");
  const workers = await inspectWorkers(connection);
  const ofNodes = new Map([...given].filter(([name]) => !workers.some(({ node }) => node === name)));
  for (const node of [...ofNodes.keys(), ...flags.dead]) getNodeByName(connection, node);
  const move = (changes: readonly WorkerChange[]) => readdressWorkers(changes, connection.ssh?.workers ?? [], context);
  const { nodeStates } = await inspectForOperation(connection, signal);
  const interrupted = nodeStates
    .flatMap(({ openOperation }) => openOperation ?? [])
    .find((id) => isOperationIdOfKind('readdress', id));
  if (interrupted !== undefined && flags.dryRun !== true) {
    progress.end();
    terminal.note(`Continuing ${interrupted}, which was interrupted`);
    if (await resumeOpenOperation(connection, { id: interrupted, flags: { ...flags, dead: [] }, context })) {
      await move(await planWorkerAddressChanges(connection, { workers, given }, signal));
      return exitCode.done;
    }
  }
  const { dead, ignoreSnapshots = false } = flags;
  const backupsOf = (answering: ClusterConnection) =>
    fetchNewestBackupPerStore({ flags, context, open: () => Promise.resolve(answering) });
  const moving = await inspectAddressChanges(connection, { given: ofNodes, dead, ignoreSnapshots, backupsOf }, signal);
  const plan =
    moving &&
    planReaddress({
      ...moving,
      id: newOperationId('readdress'),
      now: new Date(),
      by: defaultAccessFileOwner(),
      cluster: connection.cluster,
    });
  const changes = await planWorkerAddressChanges(connection, { workers, given, plan }, signal);
  progress.end();
  if (moving === undefined || plan === undefined) {
    const say = (text: string, outcome: string) => {
      const names = changes.map(({ worker }) => workerDisplayName(worker));
      terminal.print(format === 'json' || format === 'yaml' ? formatValue({ outcome, workers: names }, format) : text);
    };
    if (changes.length === 0)
      say(
        "Nothing to move: on the nodes that answer, etcd's addresses and its member list are right\n",
        'nothing-to-move',
      );
    else if (flags.dryRun === true) say(formatWorkerChanges(changes).join('\n'), 'planned');
    else {
      terminal.note(formatWorkerChanges(changes).join('\n'));
      await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });
      await move(changes);
      say('Updated the workers; the control plane needed no change\n', 'workers-moved');
    }
    return exitCode.done;
  }
  const exit = await confirmAndRun({
    connection,
    plan,
    cluster: moving.seen,
    context,
    format,
    flags,
    lines: [planLines(plan, moving), ...formatWorkerChanges(changes)].join('\n'),
    // Announce the new addresses before the first step, so that the agents can reach each other and `operation resume`
    // can reach them.
    inspectAgain: () =>
      announce(
        { ...connection, nodes: connection.nodes.filter(({ name }) => plan.nodes.includes(name)) },
        moving.nodeMoves,
        signal,
      ),
  });
  if (flags.dryRun === true) return exit;
  await move(changes);
  // Under `doctor --fix`, the repair of the data comes next.
  const staysDown = moving.changes.every(({ node }) => hasUnusableData(node.nodeState));
  return staysDown && context.isNested !== true ? exitCode.degraded : exit;
}

/** Tells the agents and this machine's access files about the new addresses. They keep the old ones too. */
async function announce(
  connection: ClusterConnection,
  moves: readonly NodeAddressChange[],
  signal: AbortSignal,
): Promise<void> {
  const send = { method: 'POST', json: { moves } } as const;
  const schema = v.object({ authority: v.optional(v.string()) });
  const answers = [
    ...(await askEachAgent(connection, { target: accessApiPaths.moved, schema, send }, signal)).values(),
  ];
  for (const answer of answers) if (answer instanceof Failure) throw answer;
  for (const { path, access } of (await loadAccessFiles()).found) {
    if (!answers.some((answer) => !(answer instanceof Failure) && answer.authority === access.authority)) continue;
    const nodes = access.nodes.map((each) => {
      const added = moves.filter(({ node }) => node === each.name).map(({ to }) => to);
      return { ...each, addresses: [...new Set([...added, ...each.addresses])] };
    });
    const servers = access.cluster.apiServers.flatMap((each) => [
      each,
      { ...each, url: applyAddressMappings(each.url, moves) },
    ]);
    const apiServers = [...new Map(servers.map((each) => [each.url, each])).values()];
    await replaceAccessFile(path, { ...access, nodes, cluster: { ...access.cluster, apiServers } });
  }
}

function planLines(
  plan: Plan,
  { nodeMoves, changes, recovery, members, serving, unrecorded = [] }: ReaddressInspection,
): string {
  const moves = nodeMoves.map(({ node, from, to }) => `${node} from ${from} to ${to}`);
  const restartsVoter = changes.some(({ node, restartsEtcd }) => restartsEtcd && serving.includes(node.name));
  const how =
    recovery !== undefined
      ? `there is no quorum: ${recovery.survivor.name}, which has the newest readable data, starts alone, and the others copy from it`
      : restartsVoter && serving.length - 1 <= members.length / 2
        ? 'every member keeps its data; etcd is down while a member restarts'
        : 'one node at a time; every member keeps its data';
  const edits = changes.flatMap(({ node, pairs, files }) => {
    const paths = [...pairs.map(({ certFile }) => certFile), ...files.map(({ path }) => path)];
    return paths.length === 0 ? [] : [`  ${node.name}: ${paths.join(', ')}`];
  });
  return [
    moves.length === 0
      ? `Update ${unrecorded.length > 0 ? "kubeadm's ConfigMaps" : "etcd's member list"} to the configured addresses`
      : `Move ${moves.join(', ')}`,
    `  ${how}`,
    ...(recovery === undefined ? [] : recoveryLossWarnings(recovery)).map((line) => `  ${line}`),
    ...(recovery?.raise.why === undefined ? [] : [`  writes may be lost; ${recovery.raise.why}`]),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    ...(edits.length === 0 ? [] : ['', 'Files that name an old address (originals are kept):', ...edits]),
    '',
  ].join('\n');
}
