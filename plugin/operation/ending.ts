/** The end of every change to the cluster: waits for what is still starting, and says whether the cluster is whole. */
import { controlPlaneApi } from '../../core/api/routes/control-plane.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { type Leader, leaderRoles } from '../../core/base/protocol/kubernetes-health.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import type { MemberIdentity } from '../../core/cluster/operation/identity.ts';
import { isApiServer, isEtcd, type Workload } from '../../core/cluster/operation/workload.ts';
import { type NodeAddresses, nodeByAddress } from '../../core/cluster/view/node-of-member.ts';
import { allSteps, type Plan, type StepKind } from '../../core/cluster/operation/plan.ts';
import { type Cluster, emptyClusterOf, withAnswers } from '../cluster/cluster.ts';
import { busyAgentTimeoutMs, inspect } from '../cluster/inspect.ts';
import { assessWholeness, findGaps, type Gap, type Wholeness } from '../cluster/whole.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { type ClusterConnection, type ClusterNodeInfo, getNodeByName } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { guessSshDestinations, nodeAtUrls } from '../connect/ssh/guess-destinations.ts';
import { fitAdvice } from '../report/running-command.ts';
import { Progress } from '../report/progress.ts';
import type { Terminal } from '../report/terminal.ts';

/** A change that has been made to the cluster. */
export interface Change {
  /** What was done, as the start of a sentence: `Restored`. */
  readonly done: string;
  readonly connection: ClusterConnection;
  /** The plan whose steps are now in effect, if any. */
  readonly plan?: Plan | undefined;
  /** The plan whose changes were undone on all of its nodes, if any. */
  readonly undonePlan?: Plan | undefined;
  /** The nodes that didn't answer before the change. We don't wait for them again. */
  readonly unreachableNodes?: ReadonlyMap<string, Failure> | undefined;
}

export interface Ending {
  readonly done: string;
  /** Set if `done` says that nothing was changed. */
  readonly hasChangedNothing?: boolean;
  readonly wholeness: Wholeness;
  /** The one command to run next, with its condition. */
  readonly next?: Message | undefined;
}

/** How long a gap that may close by itself gets for that. A controller needs 15 s to take over a lease. */
const patienceMs: Readonly<Record<Gap['kind'], number>> = {
  silent: scaledDelayMs(10_000),
  quorum: scaledDelayMs(10_000),
  member: scaledDelayMs(10_000),
  operation: 0,
  component: scaledDelayMs(90_000),
  leader: scaledDelayMs(60_000),
};
/** How long etcd or an API server gets to serve again if the change is to blame, whatever state it is in. */
const owedPatienceMs = scaledDelayMs(60_000);

/**
 * Waits for the members, API servers and controllers that are coming back, but not for anything that is simply broken.
 * @returns `isIncomplete` is set if etcd, or a part of the control plane that the change has disturbed, still doesn't work.
 */
