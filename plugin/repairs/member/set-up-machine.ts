/**
 * `member add --ssh` and `member replace --ssh`: installs an agent on an empty machine, and copies etcd's programs,
 * unit and configuration to it from a healthy node.
 */
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import { activeNodeRecords } from '../../../core/cluster/access/register.ts';
import { formerMemberOn } from '../../../core/cluster/view/bare-machines.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { memberApi } from '../../../core/api/routes/members.ts';
import { inLines } from '../../../core/base/errors/advice.ts';
import { advise, Failure, catchFailure, isOneOf } from '../../../core/base/errors/failure.ts';
import { readTar } from '../../../core/base/files/archive/read-tar.ts';
import { once } from '../../../core/base/async/once.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { openCluster } from '../../command-line/open-cluster.ts';
import { askEachAgent, askAgent } from '../../connect/agent/ask-agents.ts';
import {
  getNodeByName,
  openSession,
  type ClusterConnection,
  type ClusterNodeInfo,
} from '../../connect/agent/connection.ts';
import { connectToCluster } from '../../connect/connect.ts';
import { loadKubeConfig } from '../../connect/kubeconfig/connection.ts';
import { agentBinaryPath, identifyAgent } from '../../connect/ssh/agent-over-ssh.ts';
import { loginOf } from '../../connect/ssh/guess-destinations.ts';
import { SshLoginPool, type SshLogin } from '../../connect/ssh/logins.ts';
import { withResumeHintOnInterrupt } from '../../connect/ssh/resumable.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { deployAgents, checkDeployedAgents } from '../../deliver/deploy-agents.ts';
import { withFiles } from '../../deliver/send-files.ts';
import type { RepairSources, Draft, PreparationDraft, RunContext } from '../../operation/propose.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { openOperationRefusals } from '../../safety/refusals.ts';
import { fetchMemberTemplate } from './inspect-joining-node.ts';
import { hasStackedPeer } from './kubeadm-join.ts';
import { inspectMembers, filterMembersByNode, readMembership } from './membership.ts';
import { secureCertificates, inspectNewMachine, placeMember } from './new-machine.ts';
import { openClusterBundles, withSavedFiles } from './saved-certificates.ts';
import { withOwnersByName } from './service-files.ts';
import script from './set-up-service.sh';

interface MachineSetup {
  readonly command: 'add' | 'replace';
  /** `node` loses its member, and `target` gets the new one. */
  readonly node: string;
  readonly target: string;
  readonly ssh: string;
  /** Plans the new member once the machine has its agent. */
  readonly join: (sources: RepairSources) => Promise<Draft>;
}

/**
 * Checks the machine, and drafts its setup. The setup doesn't start etcd or remove the old member; the join plan that
 * follows does both.
 */
