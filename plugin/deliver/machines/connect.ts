import { once as nextEvent } from 'node:events';
import { connect } from 'node:net';
import { posix } from 'node:path';
import { defaultAgentPort } from '../../../core/cluster/access/names.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, catchFailure, Failure, refusalFailure, nothingTouched } from '../../../core/base/errors/failure.ts';
import { noexecMountOf } from '../../../core/base/files/mount-table.ts';
import { once } from '../../../core/base/async/once.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import { connectThroughAgent } from '../../connect/agent/from-node.ts';
import type { CommandContext, ConnectionFlags, UnconnectedInput } from '../../connect/context.ts';
import { rememberWorkingDestination } from '../../connect/ssh/guess-destinations.ts';
import { Progress } from '../../report/progress.ts';
import { defaultClusterName } from '../agent-flags.ts';
import { deployAgents, checkDeployedAgents } from '../deploy-agents.ts';
import { describeNewNodes } from '../enroll/enroll.ts';
import { chooseApiServerToRecord } from '../node-api-server.ts';
import { agentProgramsDirectory } from '../program/deliver.ts';
import { findMachines, type FoundMachines } from './find-machines.ts';
import type { UnknownNode } from './find-peers.ts';
import type { Machine } from './machine.ts';
import { programNameHint, suggestedSshFlag } from './connection-advice.ts';

interface MachineConnectOptions extends UnconnectedInput<ConnectionFlags> {
  /** The connection to use if all the machines are workers. */
  readonly connectNormally: () => Promise<ClusterConnection>;
}

/**
 * Connects to the cluster through root shells on these machines. Needs no agent, kubeconfig or access file. Other
 * enrolled nodes are reached on their agent port.
 * @throws {Failure} any error from `findMachines`.
 */
export async function connectToMachines(
  destinations: readonly string[],
  options: MachineConnectOptions,
): Promise<ClusterConnection> {
  const { flags, context } = options;
  const discovery = await findMachines(destinations, context);
  const { nodes, workers, unknownNodes, unidentified } = discovery;
  const remoteNodes = nodes.filter(({ login }) => login.isLocal !== true);
  const logins = new Map(remoteNodes.map(({ destination, login }) => [destination, login]));
  const ssh = { nodes: [...logins.keys()], logins, workers, unidentified };
  const entryMachine = nodes.find(({ isEnrolled }) => isEnrolled) ?? nodes[0];
  if (entryMachine === undefined) return { ...(await options.connectNormally()), ssh };

  const machinesByNode = new Map(nodes.map((machine) => [machine.node, machine]));
  const portConnection = await connectThroughAgent(entryMachine.agent.state, entryMachine.agent.open, context.signal, [
    ...machinesByNode.keys(),
  ]);
  const cluster = entryMachine.isEnrolled
    ? portConnection.cluster
    : {
        name: defaultClusterName(
          chooseApiServerToRecord(entryMachine.apiServer, flags, context)?.clusterName,
          undefined,
        ),
        uid: undefined,
      };
  for (const { node, destination, login } of nodes) {
    if (login.isLocal !== true) rememberWorkingDestination(node, destination);
  }
  const connection: ClusterConnection = {
    route: 'shell',
    cluster,
    nodes: nodesOf(discovery, entryMachine.isEnrolled ? portConnection.nodes : []).map((node) => ({
      ...node,
      ...omitUndefined({ sshDestination: remoteNodes.find((machine) => machine.node === node.name)?.destination }),
    })),
    ssh,
    ...omitUndefined({ fromNode: nodes.find(({ login }) => login.isLocal === true)?.node }),
    open: async (node, signal) => {
      const unknownNode = unknownNodes.find(({ name }) => name === node.name);
      if (unknownNode !== undefined) throw noLoginFailure(unknownNode, discovery);
      return await (machinesByNode.get(node.name)?.agent.open() ?? portConnection.open(node, signal));
    },
    sharedSession: (node) => machinesByNode.get(node.name)?.agent.shared(),
  };
  const unenrolledNodes = nodes.filter(({ isEnrolled }) => !isEnrolled).map(({ node }) => node);
  if (unenrolledNodes.length === 0) return connection;
  const temporaryNodes = nodes.flatMap((machine) => (machine.temporary === undefined ? [] : [machine.node]));
  if (temporaryNodes.length > 0) {
    context.terminal.noteOnce(`No agent is installed on ${temporaryNodes.join(', ')}; using a temporary one`);
  }
  const check = once(() => assertNoExistingAgents(discovery, context.signal));
  const checkAhead = () => catchFailure(check());
  const install = once(async () => {
    await check();
    await installMissingAgents(discovery, { connection, flags, context });
  });
  const assertInstallable = once(() => assertProgramsMayRun(nodes.filter(({ isEnrolled }) => !isEnrolled)));
  const hintText = await programNameHint();
  const hint = () => (nodes.every(({ isEnrolled }) => isEnrolled) ? undefined : hintText);
  const knownNames = entryMachine.isEnrolled ? portConnection.nodes.map(({ name }) => name) : [];
  const reused = unenrolledNodes.filter((node) => knownNames.includes(node));
  const notice = reused.length === 0 ? undefined : describeNewNodes({ unknown: [], reused }, cluster.name);
  return { ...connection, toInstall: { nodes: unenrolledNodes, notice, install, assertInstallable, checkAhead, hint } };
}