export async function awaitWholeCluster(
  change: Change,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<Ending & { readonly isIncomplete: boolean }> {
  const { done, connection, plan } = change;
  using progress = new Progress(terminal, 'checking the cluster');
  const startMs = performance.now();
  // A node of the plan has just answered. Its pod may now update its agent, or our API server may have restarted.
  const mayAnswerSoon = ({ kind, nodes }: Gap) => kind === 'silent' && nodes.some((node) => plan?.nodes.includes(node));
  let silentSinceMs: number | undefined;
  const isAwaited = (gap: Gap) =>
    mayAnswerSoon(gap)
      ? performance.now() - (silentSinceMs ??= performance.now()) < patienceMs.silent
      : gap.mayClose === true && performance.now() - startMs < patienceMs[gap.kind];
  return await pollUntil({ timeoutMs: patienceMs.component, intervalMs: scaledDelayMs(1_000), signal }, async () => {
    const { cluster, leaders } = await look(change, signal);
    const gaps = findGaps(cluster, leaders);
    // Without the connection through the API server, we can't see etcd either.
    const isCutOff = connection.route === 'api-server' && gaps.some(mayAnswerSoon);
    const owedGaps = isCutOff ? [] : gaps.filter((gap) => isOwed(gap, change, cluster));
    const awaitedGap = gaps.find(isAwaited) ?? (performance.now() - startMs < owedPatienceMs ? owedGaps[0] : undefined);
    if (awaitedGap !== undefined) {
      progress.wait(describeWait(awaitedGap));
      return keepPolling;
    }
    const isIncomplete = owedGaps.length > 0 || gaps.some((gap) => plan !== undefined && wasDisturbedBy(plan, gap));
    return {
      done,
      wholeness: assessWholeness(cluster, leaders),
      next: nextCommand(gaps, cluster, change),
      isIncomplete,
    };
  });
}

/** Prints the last lines of a command: what was done, whether the cluster is whole, and the next command. */
export function printEnding(terminal: Terminal, ending: Ending): void {
  const {
    done,
    hasChangedNothing = false,
    wholeness: { gaps, summary },
    next,
  } = ending;
  const isWhole = gaps.length === 0;
  terminal.addToResult({ whole: isWhole, gaps, next: next ? fitAdvice(next, terminal.runningCommand) : null });
  terminal.note(
    isWhole
      ? `${done}, and the cluster is whole: ${summary}.`
      : `${done}, ${hasChangedNothing ? 'and' : 'but'} the cluster is not whole: ${gaps.join('; ')}.`,
    { isPlan: true },
  );
  if (next !== undefined) terminal.note(advise`Next: ${next}`, { isPlan: true });
}

async function look(change: Change, signal: AbortSignal): Promise<{ cluster: Cluster; leaders: Leader[] }> {
  const { plan, unreachableNodes = new Map<string, Failure>() } = change;
  const knownNodes = change.connection.nodes.filter((node) => plan === undefined || !isRetiredBy(plan, node, change));
  // A machine that was off when the agents were installed is known only to the plan that has left it out.
  const unknownNodes = listLeftOut(plan).filter((node) => !knownNodes.some(({ name }) => name === node.name));
  const connection = { ...change.connection, nodes: [...knownNodes, ...unknownNodes] };
  const failureOf = (node: string) => {
    if (unknownNodes.some(({ name }) => name === node)) {
      return new Failure({ reason: 'no-agent', what: 'it has no agent' });
    }
    return plan?.nodes.includes(node) === true ? undefined : unreachableNodes.get(node);
  };
  const baseCluster = withAnswers(
    { ...emptyClusterOf(connection), deadNodes: listLeftOut(plan).map(({ name }) => name) },
    (node) => ({ details: failureOf(node) }),
  );
  const facts = ['details', 'access', 'controlPlane'] as const;
  let cluster = await inspect(connection, ({ name }) => (failureOf(name) ? [] : facts), { signal, baseCluster });
  // Only the other members can tell whether a member without an agent votes.
  if (cluster.members.some(({ node }) => node === undefined)) {
    const options = { signal, baseCluster: cluster };
    cluster = await inspect(connection, ({ details }) => (details?.member ? ['memberList'] : []), options);
  }
  const leaders = await Promise.all(
    cluster.nodes
      .filter(({ details, controlPlane }) => details?.apiServer?.state === 'ready' && controlPlane !== undefined)
      .map(({ name }) => resumeControllers(connection, name, signal)),
  );
  return { cluster, leaders: leaders.flat() };
}

/** The nodes that the plan has left out, with the addresses of their former members. */
function listLeftOut(plan: Plan | undefined): NodeAddresses[] {
  if (plan?.leftOut === undefined) return [];
  const formerMembers = allSteps(plan).flatMap(({ does }) => (does.kind === 'fence' ? (does.watch ?? []) : []));
  return plan.leftOut.map(({ node }) =>
    nodeAtUrls(node, formerMembers.find((member) => member.node === node)?.peerUrls),
  );
}

/** Whether the plan has removed the node's member, and given it no new one. */
function isRetiredBy(plan: Plan, { name }: ClusterNodeInfo, change: Change): boolean {
  const { nodes } = change.connection;
  const steps = allSteps(plan);
  const runsHere = (...kinds: StepKind[]) => steps.some(({ node, does }) => node === name && kinds.includes(does.kind));
  // A member that never started has no name, and a failed join may have given it the address of a working node.
  const mayStillServe = change.unreachableNodes?.has(name) !== true && !runsHere('set-aside');
  const isOwn = (member: MemberIdentity) =>
    !(member.name === '' && mayStillServe) &&
    (nodes.find((node) => node.name === member.name)?.name ?? nodeByAddress(member, nodes)) === name;
  return (
    steps.some(({ does }) => does.kind === 'member-remove' && isOwn(does.member)) &&
    !runsHere('catch-up', 'kubeadm-join')
  );
}

/** A leader renews its lease every two seconds. One that has missed several turns may be about to exit. */
const maxSilentSeconds = 5;

/** @returns the leases, of which only those count as renewed that a controller is renewing right now. */
async function resumeControllers(connection: ClusterConnection, node: string, signal: AbortSignal): Promise<Leader[]> {
  const request = { ...controlPlaneApi.resumeControllers.request(), timeoutMs: busyAgentTimeoutMs };
  const reply = await catchFailure(askAgent(connection, getNodeByName(connection, node), request, signal));
  signal.throwIfAborted();
  if (reply instanceof Failure) return leaderRoles.map((role) => ({ role, state: 'expired' }));
  return reply.leaders.map((leader) => {
    const { state, holder, silentSeconds = 0 } = leader;
    const isStale = state === 'renewed' && (holder === undefined || silentSeconds > maxSilentSeconds);
    return isStale ? { ...leader, state: 'expired' } : leader;
  });
}

function describeWait({ kind, role, nodes }: Gap): string {
  if (kind === 'silent') return `waiting for ${nodes.join(', ')}`;
  if (kind === 'member' || kind === 'quorum') return 'waiting for the members';
  return role === 'kube-controller-manager' || role === 'kube-scheduler'
    ? 'waiting for the controller-manager and the scheduler'
    : 'waiting for the control plane';
}

/**
 * Whether the change was meant to leave this part serving. A plan owes the members that it has started, unless it began
 * without a quorum and didn't wait for one. A rollback owes only the service that the cluster gave before.
 */
function isOwed({ kind, role, nodes }: Gap, { plan, undonePlan }: Change, { quorum }: Cluster): boolean {
  // Members that answer without a leader aren't known to have lost quorum, but serve just as little.
  const lacksQuorum = kind === 'quorum' || (kind === 'member' && quorum !== 'kept');
  if (undonePlan?.servedBefore === true) {
    const stoppedOn = nodesThat(undonePlan, 'stop', isApiServer);
    const lacksApiServer = role === 'kube-apiserver' && stoppedOn.every((node) => nodes.includes(node));
    return lacksQuorum || (lacksApiServer && stoppedOn.length > 0);
  }
  if (plan === undefined) return false;
  const startedOn = plan.beganWithoutQuorum === true ? [] : nodesThat(plan, 'start', isEtcd);
  if (kind === 'member' && nodes.some((node) => startedOn.includes(node))) return true;
  const hasSeenQuorum = allSteps(plan).some(({ does }) => ['settle', 'check', 'member-remove'].includes(does.kind));
  return lacksQuorum && (startedOn.length > 0 || hasSeenQuorum);
}

function nodesThat(plan: Plan, action: 'start' | 'stop', isWanted: (workload: Workload) => boolean): string[] {
  return allSteps(plan).flatMap(({ node, does }) =>
    does.kind === action && does.workloads.some(isWanted) ? node : [],
  );
}

/** Whether the plan has set up or restarted the component, or the API server or etcd without which a controller exits. */
function wasDisturbedBy(plan: Plan, { kind, role, nodes, mayClose }: Gap): boolean {
  if (kind !== 'component' && kind !== 'leader') return false;
  if (allSteps(plan).some(({ node, does }) => does.kind === 'kubeadm-join' && nodes.includes(node))) return true;
  return allSteps(plan).some(
    ({ node, does }) =>
      does.kind === 'start' &&
      (mayClose === true || (nodes.includes(node) && does.workloads.some(({ component }) => component === role))),
  );
}

export function nextCommand(
  gaps: readonly Gap[],
  cluster: Cluster,
  { connection }: { readonly connection: Pick<ClusterConnection, 'route' | 'ssh'> },
): Message | undefined {
  if (gaps.length === 0) return undefined;
  const silentNodes = gaps.find(({ kind }) => kind === 'silent')?.nodes ?? [];
  if (silentNodes.length === 0) return advise`$ kubectl etcd doctor --fix`;
  // A reinstalled machine has no agent, so only SSH reaches it.
  const machines = cluster.nodes.toSorted((a, b) => Number(a.details === undefined) - Number(b.details === undefined));
  const given = connection.ssh?.nodes ?? [];
  const logins = given.length >= machines.length ? given.join() : guessSshDestinations(machines);
  const isLocal = machines.some(({ addresses: [address] }) => address === '127.0.0.1');
  const sshFlag = connection.route === 'sockets' || isLocal ? [] : ['--ssh', logins];
  const condition = `once ${silentNodes.join(', ')} ${silentNodes.length === 1 ? 'is' : 'are'} back or reinstalled`;
  return advise`${condition}: $ kubectl etcd ${['doctor', '--fix', ...sshFlag]}`;
}