export async function draftMachineSetup(setup: MachineSetup, sources: RepairSources): Promise<PreparationDraft> {
  const { node, target, ssh, join } = setup;
  const { prompts, resources, signal } = sources;
  const connection = await sources.open().catch((error: unknown) => adviseOtherLogins(error, setup, sources));
  const inspection = await inspectMembers(connection, { ...sources, keepsAllData: true });
  const [openOperationRefusal] = inspection.nodeStates.flatMap(openOperationRefusals);
  if (openOperationRefusal !== undefined) throw openOperationRefusal;
  const { members, viaNode } = readMembership(inspection, node);
  const stateOf = (name: string) => inspection.nodeStates.find((state) => state.node === name);
  // For a static pod, the plan delivers the manifest and certificates later.
  const isEtcdStaticPod = stateOf(viaNode.node)?.etcd?.host === 'static-pod';
  // kubeadm is told the node's name, so the machine's own name doesn't matter.
  const needsOwnName = isEtcdStaticPod && !hasStackedPeer(target, inspection);

  // `doctor --ssh` has already logged in to the machine.
  const sharedLogin = connection.ssh?.logins?.get(ssh);
  const loginPool = prompts && resources.use(new SshLoginPool({ terminal: prompts, signal }));
  sources.progress.wait(`logging in to ${ssh}`);
  const login = sharedLogin ?? (await loginPool?.logIn(ssh));
  if (login === undefined) throw new Error('only a command can log in to a machine');
  const nodeMembers = filterMembersByNode(members, target);
  const otherMembers = members.filter((member) => member.node !== node && !nodeMembers.includes(member));
  const machine = await inspectNewMachine(login, otherMembers[0]?.peerUrls[0]);
  const registry = inspection.nodes.find(({ name }) => name === viaNode.node)?.access?.register;
  const templateRequest = {
    ...placeMember(machine, {
      ssh,
      target,
      needsOwnName,
      oldMember: nodeMembers[0] ?? formerMemberOn(target, registry),
      otherMembers,
    }),
    others: otherMembers.map(({ name, peerUrls }) => ({ name, peerUrls: [...peerUrls] })),
  };
  const { from: templateNode, template } = await fetchMemberTemplate(
    connection,
    { inspection, node, viaNode: viaNode.node, body: templateRequest },
    signal,
  );
  const saved = await secureCertificates(login, { ssh, target, templateNode, template }, () =>
    openClusterBundles(sources),
  );
  const copiedText = isEtcdStaticPod
    ? ''
    : `etcd's programs, unit, configuration and certificates from ${templateNode}, and `;
  const summary = `${ssh} gets ${copiedText}an agent. It takes the name ${target}, and receives the key of the agents' CA, which gives root on every control-plane node. ${saved === undefined ? '' : `${saved.origin} `}Then the plan for the member is shown. Without --yes, nothing starts before you confirm it.`;

  const prepare = async ({ flags, context }: RunContext, currentSources: RepairSources) => {
    const { progress } = currentSources;
    const { terminal } = context;
    terminal.note(summary);
    await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });
    if (!isEtcdStaticPod) {
      progress.state(`copying etcd's programs, unit and configuration from ${templateNode} to ${target}`);
      using session = await openSession(connection, getNodeByName(connection, templateNode), signal);
      const { bytes } = await session.stream(memberApi.service.request({ body: templateRequest }), signal);
      const archive = withSavedFiles(readTar(bytes), saved?.files ?? new Map());
      const upload = runRemoteScript(login, {
        ...withFiles(script, withOwnersByName(archive, stateOf(templateNode)?.etcd?.dataDir ?? '')),
        argv: [],
        what: 'etcd could not be set up on this machine',
      });
      await withResumeHintOnInterrupt(upload, signal);
    }

    // Enroll the agent before planning, because only then does it know whether its node is fenced.
    const enrolledNodes = connection.nodes.filter((node) => inspection.memberLists.has(node.name));
    if (sharedLogin === undefined) {
      const connect = () => connectToCluster(flags, context);
      const onWait = () => progress.wait('waiting for the API server');
      using unattendedLogins = new SshLoginPool(context, false);
      const deployedAgents = await deployAgents({
        destinations: [ssh],
        logIn: () => Promise.resolve(login),
        nodeNames: new Map(needsOwnName ? [] : [[ssh, target]]),
        flags: { name: connection.cluster.name },
        findInstallation: () =>
          connectToAgentsCa({ connect, logIn: unattendedLogins.logIn, ssh, enrolledNodes, onWait, signal }),
        progress,
        context,
      });
      checkDeployedAgents(deployedAgents, [target]);
    } else await connection.toInstall?.install();
    progress.wait(`waiting until all agents know ${target}`);
    await waitUntilRegistered(target, { ...connection, nodes: enrolledNodes }, signal);
    // Open a new connection, because the existing connection doesn't know the new agent.
    const machines = sharedLogin === undefined ? [] : (connection.ssh?.nodes ?? []);
    const open = once(() => openCluster({ connect: 'operation', machines, flags, context }));
    return await join({ ...currentSources, open });
  };
  return { is: 'preparation', lines: `${summary}\n`, document: { node, machine: ssh, would: summary }, prepare };
}

/** In a cluster without agents, the same command works if `--ssh` names the other nodes too. */
async function adviseOtherLogins(
  error: unknown,
  { command, node, target, ssh }: MachineSetup,
  { access = {}, environment, signal }: RepairSources,
): Promise<never> {
  if (!(error instanceof Failure) || !isOneOf(error.reason, 'no-way-past-api-server', 'no-kubeconfig')) throw error;
  const { connectThroughApiNoFallback } = await import('../../connect/from-kubeconfig.ts');
  const listNodes = async () =>
    (await connectThroughApiNoFallback(loadKubeConfig(access, { environment }), signal)).nodes;
  const otherNodes = (await listNodes().catch(() => [])).filter(({ name }) => name !== node && name !== target);
  const logins = otherNodes.flatMap((other) => destinationsOf(other, ssh).slice(0, 1));
  const list = [...(logins.length > 0 ? logins : [`${loginOf(ssh)}NODE`]), ssh].join();
  const args = ['member', command, node, ...(target === node ? [] : ['--with', target]), '--ssh', list];
  const { reason, what, why, exit, advice } = error;
  const next = inLines([{ note: 'name the logins of all other nodes too', args }, advice]);
  throw new Failure({ reason, what, why, exit, next, cause: error });
}

