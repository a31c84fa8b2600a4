/**
 * `member fence`: stops former members whose machines are back. It needs no journal, because it only gives each machine
 * an agent and a fence, and can be repeated at any point.
 */
import { accessApiPaths } from '../../../core/access/paths.ts';
import { agentRegistry, emptyRegistry } from '../../../core/access/register.ts';
import { inLines, type Message } from '../../../core/advice.ts';
import { KeyDiffCounter, type KeyDiffSummary } from '../../../core/compare/difference.ts';
import { openDatabase } from '../../../core/database/open-database.ts';
import { advise, catchFailure, type ExitCode, exitCode, Failure, refusalFailure } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import { readKeys } from '../../../core/keyspace/keyspace.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { describeRunning } from '../../../core/protocol/former-members.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import { type Cluster, reachableNode, type ReturnedMember, returnedMembers } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import { inspectUntilDataReadable } from '../../cluster/survivors/unread.ts';
import { describeKeys } from '../../compare/lost-lines.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { lockOutRefusal } from '../../operation/coordination/only-api-server.ts';
import { type Draft, type Propose, proposing, type RunContext, type Sources } from '../../operation/propose.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatValue } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatFileTimestamp } from '../../report/units.ts';

const stopTimeoutMs = 120_000;
const readTimeoutMs = 15_000;

export const proposeFence: Propose<object> = proposing(draftFence);

async function draftFence(_: object, sources: Sources): Promise<Draft> {
  const connection = await sources.open();
  if (connection.hasOnlyApiServer === true)
    throw lockOutRefusal(connection, 'the API server that answers may be on a former member');
  sources.progress.wait('looking for former members');
  const cluster = await inspectFormerMembers(connection, sources);
  const { targets, unreached } = chooseTargets(cluster);
  const document = { cluster: connection.cluster.name, nodes: namesOf(targets), unreached: namesOf(unreached) };
  if (targets.length === 0) {
    const lines = 'No former member needs to be stopped.\n';
    const run = ({ context, format }: RunContext) => {
      context.terminal.print(
        format === 'json' || format === 'yaml' ? formatValue({ ...document, writes: [] }, format) : lines,
      );
      return Promise.resolve(exitCode.done);
    };
    return { is: 'action', lines, document, run };
  }
  const lines = [
    `Fence ${document.nodes.join(', ')}, which ${document.cluster} has gone on without`,
    '  etcd and the control plane stop there, and stay stopped after a reboot. Their data stays in place.',
    '  Anything that was written there is saved to a file, but not merged into the cluster.',
    ...(connection.toInstall === undefined
      ? []
      : [`  For that, the agent is installed on ${connection.toInstall.nodes.join(', ')}.`]),
    ...(cluster.quorum === 'kept'
      ? []
      : ['  warning: the remaining members have no quorum, so nothing will serve afterwards']),
    '',
  ].join('\n');
  const run = async ({ context, flags, format }: RunContext): Promise<ExitCode> => {
    const { terminal, signal } = context;
    terminal.note(lines);
    await confirmDestructiveAction(flags, { terminal, cluster: document.cluster, signal });
    assertSameTargets(targets, await inspectFormerMembers(connection, { signal }));
    await connection.toInstall?.install();
    using progress = new Progress(terminal, `stopping etcd and the control plane on ${document.nodes.join(', ')}`);
    await stop(targets, { connection, cluster, signal });
    progress.wait('reading the old data');
    const writes = await findWrites(targets, { connection, progress, signal });
    progress.end();
    if (format === 'json' || format === 'yaml') terminal.print(formatValue({ ...document, writes }, format));
    else terminal.printAdvice(report(document.nodes, writes));
    if (unreached.length > 0) terminal.note(`warning: not reached, and not stopped: ${document.unreached.join(', ')}`);
    return unreached.length > 0 || writes.some((each) => 'unread' in each) ? exitCode.degraded : exitCode.done;
  };
  return { is: 'action', lines, document, run };
}

