/**
 * `member fence`: stops former members whose machines are back. It needs no journal, because it only gives each machine
 * an agent and a fence, and can be repeated at any point.
 */
import { inLines, joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { KeyDiffCounter, type KeyDiffSummary } from '../../../core/data/compare/difference.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import {
  advise,
  catchFailure,
  type ExitCode,
  exitCode,
  Failure,
  refusalFailure,
} from '../../../core/base/errors/failure.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { readKeys } from '../../../core/data/keyspace/keyspace.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { describeRunningFormerMembers } from '../../../core/base/protocol/former-members.ts';
import { keepSnapshot, planKeptSnapshot } from '../../backups/kept/keep-file.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import { type Cluster, reachableNode, type ReachableNode } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import { abandonedClusterFailure, missedFencesOf, survivorAdvice } from '../../cluster/missed-fences.ts';
import { returnedMembers, type ReturnedMember } from '../../cluster/returned-members.ts';
import { strangers } from '../../cluster/strangers.ts';
import { inspectUntilDataReadable } from '../../cluster/survivors/unreadable-data.ts';
import { describeKeys } from '../../compare/data-loss-lines.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { lockOutRefusal } from '../../operation/coordination/only-api-server.ts';
import { describeStranger, strangerAdvice } from '../../operation/fences.ts';
import {
  type Draft,
  type Propose,
  defineRepair,
  type RunContext,
  type RepairSources,
} from '../../operation/propose.ts';
import { printResult } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { Dialog } from '../../report/terminal.ts';

const stopTimeoutMs = 120_000;
const readTimeoutMs = 15_000;

export const proposeFence: Propose<object> = defineRepair(draftFence);

async function draftFence(_: object, sources: RepairSources): Promise<Draft> {
  const connection = await sources.open();
  if (connection.hasOnlyApiServer === true) {
    throw lockOutRefusal(connection, 'the API server that answers may be on a former member');
  }
  sources.progress.wait('looking for former members');
  const cluster = await inspectFormerMembers(connection, sources);
  const { targets, unreached: unreachableMembers } = chooseTargets(cluster);
  const document = {
    cluster: connection.cluster.name,
    nodes: nodeNamesOf(targets),
    unreached: nodeNamesOf(unreachableMembers),
  };
  if (targets.length === 0) {
    const lines = inLines([
      'No former member needs to be stopped.',
      ...strangers(cluster).map(
        (stranger) => advise`${describeStranger(stranger)}: ${stranger.why}\n  next  ${strangerAdvice(stranger)}`,
      ),
      '',
    ]);
    const run = ({ context, format }: RunContext) => {
      if (format === 'json' || format === 'yaml') {
        printResult(context.terminal, { ...document, writes: [] }, format);
      } else context.terminal.printAdvice(lines);
      return Promise.resolve(exitCode.done);
    };
    return { is: 'action', lines, document, run };
  }
  assertNoStrangerToEnroll(cluster, connection);
  const lines = [
    `Fence ${document.nodes.join(', ')}, which ${document.cluster} has gone on without`,
    '  etcd and the control plane stop there, and stay stopped after a reboot. Their data stays in place.',
    '  Anything that was written there is saved to a file, but not merged into the cluster.',
    ...(connection.toInstall === undefined
      ? []
      : [`  For that, the agent is installed on ${connection.toInstall.nodes.join(', ')}.`]),
    ...targets.flatMap(({ node, doubt }) =>
      doubt === undefined ? [] : `  warning: ${node} may belong to another cluster: ${doubt}`,
    ),
    ...(cluster.quorum === 'kept'
      ? []
      : ['  warning: the remaining members have no quorum, so nothing will serve afterwards']),
    '',
  ].join('\n');
  const stops = `etcd and the control plane on ${document.nodes.join(', ')}`;
  const stakes = { cluster: document.cluster, stops, loses: 'no write that the current cluster has' };
  const run = async ({ context, format }: RunContext): Promise<ExitCode> => {
    const { terminal, signal } = context;
    assertSameTargets(targets, await inspectFormerMembers(connection, { signal }));
    await connection.toInstall?.install();
    using progress = new Progress(terminal, `stopping etcd and the control plane on ${document.nodes.join(', ')}`);
    await stopMembers(targets, { connection, cluster, signal });
    progress.wait('reading the old data');
    const writes = await saveAndFindOldWrites(targets, { connection, progress, terminal, signal });
    progress.end();
    if (format === 'json' || format === 'yaml') printResult(terminal, { ...document, writes }, format);
    else terminal.printAdvice(formatReport(document.nodes, writes, cluster));
    if (unreachableMembers.length > 0) {
      terminal.doubt(`not reached, and not stopped: ${document.unreached.join(', ')}`);
    }
    return writes.some((write) => 'unread' in write) ? exitCode.degraded : exitCode.done;
  };
  return { is: 'action', lines, document, stakes, run };
}