function nodesOf({ nodes, unknownNodes }: FoundMachines, enrolledNodes: readonly ClusterNodeInfo[]): ClusterNodeInfo[] {
  const infoUnlessEnrolled = (name: string, addresses: readonly string[], ready: boolean) =>
    enrolledNodes.some((node) => node.name === name)
      ? []
      : [{ name, addresses, agent: { pod: '', ready, isUnreachable: !ready } }];
  const sshToTry = [...nodes, ...unknownNodes].map(({ destination }) => destination).join();
  return [
    ...enrolledNodes,
    ...nodes.flatMap(({ node, login }) => infoUnlessEnrolled(node, login.isLocal === true ? [] : [login.host], true)),
    ...unknownNodes.flatMap(({ name, addresses, needsLogin }) =>
      infoUnlessEnrolled(name, addresses, false).map((node) => (needsLogin === true ? { ...node, sshToTry } : node)),
    ),
  ];
}

export function noLoginFailure(
  { name, why, needsLogin }: UnknownNode,
  discovery: Pick<FoundMachines, 'nodes' | 'unknownNodes'>,
): Failure {
  const step =
    needsLogin === true
      ? 'SSH answers there, so name a user who can log in and use sudo'
      : 'if the node is up, then on a machine with SSH access to it';
  return new Failure({
    reason: 'no-agent',
    what: "cannot log in over SSH, so the node's state is unknown",
    node: name,
    why,
    next: advise`${step}: $ ${`kubectl etcd doctor ${suggestedSshFlag(discovery)}`}`,
  });
}

/**
 * Refuses if the installed agent's folder is mounted with noexec. A temporary agent runs anyway, from another folder.
 * If the mounts can't be read, the installation itself finds out.
 */
async function assertProgramsMayRun(machines: readonly Machine[]): Promise<void> {
  const script = 'readlink -m "$1" && cat /proc/self/mountinfo';
  const mountPoints = await Promise.all(
    machines.map(async ({ login }) => {
      const { stdout } = await login.root.run(['/bin/sh', '-c', script, 'sh', agentProgramsDirectory]);
      return noexecMountOf(/^\/.*/m.exec(stdout)?.[0] ?? agentProgramsDirectory, stdout);
    }),
  );
  const nodeNames = machines.filter((_, index) => mountPoints[index] !== undefined).map(({ node }) => node);
  if (nodeNames.length === 0) return;
  const folder = posix.dirname(agentProgramsDirectory);
  throw refusalFailure({
    reason: 'program-not-delivered',
    what: `the agent must be installed first, but could not run on ${nodeNames.join(', ')}`,
    why: `${[...new Set(mountPoints.filter(Boolean))].join(', ')} is mounted with noexec`,
    next: advise`${nothingTouched}; on ${nodeNames.join(', ')}, allow programs in its folder (in /etc/fstab: bind,nosuid,nodev,exec): $ mkdir -p ${folder} && mount --bind ${folder} ${folder} && mount -o remount,bind,exec ${folder}`,
  });
}