async function inspectFormerMembers(
  connection: ClusterConnection,
  options: Pick<Sources, 'signal' | 'alreadyRead'>,
): Promise<Cluster> {
  const cluster = await inspect(
    connection,
    ['details', 'memberList', 'access', 'state', 'data', 'formerMembers'],
    options,
  );
  const failures = cluster.nodes.map(({ unread }) => unread.formerMembers);
  const [first] = failures;
  if (first !== undefined && !failures.includes(undefined)) throw first;
  return cluster;
}

function namesOf(members: readonly ReturnedMember[]): string[] {
  return members.map(({ node }) => node);
}

/**
 * The members to stop, each under the name that its machine's agent has, and those that run out of our reach. Pure.
 * @throws {Failure} `cannot-fence`.
 */
export function chooseTargets(cluster: Cluster): {
  readonly targets: ReturnedMember[];
  readonly unreached: ReturnedMember[];
} {
  const returned = returnedMembers(cluster);
  const targets = returned.flatMap((member) => (member.on === undefined ? [] : { ...member, node: member.on.name }));
  const unreached = returned.filter(({ on }) => on === undefined);
  const reason = 'cannot-fence';
  if (targets.length === 0 && unreached.length > 0) {
    const next = 'name those machines and a node of the cluster in --ssh, or switch them off';
    throw refusalFailure({ reason, what: describeRunning(unreached), why: 'no agent answers there', next });
  }
  for (const { node, name, on } of targets) {
    const refusal = {
      reason,
      node,
      what: 'this machine cannot be fenced',
      next: 'switch the old machine off',
    } as const;
    if (cluster.members.some((each) => each.node === node || [node, name || node].includes(each.name)))
      throw refusalFailure({ ...refusal, why: 'a current member has the same name, and the fence would stop it too' });
    if (detectEtcdInstaller([on?.details.etcd]) !== undefined)
      throw refusalFailure({ ...refusal, why: 'its installer manages etcd' });
  }
  return { targets, unreached };
}

/** While we waited for the confirmation, someone may have rolled the operation back, or rejoined a node. */
function assertSameTargets(confirmed: readonly ReturnedMember[], now: Cluster): void {
  const names = namesOf(chooseTargets(now).targets);
  const isDue = (node: string) => names.includes(node) || reachableNode(now, node)?.details.fencedBy !== undefined;
  if (namesOf(confirmed).every(isDue) && names.every((node) => namesOf(confirmed).includes(node))) return;
  throw refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster has changed since the plan was shown',
    next: 'run the command again',
  });
}

function only(names: readonly string[], connection: ClusterConnection): ClusterConnection {
  return { ...connection, nodes: connection.nodes.filter(({ name }) => names.includes(name)) };
}

/** Returns once each machine is seen to be stopped. @throws {Failure} `not-stopped`. */
async function stop(
  targets: readonly ReturnedMember[],
  {
    connection,
    cluster,
    signal,
  }: { readonly connection: ClusterConnection; readonly cluster: Cluster; readonly signal: AbortSignal },
): Promise<void> {
  const known = cluster.nodes.flatMap(({ access }) => access?.register.fences ?? []);
  const origin = { at: new Date().toISOString(), by: defaultAccessFileOwner() };
  const fences = targets.map(
    ({ node, operation }) =>
      known.find((each) => each.node === node && each.operation === operation) ?? { node, operation, ...origin },
  );
  const machines = only(namesOf(targets), connection);
  // An agent accepts this only over SSH. One that we reach on its port hears of its fence from the other agents.
  const send = { method: 'PUT', json: { ...emptyRegistry, fences } } as const;
  await askEachAgent(machines, { target: accessApiPaths.register, schema: agentRegistry, send }, signal);
  await pollUntil({ timeoutMs: stopTimeoutMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    const { nodes } = await inspect(machines, ['details', 'report'], { signal });
    const running = nodes.find(
      ({ details }) => details?.fencedBy === undefined || details.isStopping === true || details.member !== undefined,
    );
    if (running === undefined) return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({
      reason: 'not-stopped',
      node: running.name,
      what: 'the old control plane has not stopped',
      why: running.unread.details?.what ?? running.report?.keptStopped?.what,
      next: advise`switch the machine off; or look there: $ journalctl -u kubectl-etcd-agent`,
    });
  });
}