async function inspectFormerMembers(
  connection: ClusterConnection,
  options: Pick<RepairSources, 'signal' | 'cachedCluster'>,
): Promise<Cluster> {
  const cluster = await inspect(connection, ['details', 'memberList', 'access', 'state', 'data', 'formerMembers'], {
    ...options,
    allowsAbandoned: true,
  });
  const failures = cluster.nodes.map(({ unread }) => unread.formerMembers);
  const [firstFailure] = failures;
  if (firstFailure !== undefined && !failures.includes(undefined)) throw firstFailure;
  return cluster;
}

/** All machines in --ssh get an agent, and with it the key that gives root on this cluster. */
function assertNoStrangerToEnroll(cluster: Cluster, { toInstall }: ClusterConnection): void {
  const stranger = strangers(cluster).find(({ name }) => toInstall?.nodes.includes(name));
  if (stranger === undefined) return;
  throw refusalFailure({
    reason: 'two-clusters',
    what: describeStranger(stranger),
    why: stranger.why,
    next: strangerAdvice(stranger),
  });
}

function nodeNamesOf(members: readonly ReturnedMember<ReachableNode>[]): string[] {
  return members.map(({ node }) => node);
}

/**
 * Chooses the members to stop, named as their agents know them, and lists the running members that we can't reach.
 * Pure.
 * @throws {Failure} `cannot-fence`.
 */
export function chooseTargets(cluster: Cluster): {
  readonly targets: ReturnedMember<ReachableNode>[];
  readonly unreached: ReturnedMember<ReachableNode>[];
} {
  const formerMembers = returnedMembers(cluster);
  const targets = formerMembers.flatMap((member) =>
    member.machine === undefined ? [] : { ...member, node: member.machine.name },
  );
  const unreachableMembers = formerMembers.filter(({ machine }) => machine === undefined);
  const reason = 'cannot-fence';
  if (targets.length === 0 && unreachableMembers.length > 0) {
    const next = 'name those machines and a node of the cluster in --ssh, or switch them off';
    throw refusalFailure({
      reason,
      what: describeRunningFormerMembers(unreachableMembers),
      why: 'no agent answers there',
      next,
    });
  }
  for (const { node, name, machine } of targets) {
    const refusal = {
      reason,
      node,
      what: 'this machine cannot be fenced',
      next: 'switch the old machine off',
    } as const;
    if (cluster.members.some((member) => member.node === node || [node, name || node].includes(member.name))) {
      throw refusalFailure({ ...refusal, why: 'a current member has the same name, and the fence would stop it too' });
    }
    if (detectEtcdInstaller([machine?.details.etcd]) !== undefined) {
      throw refusalFailure({ ...refusal, why: 'its installer manages etcd' });
    }
  }
  return { targets, unreached: unreachableMembers };
}

