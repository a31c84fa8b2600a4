/**
 * `member add --ssh` and `member replace --ssh`: installs an agent on an empty machine, and copies etcd's programs,
 * unit and configuration to it from a healthy node.
 */
import { accessState, type AccessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { activeNodeRecords } from '../../../core/access/register.ts';
import { wrongUsage, advise, Failure, refusalFailure, nothingTouched, catchFailure } from '../../../core/failure.ts';
import { readTar } from '../../../core/files/archive/read-tar.ts';
import { once } from '../../../core/once.ts';
import type { MemberTemplateRequest } from '../../../core/operation/member-host.ts';
import { memberPath } from '../../../core/operation/member-requests.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import { openCluster } from '../../command-line/open-cluster.ts';
import { askEachAgent, askAgent } from '../../connect/agent/ask-agents.ts';
import {
  getNodeByName,
  openSession,
  type ClusterConnection,
  type ClusterNodeInfo,
} from '../../connect/agent/connection.ts';
import { connectToCluster } from '../../connect/connect.ts';
import { agentBinaryPath, identifyAgent } from '../../connect/ssh/agent-behind.ts';
import { SshLoginPool, type SshLogin } from '../../connect/ssh/logins.ts';
import { withResumeHintOnInterrupt } from '../../connect/ssh/resumable.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { deployAgents, checkDeployedAgents } from '../../deliver/bring-agents.ts';
import { parseLifetime } from '../../deliver/enroll/life-flag.ts';
import { withFiles } from '../../deliver/send-files.ts';
import type { Sources, Draft, PreparationDraft, RunContext } from '../../operation/propose.ts';
import { assertCanConfirm } from '../../report/ask.ts';
import { openOperationRefusals } from '../../safety/refusals.ts';
import { templateWithKey } from './inspect-joining-node.ts';
import { inspectMembers, filterMembersByNode, readMembership } from './membership.ts';
import script from './set-up-service.sh';

interface MachineSetup {
  /** `node` loses its member, and `target` gets the new one. */
  readonly node: string;
  readonly target: string;
  readonly ssh: string;
  /** Plans the new member once the machine has its agent. */
  readonly join: (sources: Sources) => Promise<Draft>;
}

/** Checks the machine. Starting etcd and removing the old member are left to the plan that follows its setup. */
export async function draftMachineSetup(
  { node, target, ssh, join }: MachineSetup,
  sources: Sources,
): Promise<PreparationDraft> {
  const { prompts, held, signal } = sources;
  if (prompts === undefined) throw new Error('only a command can set up a machine');
  const connection = await sources.open();
  const inspection = await inspectMembers(connection, { ...sources, keepsAllData: true });
  const [unfinished] = inspection.nodeStates.flatMap(openOperationRefusals);
  if (unfinished !== undefined) throw unfinished;
  const { members, through } = readMembership(inspection, node);
  sources.progress.wait(`logging in to ${ssh}`);
  const logins = held.use(new SshLoginPool({ terminal: prompts, signal }));
  const machine = await logins.to(ssh);
  const { name, hasEtcd, addresses } = await whoIs(machine);
  if (name !== target) throw otherName({ ssh, name, target });
  if (hasEtcd) throw alreadyRuns(ssh, target);

  // For a static pod, the plan delivers the manifest and certificates later.
  const isPod = inspection.nodeStates.find((each) => each.node === through.node)?.etcd?.host === 'static-pod';
  const own = filterMembersByNode(members, target);
  const listed = own[0]?.peerUrls.map((url) => new URL(url).hostname) ?? [];
  const wanted: MemberTemplateRequest = {
    member: own[0]?.name ?? target,
    node: target,
    address: addresses.find((each) => listed.includes(each) || each === machine.host) ?? addresses[0] ?? machine.host,
    others: members
      .filter((member) => member.node !== node && !own.includes(member))
      .map((member) => ({ name: member.name, peerUrls: [...member.peerUrls] })),
  };
  const { from } = await templateWithKey(connection, { inspection, node, through: through.node, json: wanted }, signal);
  const copied = isPod ? '' : `etcd's programs, unit, configuration and certificates from ${from}, and `;
  const would = `${ssh} gets ${copied}an agent. Then the plan for the member is shown, and nothing starts before you confirm it.`;

  const prepare = async ({ flags, context }: RunContext, later: Sources) => {
    const { progress } = later;
    assertCanConfirm(flags, context.terminal, connection.cluster.name);
    if (!isPod) {
      progress.state(`copying etcd's programs, unit and configuration from ${from} to ${target}`);
      using session = await openSession(connection, getNodeByName(connection, from), signal);
      const { bytes } = await session.stream(memberPath.service, signal, { method: 'POST', json: wanted });
      const sent = runRemoteScript(machine, {
        ...withFiles(script, readTar(bytes)),
        argv: [],
        what: 'etcd could not be set up on this machine',
      });
      await withResumeHintOnInterrupt(sent, signal);
    }
    const connect = () => connectToCluster(flags, context);
    const onWait = () => progress.wait('waiting for the API server');
    const enrolled = connection.nodes.filter((each) => inspection.memberLists.has(each.name));
    using automatic = new SshLoginPool(context, false);
    const brought = await deployAgents({
      destinations: [ssh],
      logIn: logins.to,
      flags: { name: connection.cluster.name },
      lifeSeconds: parseLifetime('365d'),
      others: () => connectToAgentsCa({ connect, logIn: automatic.to, ssh, enrolled, onWait, signal }),
      progress,
      context,
    });
    checkDeployedAgents(brought, [target]);
    progress.wait(`waiting until all agents know ${target}`);
    await untilKnown(target, { ...connection, nodes: enrolled }, signal);
    // The first connection doesn't know the new agent.
    return await join({ ...later, open: once(() => openCluster({ connect: 'operation', flags, context })) });
  };
  return { is: 'preparation', lines: `${would}\n`, document: { node, machine: ssh, would }, prepare };
}

/**
 * Waits until every responding agent knows the new node. The machines of an external etcd learn of it from the other
 * agents, which takes a few seconds.
 */
async function untilKnown(node: string, connection: ClusterConnection, signal: AbortSignal): Promise<void> {
  await pollUntil({ timeoutMs: 20_000, intervalMs: 500, signal }, async (hasTimedOut) => {
    if (hasTimedOut()) return undefined;
    const states = [
      ...(await askEachAgent(connection, { target: accessApiPaths.state, schema: accessState }, signal)).values(),
    ];
    const knows = ({ register }: AccessState) => activeNodeRecords(register).some(({ name }) => name === node);
    return states.every((state) => state instanceof Failure || knows(state)) ? undefined : keepPolling;
  });
}

async function whoIs({ root }: SshLogin) {
  const asked = 'hostname; pidof etcd > /dev/null && echo etcd || echo; ip -o address show scope global';
  const { stdout } = await root.run(['/bin/sh', '-c', asked]);
  const [name = '', etcd, ...lines] = stdout.split('\n');
  const addresses = lines.flatMap((line) => /\binet6? ([^/ ]+)/.exec(line)?.[1] ?? []);
  return { name, hasEtcd: etcd === 'etcd', addresses };
}

/**
 * The refusal for a machine that already runs etcd, even another cluster's: the user may have named the wrong machine.
 */
function alreadyRuns(ssh: string, target: string): Failure {
  return refusalFailure({
    reason: 'machine-not-ready',
    what: `etcd already runs on ${ssh}`,
    next: advise`${nothingTouched}; to replace this member's data with a copy from the other members: $ kubectl etcd member rejoin ${target}`,
  });
}

function otherName({ ssh, name, target }: { readonly ssh: string; readonly name: string; readonly target: string }) {
  if (name === '')
    return wrongUsage(`cannot get the host name of ${ssh}`, advise`check that you can log in: $ ssh ${ssh}`);
  return refusalFailure({
    reason: 'machine-not-ready',
    what: `the host name of ${ssh} is ${name}, not ${target}`,
    next: advise`${nothingTouched}; to rename the machine, run there: $ hostnamectl set-hostname ${target}; to keep its name, use --with ${name}`,
  });
}

// A new machine needs the agents' CA. An agent hands it out only over its socket, so an access file isn't enough.

/** An API server hangs for up to a minute on an etcd machine that has just died, until its keepalive gives up. */
const answersWithinMs = scaledDelayMs(90_000);
const pollEveryMs = scaledDelayMs(2_000);

interface Ways {
  readonly connect: () => Promise<ClusterConnection>;
  /** Must not ask for passwords, because the user didn't name these destinations. */
  readonly logIn: (destination: string) => Promise<SshLogin>;
  /** The new machine. Its user name is tried on the other nodes. */
  readonly ssh: string;
  /** Nodes whose agents answer. */
  readonly enrolled: readonly ClusterNodeInfo[];
  readonly onWait: () => void;
  readonly signal: AbortSignal;
}

/**
 * Connects to an enrolled agent's socket: through its pod, or else over SSH. Waits for the API server only if it is down.
 * @throws {Failure} `api-unreachable`, `other-agents`.
 */
export async function connectToAgentsCa(ways: Ways): Promise<ClusterConnection> {
  const { connect, ssh, enrolled, onWait, signal } = ways;
  let hasTriedSsh = false;
  return await pollUntil({ timeoutMs: answersWithinMs, intervalMs: pollEveryMs, signal }, async (hasTimedOut) => {
    const connection = await connect();
    if (connection.access === undefined) return connection;
    const bySsh = hasTriedSsh ? undefined : await overSsh(connection, ways);
    if (bySsh !== undefined) return bySsh;
    hasTriedSsh = true;
    const isApiDown = connection.apiServer !== undefined && connection.hasNoPods !== true;
    if (isApiDown && !hasTimedOut()) {
      onWait();
      return keepPolling;
    }
    const [other = 'NODE'] = enrolled.flatMap((node) => destinationsOf(node, ssh));
    throw new Failure({
      reason: isApiDown ? 'api-unreachable' : 'other-agents',
      what: `cannot enroll ${ssh}: ${isApiDown ? 'the API server does not answer' : 'that needs a login on a node that has an agent'}`,
      why: `the agents' CA can be fetched only through an agent's pod or SSH, and no automatic login worked on ${enrolled.map(({ name }) => name).join(', ')}`,
      next: advise`add a node that already has an agent to --ssh: $ kubectl etcd install --ssh ${`${other},${ssh}`}; then run this command again`,
    });
  });
}

async function overSsh(
  connection: ClusterConnection,
  { logIn, ssh, enrolled, signal }: Ways,
): Promise<ClusterConnection | undefined> {
  const attempt = async (node: ClusterNodeInfo, destination: string) => {
    const { host, root } = await logIn(destination);
    const { state, open } = await identifyAgent({ host, open: () => root.open([agentBinaryPath, 'bridge']) }, signal);
    const { authority } = await askAgent(
      connection,
      node,
      { target: accessApiPaths.state, schema: accessState },
      signal,
    );
    // In the user's SSH configuration, the name may stand for a machine of another cluster.
    return state.node === node.name && state.authority?.fingerprint === authority?.fingerprint ? open : undefined;
  };
  for (const node of enrolled)
    for (const destination of destinationsOf(node, ssh)) {
      const open = await catchFailure(attempt(node, destination));
      signal.throwIfAborted();
      if (typeof open === 'function') return { ...connection, nodes: [node], open };
    }
  return undefined;
}

function destinationsOf({ name, addresses }: ClusterNodeInfo, like: string): string[] {
  const user = like.slice(0, like.lastIndexOf('@') + 1);
  return [...addresses.slice(0, 1), name].map((host) => user + (host.includes(':') ? `[${host}]` : host));
}