/** What an old cluster has that the current one didn't take over. Scripts rely on this format. */
type OldWrites = { readonly node: string; readonly keptRevision: number } & (
  | { readonly file: string; readonly revision: number; readonly changed: KeyDiffSummary }
  | { readonly unread: string }
);

/** Saves and reads the newest data of each old cluster. The members have stopped, so no write can be missed. */
async function findWrites(
  targets: readonly ReturnedMember[],
  options: Pick<Sources, 'progress' | 'signal'> & { readonly connection: ClusterConnection },
): Promise<OldWrites[]> {
  const { connection, signal } = options;
  const ask = () => inspect(only(namesOf(targets), connection), ['state'], { signal });
  const { nodeStates } = await inspectUntilDataReadable(ask, {
    withinMs: readTimeoutMs,
    signal,
    waiting: () => undefined,
  });
  const withData = targets
    .map((target) => ({ ...nodeStates.find(({ node }) => node === target.node), ...target }))
    .filter(({ places }) => places?.hasMember !== false)
    .sort(
      ({ raft: one }, { raft: other }) =>
        (one?.lastEntry?.term ?? 0) - (other?.lastEntry?.term ?? 0) ||
        (one?.lastEntry?.index ?? 0) - (other?.lastEntry?.index ?? 0),
    );
  const newest = new Map(
    withData.map((each) => [
      each.members
        ?.map(({ id }) => id)
        .sort()
        .join() ?? each.node,
      each,
    ]),
  );
  const writes: OldWrites[] = [];
  for (const { node, members, keptRevision: recorded = 0 } of newest.values()) {
    // A member that lists only itself may have started over, so its revisions can't be compared.
    const keptRevision = members?.length === 1 ? 0 : recorded;
    const file = `${connection.cluster.name.replaceAll('/', '-')}-old-${node}-${formatFileTimestamp(new Date())}.db`;
    const saved = await catchFailure(
      saveSnapshot({
        ...options,
        node: getNodeByName(connection, node),
        file,
        replace: false,
        ofCopy: true,
        outside: Promise.resolve(`the cluster has gone on without ${node}`),
      }),
    );
    signal.throwIfAborted();
    if (saved instanceof Failure) writes.push({ node, keptRevision, unread: saved.message });
    else
      writes.push({
        node,
        keptRevision,
        file,
        revision: saved.manifest.revision,
        changed: await keysChangedAfter(keptRevision, file, signal),
      });
  }
  return writes;
}

async function keysChangedAfter(revision: number, file: string, signal: AbortSignal): Promise<KeyDiffSummary> {
  await using source = await openFile(file);
  const changed = new KeyDiffCounter();
  for await (const { key, modRevision } of readKeys({ database: await openDatabase(source), prefixes: [''], signal })) {
    if (modRevision > revision) changed.add(key);
  }
  return changed.finish();
}

function report(nodes: readonly string[], writes: readonly OldWrites[]): Message {
  const lines = writes.flatMap((each): Message[] => {
    if ('unread' in each) return [`What was written on ${each.node} is unknown: ${each.unread}`];
    const { node, file, revision, keptRevision, changed } = each;
    const saved = `The data of ${node} is saved in ${file}.`;
    if (revision <= keptRevision)
      return [`${saved} It has no write after revision ${keptRevision}, which the cluster continued from.`];
    return [
      `${saved} Its revisions ${keptRevision + 1} to ${revision} are not in the cluster.`,
      `  Created or changed there: ${describeKeys(changed)}`,
      advise`  To compare, including deletions: $ kubectl etcd snapshot diff ${file}`,
    ];
  });
  return inLines([
    `Fenced ${nodes.join(', ')}: etcd and the control plane are stopped there, and the data is kept.`,
    ...lines,
    ...nodes.map((node) => advise`To bring ${node} back: $ kubectl etcd member rejoin ${node}`),
    '',
  ]);
}