/**
 * Refuses if the members to fence have changed since the plan was shown. During the confirmation prompt, someone may
 * have rolled the operation back, or rejoined a node.
 */
function assertSameTargets(confirmedTargets: readonly ReturnedMember<ReachableNode>[], currentCluster: Cluster): void {
  const currentTargetNames = nodeNamesOf(chooseTargets(currentCluster).targets);
  const isStillTarget = (node: string) =>
    currentTargetNames.includes(node) || reachableNode(currentCluster, node)?.details.fencedBy !== undefined;
  if (
    nodeNamesOf(confirmedTargets).every(isStillTarget) &&
    currentTargetNames.every((node) => nodeNamesOf(confirmedTargets).includes(node))
  ) {
    return;
  }
  throw refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster has changed since the plan was shown',
    next: 'run the command again',
  });
}

function restrictToNodes(names: readonly string[], connection: ClusterConnection): ClusterConnection {
  return { ...connection, nodes: connection.nodes.filter(({ name }) => names.includes(name)) };
}

/**
 * Fences the targets, and waits until each agent reports that its control plane has stopped.
 * @throws {Failure} `not-stopped`.
 */
async function stopMembers(
  targets: readonly ReturnedMember<ReachableNode>[],
  {
    connection,
    cluster,
    signal,
  }: { readonly connection: ClusterConnection; readonly cluster: Cluster; readonly signal: AbortSignal },
): Promise<void> {
  const missedRecords = missedFencesOf(cluster).map(({ records }) => records);
  const missedFences = missedRecords.flatMap(({ fences = [] }) => fences);
  const existingFences = [...missedFences, ...cluster.nodes.flatMap(({ access }) => access?.register.fences ?? [])];
  const origin = { at: new Date().toISOString(), by: defaultAccessFileOwner() };
  const fences = targets.map(
    ({ node, operation }) =>
      existingFences.find((fence) => fence.node === node && fence.operation === operation) ?? {
        node,
        operation,
        ...origin,
      },
  );
  const targetConnection = restrictToNodes(nodeNamesOf(targets), connection);
  const body = {
    fences: [...fences, ...missedFences],
    formerMembers: missedRecords.flatMap(({ formerMembers = [] }) => formerMembers),
  };
  const replies = await askEachAgent(targetConnection, accessApi.addFences.request({ body }), signal);
  // An agent that we couldn't tell may still learn of its fence from another agent, unless none has it.
  const failures = [...replies.values()].filter((reply) => reply instanceof Failure);
  if (failures.length === replies.size && abandonedClusterFailure(cluster) !== undefined) {
    for (const failure of failures) throw failure;
  }
  await pollUntil({ timeoutMs: stopTimeoutMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    const { nodes } = await inspect(targetConnection, ['details', 'report'], { signal });
    const runningNode = nodes.find(
      ({ details }) => details?.fencedBy === undefined || details.isStopping === true || details.member !== undefined,
    );
    if (runningNode === undefined) return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({
      reason: 'not-stopped',
      node: runningNode.name,
      what: 'the old control plane has not stopped',
      why: runningNode.unread.details?.what ?? runningNode.report?.keptStopped?.what,
      next: advise`switch the machine off; or look there: $ journalctl -u kubectl-etcd-agent`,
    });
  });
}

/** The writes in an old cluster that the current cluster lacks. Scripts rely on this format. */
type OldWrites = { readonly node: string; readonly keptRevision: number } & (
  | { readonly file: string; readonly revision: number; readonly changed: KeyDiffSummary }
  | { readonly unread: string }
);

