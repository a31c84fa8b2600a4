/** Finds the upgrade that fits the agents' deployment, and offers it when older agents block a change. */
import { agentApi } from '../../core/api/routes/agent.ts';
import { type AdviceStep, adviceText, inLines, withCondition } from '../../core/base/errors/advice.ts';
import { catchFailure, Failure, nothingTouched, refusalFailure } from '../../core/base/errors/failure.ts';
import type { AgentReport } from '../../core/base/protocol/messages.ts';
import { protocolNumber } from '../../core/base/protocol/protocol-number.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { matchingPluginAdvice } from '../../core/base/versions/upgrade-advice.ts';
import { programBuild } from '../../core/base/versions/version.ts';
import { isAgentReport } from '../cluster/inspect-cluster.ts';
import { finishOperationStep, upgradeSteps } from '../cluster/upgrade-steps.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import { type ClusterConnection, type ClusterNodeInfo, nodesWithAgent } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandContext, UnconnectedInput } from '../connect/context.ts';
import { askLine, confirmDestructiveAction, type ConfirmationFlags } from '../report/ask.ts';
import { connectionFlags } from './flags.ts';

type Input = UnconnectedInput<ClusterAccessFlags & ConfirmationFlags>;

const discoveryTimeoutMs = 4_000;

/** The steps that upgrade the agents of these nodes. */
export async function findUpgradeSteps(
  connection: ClusterConnection,
  names: readonly string[],
  input: Input,
): Promise<AdviceStep[]> {
  const listedNodes = await listNodesWithPods(connection, input);
  const nodes = connection.nodes
    .filter(({ name }) => names.includes(name))
    .map((node) => listedNodes?.find(({ name }) => name === node.name) ?? { ...node, isExternal: true });
  const sshLogins = connection.ssh?.nodes.length ? connection.ssh.nodes : undefined;
  return upgradeSteps({ nodes, hasApiServer: listedNodes !== undefined, sshLogins });
}

/** Undefined if no API server answers, or if the kubeconfig may be for another cluster, which `install` would change. */
async function listNodesWithPods(
  connection: ClusterConnection,
  { flags, context }: Input,
): Promise<readonly ClusterNodeInfo[] | undefined> {
  if (connection.route === 'api-server') return connection.nodes.filter(({ isExternal }) => isExternal !== true);
  const { connectThroughApiNoFallback } = await import('../connect/from-kubeconfig.ts');
  const config = (await import('../connect/kubeconfig/without-kubeconfig.ts')).tryLoadKubeConfig(flags, context);
  if (config instanceof Failure) return undefined;
  using deadline = new Deadline(discoveryTimeoutMs, context.signal);
  const listed = await connectThroughApiNoFallback(config, deadline.signal).catch(() => undefined);
  context.signal.throwIfAborted();
  // A clone has the same UID, so compare the addresses too.
  const addresses = new Set(connection.nodes.flatMap((node) => node.addresses));
  const sharesNode = listed?.nodes.some((node) => node.addresses.some((address) => addresses.has(address))) === true;
  const isSameCluster = sharesNode && (connection.cluster.uid ?? listed.cluster.uid) === listed.cluster.uid;
  return isSameCluster ? listed.nodes : undefined;
}

interface Upgrade {
  /** Says which agents are too old, and every way out. */
  readonly refusal: Failure;
  /** The steps that we can take for the user. Empty if any step needs a person. */
  readonly runnableSteps: readonly AdviceStep[];
  /** Whether a step logs in as a user, or at an address, that the command line didn't name. */
  readonly guessesLogins: boolean;
}

/** Undefined if no agent that answers has an older protocol. */
async function planUpgrade(connection: ClusterConnection, input: Input): Promise<Upgrade | undefined> {
  const agents = { ...connection, nodes: nodesWithAgent(connection) };
  const replies = await askEachAgent(agents, agentApi.report.request(), input.context.signal);
  const reports = [...replies].flatMap(([node, reply]) => (isAgentReport(reply) ? { ...reply, node } : []));
  const older = reports.filter(({ protocol }) => protocol < protocolNumber);
  if (older.length === 0) return undefined;
  const names = older.map(({ node }) => node);
  const steps = await findUpgradeSteps(connection, names, input);
  const finishStep = finishOperationStep(older);
  const builds = new Set(older.map(({ build, version }) => build ?? version));
  const refusal = refusalFailure({
    reason: 'agent-too-old',
    what: `the ${names.length === 1 ? 'agent' : 'agents'} on ${names.join(', ')} must be upgraded before this plugin can change anything`,
    why: `this plugin is ${programBuild}, and speaks another protocol than ${[...builds].join(' and ')}`,
    next: inLines([
      nothingTouched,
      ...(finishStep === undefined
        ? [...steps, matchingPluginAdvice]
        : [stopOlderAgentsStep(older, reports) ?? finishStep, ...steps.map((step) => withCondition('then', step))]),
    ]),
  });
  const isRunnable = ({ args }: AdviceStep) => args !== undefined && !args.includes('IMAGE');
  const canRun = finishStep === undefined && connection.route !== 'sockets' && steps.every(isRunnable);
  const namedLogins = connection.ssh?.nodes.join(',');
  return {
    refusal,
    runnableSteps: canRun ? steps : [],
    guessesLogins: steps.some(({ args = [] }) => args.includes('--ssh') && args.at(-1) !== namedLogins),
  };
}