const probeTimeoutMs = 1_500;

/**
 * Installs and enrolls an agent on each machine that lacks one, and writes an access file. Doesn't touch etcd.
 * @throws {Failure} `other-agents`, or why a machine got no agent.
 */
async function installMissingAgents(
  discovery: FoundMachines,
  options: {
    readonly connection: ClusterConnection;
    readonly flags: ConnectionFlags;
    readonly context: CommandContext;
  },
): Promise<void> {
  const { connection, flags, context } = options;
  const { terminal, signal } = context;
  const unenrolledMachines = discovery.nodes.filter(({ isEnrolled }) => !isEnrolled);
  if (unenrolledMachines.length === 0) return;
  const enrolledNodes = discovery.nodes.filter(({ isEnrolled }) => isEnrolled).map(({ node }) => node);
  const nodeNames = unenrolledMachines.map(({ node }) => node);
  using progress = new Progress(terminal, `installing the agent on ${nodeNames.join(', ')}`);
  await Promise.all(unenrolledMachines.map(async ({ temporary }) => await temporary?.leaveProgram()));
  const installation = { ...connection, nodes: connection.nodes.filter(({ name }) => enrolledNodes.includes(name)) };
  const deployment = await deployAgents({
    ...toAgentDeployTargets(unenrolledMachines),
    flags: { ...flags, name: connection.cluster.name },
    ...(enrolledNodes.length === 0 ? {} : { findInstallation: () => Promise.resolve(installation) }),
    progress,
    context,
  });
  checkDeployedAgents(deployment, nodeNames);
  await Promise.all(unenrolledMachines.map((machine) => machine.useInstalledAgent(signal)));
  progress.end();
  terminal.note(
    `Installed the agent on ${nodeNames.join(', ')}. Keep ${deployment.access.file.path} safe: it gives root on the control plane.`,
  );
}

/** Converts machines to the `destinations`, `logIn` and `nodeNames` options of `deployAgents`. */
export function toAgentDeployTargets(
  machines: readonly Machine[],
): Pick<Parameters<typeof deployAgents>[0], 'destinations' | 'logIn' | 'nodeNames'> {
  const logins = new Map(machines.map(({ destination, login }) => [destination, login]));
  return {
    destinations: [...logins.keys()],
    nodeNames: new Map(machines.flatMap(({ destination, givenName }) => (givenName ? [[destination, givenName]] : []))),
    logIn: (destination) => {
      const login = logins.get(destination);
      return login === undefined ? Promise.reject(new Error(`no login for ${destination}`)) : Promise.resolve(login);
    },
  };
}

/**
 * Refuses to start a second installation. Agents with different CAs can't talk to each other, so neither could keep the
 * other from running an operation.
 */
export async function assertNoExistingAgents(discovery: FoundMachines, signal: AbortSignal): Promise<void> {
  if (discovery.nodes.some(({ isEnrolled }) => isEnrolled)) return;
  const probes = discovery.unknownNodes.flatMap(({ name, addresses }) =>
    addresses.map(async (address) => ((await isListening(address, signal)) ? [name] : [])),
  );
  const [nodeWithAgent] = (await Promise.all(probes)).flat();
  if (nodeWithAgent === undefined) return;
  throw refusalFailure({
    reason: 'other-agents',
    what: `${nodeWithAgent} already has an agent, and new agents must be enrolled through that agent`,
    why: `its port ${defaultAgentPort} answers, but the SSH login there fails`,
    next: advise`${nothingTouched}; run the command from a machine that can log in to ${nodeWithAgent} over SSH, with:\n${suggestedSshFlag(discovery)}`,
  });
}

async function isListening(host: string, signal: AbortSignal): Promise<boolean> {
  const socket = connect({ host, port: defaultAgentPort }).on('error', () => undefined);
  using deadline = new Deadline(probeTimeoutMs, signal);
  try {
    await nextEvent(socket, 'connect', { signal: deadline.signal });
    return true;
  } catch {
    signal.throwIfAborted();
    return false;
  } finally {
    socket.destroy();
  }
}