/**
 * Waits until every responding agent knows the new node. The machines of an external etcd learn of it from the other
 * agents, which takes a few seconds.
 */
async function waitUntilRegistered(node: string, connection: ClusterConnection, signal: AbortSignal): Promise<void> {
  await pollUntil({ timeoutMs: 20_000, intervalMs: 500, signal }, async (hasTimedOut) => {
    if (hasTimedOut()) return undefined;
    const states = [...(await askEachAgent(connection, accessApi.state.request(), signal)).values()];
    const knowsNode = ({ register }: AccessState) => activeNodeRecords(register).some(({ name }) => name === node);
    return states.every((state) => state instanceof Failure || knowsNode(state)) ? undefined : keepPolling;
  });
}

/**
 * How long we wait for the API server. After an etcd machine dies, the API server can hang for up to a minute, until
 * its keepalive times out.
 */
const apiServerTimeoutMs = scaledDelayMs(90_000);
const pollIntervalMs = scaledDelayMs(2_000);

interface CaConnectionOptions {
  readonly connect: () => Promise<ClusterConnection>;
  /**
   * Logs in to a node over SSH. Must not ask for passwords, because we guess these destinations; the user didn't name
   * them.
   */
  readonly logIn: (destination: string) => Promise<SshLogin>;
  /** The new machine's SSH destination. We try its user name to log in to the other nodes. */
  readonly ssh: string;
  /** Nodes whose agents answer. */
  readonly enrolledNodes: readonly ClusterNodeInfo[];
  readonly onWait: () => void;
  readonly signal: AbortSignal;
}

/**
 * Connects to an enrolled agent's local socket, through the agent's pod or else over SSH, to fetch the agents' CA. An
 * agent hands out the CA only over that socket, so a connection through an access file isn't enough. Waits and retries
 * only if the API server is down.
 * @throws {Failure} `api-unreachable`, `other-agents`.
 */
export async function connectToAgentsCa(options: CaConnectionOptions): Promise<ClusterConnection> {
  const { connect, ssh, enrolledNodes, onWait, signal } = options;
  let hasTriedSsh = false;
  return await pollUntil({ timeoutMs: apiServerTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    const connection = await connect();
    if (connection.access === undefined) return connection;
    const sshConnection = hasTriedSsh ? undefined : await connectOverSsh(connection, options);
    if (sshConnection !== undefined) return sshConnection;
    hasTriedSsh = true;
    const isApiDown = connection.apiServer !== undefined && connection.hasNoPods !== true;
    if (isApiDown && !hasTimedOut()) {
      onWait();
      return keepPolling;
    }
    const [enrolledDestination = 'NODE'] = enrolledNodes.flatMap((node) => destinationsOf(node, ssh));
    throw new Failure({
      reason: isApiDown ? 'api-unreachable' : 'other-agents',
      what: `cannot enroll ${ssh}: ${isApiDown ? 'the API server does not answer' : 'that needs a login on a node that has an agent'}`,
      why: `the agents' CA can be fetched only through an agent's pod or SSH, and no automatic login worked on ${enrolledNodes.map(({ name }) => name).join(', ')}`,
      next: advise`add a node that already has an agent to --ssh: $ kubectl etcd install --ssh ${`${enrolledDestination},${ssh}`}; then run this command again`,
    });
  });
}

async function connectOverSsh(
  connection: ClusterConnection,
  { logIn, ssh, enrolledNodes, signal }: CaConnectionOptions,
): Promise<ClusterConnection | undefined> {
  const tryConnect = async (node: ClusterNodeInfo, destination: string) => {
    const { host, root } = await logIn(destination);
    const { state, open } = await identifyAgent({ host, open: () => root.open([agentBinaryPath, 'bridge']) }, signal);
    const { authority } = await askAgent(connection, node, accessApi.state.request(), signal);
    // Verify that we reached the right agent. The user's SSH configuration may map this name to a machine of another
    // cluster.
    return state.node === node.name && state.authority?.fingerprint === authority?.fingerprint ? open : undefined;
  };
  for (const node of enrolledNodes) {
    for (const destination of destinationsOf(node, ssh)) {
      const open = await catchFailure(tryConnect(node, destination));
      signal.throwIfAborted();
      if (typeof open === 'function') return { ...connection, nodes: [node], open };
    }
  }
  return undefined;
}

function destinationsOf({ name, addresses }: ClusterNodeInfo, exampleDestination: string): string[] {
  const userPrefix = loginOf(exampleDestination);
  return [...addresses.slice(0, 1), name].map((host) => userPrefix + (host.includes(':') ? `[${host}]` : host));
}