/**
 * The way out if agents of both protocols have the same operation open, so that no plugin can finish it. That happens
 * when an agent was down during an upgrade, because `install --ssh` replaces a stopped agent in any case.
 */
function stopOlderAgentsStep(older: readonly AgentReport[], all: readonly AgentReport[]): AdviceStep | undefined {
  const upgradedIds = all.flatMap((report) => (older.includes(report) ? [] : (report.openOperation?.id ?? [])));
  const blocking = older.filter(({ openOperation }) => upgradedIds.includes(openOperation?.id ?? ''));
  if (blocking.length === 0) return undefined;
  return {
    on: blocking.map(({ node }) => node).join(', '),
    note: 'stop the agent, so that install --ssh replaces it despite the open operation',
    run: 'sudo systemctl stop kubectl-etcd-agent',
  };
}

/**
 * Explains a change that older agents have blocked, and offers the upgrade at a terminal. The command isn't repeated,
 * because it may have read its input already.
 * @returns the failure that the command ends with.
 */
export async function offerUpgradeAfter(
  failure: Failure,
  connection: ClusterConnection,
  input: Input,
): Promise<Failure> {
  const { flags, context } = input;
  const { terminal } = context;
  const upgrade = await catchFailure(planUpgrade(connection, input));
  if (upgrade === undefined || upgrade instanceof Failure) return failure;
  const { refusal, runnableSteps } = upgrade;
  // `install` prints to standard output, which must not end up in the command's piped result.
  if (runnableSteps.length === 0 || flags.yes === true || !terminal.canAsk || !terminal.isTerminal) return refusal;
  terminal.note(inLines([`${refusal.what}:`, ...runnableSteps]));
  if (!/^y(es)?$/i.test((await askLine('Upgrade them now? [y/N] ', context)) ?? '')) return refusal;
  await runSteps(runnableSteps, context);
  return refusalFailure({
    reason: refusal.reason,
    what: 'the command was not run, because the agents had to be upgraded first',
    next: 'run it again',
  });
}

/**
 * Upgrades older agents as the first step of `doctor --fix`, once the user has confirmed it.
 * @returns the refusal, if the user has to upgrade them.
 * @throws {Failure} if the user doesn't confirm, or the upgrade fails.
 */
export async function upgradeBeforeRepair(connection: ClusterConnection, input: Input): Promise<Failure | undefined> {
  const { flags, context } = input;
  const { terminal, signal } = context;
  const upgrade = await planUpgrade(connection, input);
  if (upgrade === undefined) return undefined;
  const { refusal, runnableSteps, guessesLogins } = upgrade;
  const canConfirm = flags.yes === true ? !guessesLogins : terminal.canAsk;
  if (runnableSteps.length === 0 || !canConfirm) return refusal;
  terminal.note([refusal.what, ...runnableSteps.map((step) => `Remedy: ${adviceText(step)}`)].join('\n'), {
    isPlan: true,
  });
  await confirmDestructiveAction(flags, { terminal, signal, cluster: connection.cluster.name, loses: 'no data' });
  await runSteps(runnableSteps, context);
  return undefined;
}

/** @throws {Failure} if a step fails. A degraded result isn't a failure: a dead node must not block a repair. */
async function runSteps(steps: readonly AdviceStep[], { terminal, runCommand }: CommandContext): Promise<void> {
  const kubectlFlags = Object.keys(connectionFlags).flatMap((term) => /--[\w-]+/.exec(term) ?? []);
  const connectionArgs = (terminal.runningCommand?.connection ?? [])
    .filter(([flag]) => kubectlFlags.includes(flag.replace(/=.*/, '')))
    .flat();
  for (const { args = [] } of steps) await runCommand?.([...args, ...connectionArgs], terminal);
}