/** Saves and reads the newest data of each old cluster. The members have stopped, so no write can be missed. */
async function saveAndFindOldWrites(
  targets: readonly ReturnedMember<ReachableNode>[],
  options: Pick<RepairSources, 'progress' | 'signal'> & {
    readonly connection: ClusterConnection;
    readonly terminal: Dialog;
  },
): Promise<OldWrites[]> {
  const { connection, signal } = options;
  const inspectTargets = () => inspect(restrictToNodes(nodeNamesOf(targets), connection), ['state'], { signal });
  const { nodeStates } = await inspectUntilDataReadable(inspectTargets, {
    timeoutMs: readTimeoutMs,
    signal,
    onWait: () => undefined,
  });
  const targetsWithData = targets
    .map((target) => ({ ...nodeStates.find(({ node }) => node === target.node), ...target }))
    .filter(({ places }) => places?.hasMember !== false)
    .sort(
      ({ raft: a }, { raft: b }) =>
        (a?.lastEntry?.term ?? 0) - (b?.lastEntry?.term ?? 0) ||
        (a?.lastEntry?.index ?? 0) - (b?.lastEntry?.index ?? 0),
    );
  const newestByCluster = new Map(
    targetsWithData.map((target) => [
      target.members
        ?.map(({ id }) => id)
        .sort()
        .join() ?? target.node,
      target,
    ]),
  );
  const writes: OldWrites[] = [];
  for (const { node, members, keptRevision: recordedRevision = 0 } of newestByCluster.values()) {
    // A member that lists only itself may have started a new cluster, with unrelated revisions. Treat all of its keys
    // as changed.
    const keptRevision = members?.length === 1 ? 0 : recordedRevision;
    const save = async (file: string) => {
      const { manifest } = await saveSnapshot({
        ...options,
        node: getNodeByName(connection, node),
        file,
        replace: false,
        fromDataCopy: true,
        outside: Promise.resolve(`the cluster has gone on without ${node}`),
      });
      return { manifest, changed: await keysChangedAfter(keptRevision, file, signal) };
    };
    const saved = await catchFailure(
      keepSnapshot(await planKeptSnapshot(connection.cluster, `old-${node}`), save, options),
    );
    signal.throwIfAborted();
    if (saved instanceof Failure) writes.push({ node, keptRevision, unread: saved.message });
    else {
      writes.push({ node, keptRevision, file: saved.file, revision: saved.manifest.revision, changed: saved.changed });
    }
  }
  return writes;
}

async function keysChangedAfter(revision: number, file: string, signal: AbortSignal): Promise<KeyDiffSummary> {
  await using source = await openFile(file);
  const counter = new KeyDiffCounter();
  for await (const { key, modRevision } of readKeys({ database: await openDatabase(source), prefixes: [''], signal })) {
    if (modRevision > revision) counter.add(key);
  }
  return counter.finish();
}

function formatReport(nodes: readonly string[], writes: readonly OldWrites[], cluster: Cluster): Message {
  const lines = writes.flatMap((write): Message[] => {
    if ('unread' in write) return [`What was written on ${write.node} is unknown: ${write.unread}`];
    const { node, file, revision, keptRevision, changed } = write;
    const savedText = `The data of ${node} is saved in ${file}.`;
    if (revision <= keptRevision) {
      return [`${savedText} It has no write after revision ${keptRevision}, which the cluster continued from.`];
    }
    return [
      `${savedText} Its revisions ${keptRevision + 1} to ${revision} are not in the cluster.`,
      `  Created or changed there: ${describeKeys(changed)}`,
      advise`  To compare, including deletions: $ kubectl etcd snapshot diff ${file}`,
    ];
  });
  const [file] = writes.flatMap((write) => ('file' in write ? write.file : []));
  return inLines([
    `Fenced ${nodes.join(', ')}: etcd and the control plane are stopped there, and the data is kept.`,
    ...lines,
    ...(abandonedClusterFailure(cluster) === undefined
      ? []
      : [advise`Nothing serves now. Next, ${joinAdvice(survivorAdvice(missedFencesOf(cluster), file), '; ')}`]),
    ...nodes.map((node) => advise`To bring ${node} back: $ kubectl etcd member rejoin ${node}`),
    '',
  ]);
}
