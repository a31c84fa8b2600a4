/** Connects read-only commands to a cluster whose API server works, but that has no agents. */
import { randomBytes } from 'node:crypto';
import type { Duplex } from 'node:stream';
import * as v from 'valibot';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, Failure, catchFailure, asFailure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { raceAbort } from '../../../core/base/async/abort.ts';
import { fetchMembers, queryNodeAgent } from '../../cluster/ask-agent.ts';
import { isMemberListConclusive, localMemberOfAgent } from '../../cluster/inspect-cluster.ts';
import { getNodeByName, type ClusterConnection, type ConnectionBy } from '../../connect/agent/connection.ts';
import { openExecStream } from '../../connect/agent/exec-stream.ts';
import { connectionLostFailure } from '../../connect/agent/link-failure.ts';
import { isPrivateMountError } from '../../connect/container-nodes.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { perCommand } from '../../connect/per-command.ts';
import { readApiServerView } from '../../connect/kubeconfig/api-server-view.ts';
import { KubernetesClusterClient, type NodePlatform } from '../../connect/kubeconfig/cluster.ts';
import { loadKubeConfig, type KubeConfig } from '../../connect/kubeconfig/connection.ts';
import { askLine } from '../../report/ask.ts';
import type { Machine } from '../machines/machine.ts';
import { MachineConnections } from '../machines/machines.ts';
import { keepProgramMinutes, type MachineLogin } from '../machines/temporary-agent.ts';
import { hasLib64 } from './lib64.ts';
import { chooseImageCommonToNodes } from './shared-image.ts';

/** The nodes to start temporary pods on. With `none`, the command uses only information from the API server. */
export type PodUse = PodTargets | 'none';

interface PreInstallOptions {
  readonly podTargets: PodUse;
  readonly flags: ConnectionFlags & { readonly temporaryPods?: boolean };
  readonly context: CommandContext;
}

/**
 * Caches the result of starting the pods. `doctor` and `status --watch` connect many times, but must prompt the user
 * and start pods only once.
 */
const startedPodsOf = perCommand((): { outcome?: Promise<ClusterConnection | Failure | undefined> } => ({}));

/**
 * Uses temporary pods if the user and the cluster allow them. Otherwise returns `apiConnection` with the API server's
 * view.
 */
export async function connectBeforeInstall(
  apiConnection: ConnectionBy<'api-server'>,
  options: PreInstallOptions,
): Promise<ClusterConnection> {
  const { podTargets, flags, context } = options;
  if (typeof podTargets === 'object') getNodeByName(apiConnection, podTargets.node);
  const api = new KubernetesClusterClient(loadKubeConfig(flags, context), context.signal);
  const connect = async () =>
    podTargets !== 'none' && (flags.temporaryPods ?? (await confirmTemporaryPods(apiConnection, podTargets, context)))
      ? await catchFailure(connectThroughPods(apiConnection, { podTargets, api, context }))
      : undefined;
  const outcome = await (startedPodsOf(context).outcome ??= connect());
  context.signal.throwIfAborted();
  if (outcome !== undefined && !(outcome instanceof Failure)) return outcome;
  const view = await readApiServerView(api, context.signal);
  return { ...apiConnection, apiServerView: { ...view, whyNoPods: outcome?.why ?? outcome?.what ?? null } };
}

async function confirmTemporaryPods(
  apiConnection: ClusterConnection,
  podTargets: PodTargets,
  context: CommandContext,
): Promise<boolean> {
  const names = typeof podTargets === 'object' ? [podTargets.node] : apiConnection.nodes.map(({ name }) => name);
  const question = [
    `No agent is installed in ${apiConnection.cluster.name}. This command can use temporary pods instead.`,
    `They run in ${podNamespace} with root access to their node, and are deleted when it ends.`,
    `The nodes may keep the uploaded program in /run for ${keepProgramMinutes} minutes.`,
    `Start a pod on ${podTargets === 'any' ? 'one control-plane node, or on all if its member is unhealthy' : names.join(', ')}? [y/N] `,
  ];
  return /^y(es)?$/i.test((await askLine(question.join('\n'), context)) ?? '');
}

/** Where a command needs agents: on all nodes, on any node with a healthy member, or on the one that the user named. */
type PodTargets = 'all' | 'any' | { readonly node: string };

interface PodOptions {
  readonly podTargets: PodTargets;
  readonly api: KubernetesClusterClient;
  readonly context: CommandContext;
}

/**
 * Connects to the nodes through temporary pods, which last until the program exits. The list of nodes comes from the
 * API server.
 * @throws {Failure} if no agent starts in any pod.
 */
async function connectThroughPods(apiConnection: ClusterConnection, options: PodOptions): Promise<ClusterConnection> {
  const { podTargets, api, context } = options;
  const machines = MachineConnections.forCommand(context);
  const pods = machines.hold(new TemporaryPods(api.config, context));
  const platforms = await api.nodePlatforms();
  const machinesByNode = new Map<string, Machine | Failure>();
  const connectToNode = async (node: NodePlatform) => {
    try {
      const [login] = await Promise.all([pods.logIn(node), machines.packAhead()]);
      const machine = await machines.open(node.name, login);
      if (machine.temporary === undefined) machines.hold(await keepPodRunning(login));
      machinesByNode.set(node.name, machine);
    } catch (error) {
      machinesByNode.set(node.name, noPodFailure(node.name, error));
    }
  };
  const connectToNodes = async (nodes: readonly NodePlatform[]) => {
    await Promise.all(nodes.filter(({ name }) => !machinesByNode.has(name)).map(connectToNode));
    context.signal.throwIfAborted();
    return connectionTo(apiConnection, machinesByNode);
  };
  const firstLiveNode = platforms.find(({ kubeletReports }) => kubeletReports);
  if (podTargets === 'any' && firstLiveNode !== undefined) {
    const connection = await connectToNodes([firstLiveNode]);
    if (await hasHealthyMember(connection, firstLiveNode.name, context.signal)) {
      return { ...connection, withAllNodes: once(() => connectToNodes(platforms)) };
    }
  }
  const connection = await connectToNodes(
    platforms.filter(({ name }) => typeof podTargets === 'string' || name === podTargets.node),
  );
  const failures = [...machinesByNode.values()].filter((result) => result instanceof Failure);
  if (failures[0] === undefined || failures.length < machinesByNode.size) return connection;
  await pods[Symbol.asyncDispose]();
  throw failures[0];
}

async function hasHealthyMember(connection: ClusterConnection, node: string, signal: AbortSignal): Promise<boolean> {
  const reply = await queryNodeAgent(connection, getNodeByName(connection, node), signal, fetchMembers);
  if (reply instanceof Failure || !isMemberListConclusive(reply, connection)) return false;
  return localMemberOfAgent(reply)?.status?.readMs !== undefined;
}

function connectionTo(
  apiConnection: ClusterConnection,
  machinesByNode: ReadonlyMap<string, Machine | Failure>,
): ConnectionBy<'temporary-pods'> {
  const machineOf = (name: string) => {
    const machine = machinesByNode.get(name);
    return machine instanceof Failure ? undefined : machine;
  };
  const machines = apiConnection.nodes.flatMap(({ name }) => machineOf(name) ?? []);
  // Agents that were installed over SSH have no pods, but they know the cluster's name.
  const clusterName = machines.find(({ isEnrolled }) => isEnrolled)?.agent.state.register.cluster?.name;
  return {
    route: 'temporary-pods',
    cluster: { ...apiConnection.cluster, name: clusterName ?? apiConnection.cluster.name },
    ...(apiConnection.apiServer === undefined ? {} : { apiServer: apiConnection.apiServer }),
    nodes: apiConnection.nodes.map((node) => {
      const ready = machineOf(node.name) !== undefined;
      return machinesByNode.has(node.name) ? { ...node, agent: { pod: '', ready, isUnreachable: !ready } } : node;
    }),
    open: async (node) => {
      const machine = machinesByNode.get(node.name) ?? notInstalledFailure();
      if (machine instanceof Failure) throw machine;
      return await machine.agent.open();
    },
    sharedSession: (node) => machineOf(node.name)?.agent.shared(),
    toInstall: {
      nodes: apiConnection.nodes.map((node) => node.name).filter((node) => machineOf(node)?.isEnrolled !== true),
      install: () => Promise.reject(notInstalledFailure()),
      hint: () =>
        'Temporary pods only diagnose, and save snapshots off the nodes. For anything else, add --ssh, or first run: kubectl etcd install',
    },
  };
}

/**
 * Wraps an error from a temporary pod. Drops the error's advice, because exec failures give advice about the installed
 * agents' pods.
 */
function noPodFailure(node: string, error: unknown): Failure {
  const details = { reason: 'no-pod', what: 'cannot use a temporary pod', node } as const;
  const { why, what } = asFailure(error, details);
  return new Failure({ ...details, why: why ?? what, cause: error });
}

function notInstalledFailure(): Failure {
  return new Failure({
    reason: 'no-agent',
    what: 'this needs an installed agent',
    next: advise`$ kubectl etcd install`,
  });
}

const startTimeoutMs = 30_000;
const execTimeoutMs = 10_000;
const pollIntervalMs = 200;
/** How long the pods outlive a plugin that was killed. */
const graceSeconds = 60;
const renewIntervalMs = (graceSeconds * 1000) / 4;
const objectWithUidSchema = v.object({ metadata: v.object({ name: v.string(), uid: v.string() }) });
type TemporaryObject = ReturnType<typeof ownerJob | typeof temporaryPod>;

/**
 * The temporary pods of one command, which are deleted on disposal. If this program is killed, Kubernetes deletes them
 * instead: see `ownerJob`.
 */
class TemporaryPods implements AsyncDisposable {
  readonly #name = `kubectl-etcd-temporary-${randomBytes(4).toString('hex')}`;
  readonly #api: KubernetesClusterClient;
  readonly #context: CommandContext;
  readonly #creations = new Map<TemporaryObject, Promise<unknown>>();
  #ownerJob: Promise<v.InferOutput<typeof objectWithUidSchema>> | undefined;
  #renewalTimer: NodeJS.Timeout | undefined;

  constructor(config: KubeConfig, context: CommandContext) {
    // Use a signal that never aborts. If Ctrl-C canceled a request to create or delete an object, we wouldn't know
    // whether the object exists.
    this.#api = new KubernetesClusterClient(config, new AbortController().signal);
    this.#context = context;
  }

  /**
   * Starts a pod, and returns a root shell on its node.
   * @throws {Failure} `agent-not-started`, or any error from the API server.
   */
  async logIn(node: NodePlatform): Promise<MachineLogin> {
    const { signal } = this.#context;
    if (!node.kubeletReports) throw notStartedFailure(node.name, 'the kubelet has stopped reporting');
    const owner = await (this.#ownerJob ??= this.#createOwnerJob(node));
    const name = `${this.#name}-${this.#creations.size}`;
    await this.#create(temporaryPod(name, node, owner.metadata));
    await raceAbort(this.#waitUntilRunning(name, node.name), signal);
    return createPodShell(node.name, async (argv) => {
      const target = await this.#api.execTarget(name, node.name, argv, podNamespace);
      using deadline = new Deadline(execTimeoutMs, signal);
      return await openExecStream(target, deadline.signal);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#renewalTimer);
    const removals = [...this.#creations].map(async ([object, creation]) => {
      if ((await catchFailure(creation)) instanceof Failure) return false;
      return await catchFailure(this.#api.remove(object, { now: true }));
    });
    this.#creations.clear();
    const failure = (await Promise.all(removals)).find((candidate) => candidate instanceof Failure);
    if (failure === undefined) return;
    const command = advise`$ kubectl -n ${podNamespace} delete job ${this.#name}`;
    this.#context.terminal.note(
      advise`${formatFailureSummary(failure)}\nThe temporary pods expire in a minute. To delete them now: ${command}`,
    );
  }

  #create(object: TemporaryObject): Promise<unknown> {
    this.#context.signal.throwIfAborted();
    const creation = this.#api.create(object, { dryRun: false });
    this.#creations.set(object, creation);
    return creation;
  }

  async #createOwnerJob(node: NodePlatform): Promise<v.InferOutput<typeof objectWithUidSchema>> {
    const job = ownerJob(this.#name, node);
    const startedMs = performance.now();
    const createdJob = v.parse(objectWithUidSchema, await this.#create(job));
    const extendDeadline = () => {
      const activeDeadlineSeconds = Math.ceil((performance.now() - startedMs) / 1000) + graceSeconds;
      return this.#api.merge(job, { spec: { activeDeadlineSeconds } }, { dryRun: false });
    };
    // Renew once right away, so that a missing permission fails now and not in the middle of a long transfer. Later
    // errors are ignored, since the deadline allows for a few missed renewals.
    await extendDeadline();
    this.#renewalTimer = setInterval(() => void extendDeadline().catch(() => undefined), renewIntervalMs).unref();
    return createdJob;
  }

  async #waitUntilRunning(pod: string, node: string): Promise<void> {
    const pollOptions = { timeoutMs: startTimeoutMs, intervalMs: pollIntervalMs, signal: this.#context.signal };
    await pollUntil(pollOptions, async (hasTimedOut) => {
      const { phase, why } = await this.#api.podState(podNamespace, pod);
      if (phase === 'Running') return undefined;
      if (isPrivateMountError(why)) throw notStartedFailure(node, why);
      if (phase !== 'Pending') throw notStartedFailure(node, `the pod has ended: ${why}`);
      if (hasTimedOut()) {
        throw notStartedFailure(node, `the kubelet did not start the pod within ${startTimeoutMs / 1000} s: ${why}`);
      }
      return keepPolling;
    });
  }
}

function notStartedFailure(node: string, why: string): Failure {
  return new Failure({ reason: 'agent-not-started', what: 'cannot start a temporary pod', node, why });
}

/**
 * A script that runs a command, and prints its output, exit code and errors, each followed by a zero byte. It then
 * waits for input, because exiting at once could truncate the output.
 */
const reportResultScript = String.raw`{ errors=$("$@" 2>&1 >&3 </dev/null); } 3>&1; printf '\0%s\0%s\0' $? "$errors"; read -r _`;

/** A root shell on a node, like a login over SSH. @param exec starts a command in the node's temporary pod. */
function createPodShell(node: string, exec: (argv: readonly string[]) => Promise<Duplex>): MachineLogin {
  const open = (argv: readonly string[]) => exec(['chroot', hostMountPath, ...argv]);
  const run = async (argv: readonly string[]) => {
    const stream = await open(['/bin/sh', '-c', reportResultScript, 'sh', ...argv]);
    let text = '';
    for await (const chunk of stream.setEncoding('utf8')) {
      text += String(chunk);
      const [stdout = '', code, stderr = '', end] = text.split('\0');
      if (end !== undefined) return { code: Number(code), stdout, stderr };
    }
    throw connectionLostFailure(node, '');
  };
  return { host: node, scratchFolders, root: { open, run } };
}

/**
 * Keeps a temporary pod alive on a node that has an installed agent. The pod exits unless it finds a temporary agent's
 * folder, so this creates an empty folder with that name, and removes it on disposal.
 */
export async function keepPodRunning(
  { root }: MachineLogin,
  parent: string = scratchFolders[1],
): Promise<AsyncDisposable> {
  const stream = await root.open([
    '/bin/sh',
    '-c',
    'mkdir "$1"; read -r _; rmdir "$1"',
    'sh',
    `${parent}/kubectl-etcd-temporary`,
  ]);
  stream.on('error', () => undefined);
  return { [Symbol.asyncDispose]: () => Promise.resolve(void stream.destroy()) };
}

/**
 * Temporary pods run in kube-system. That namespace always exists, so we needn't create and delete one, and it usually
 * allows privileged pods.
 */
const podNamespace = 'kube-system';
const hostMountPath = '/host';
/**
 * The paths under the host mount where the pod's scratch volumes are mounted. The first volume is on disk. The second
 * is in memory, in case the disk is nearly full. The kubelet deletes both with the pod, even after a power cut.
 */
const scratchFolders = ['/tmp', '/dev/shm'] as const;
const temporaryObjectLabels = { 'app.kubernetes.io/name': 'kubectl-etcd-temporary' };

/**
 * The temporary pod's main script. It exits once the agent's folder is gone, so that the pod stops even if no
 * controller deletes it.
 */
export const waitForAgent = `trap 'exit 0' TERM
while sleep "$1" & wait; do
  ls "$2" "$3" | grep -q kubectl-etcd-temporary || exit 0
done`;

/**
 * Builds the Job that owns the temporary pods and acts as their expiry timer. At the Job's deadline, Kubernetes deletes
 * the Job and the pods, even if a restore has brought them back.
 *
 * The Job starts no pods itself. We create them directly, because that works while the controllers are down, and gives
 * us the reason if a policy rejects them.
 */
function ownerJob(name: string, anyNode: NodePlatform) {
  return {
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { name, namespace: podNamespace, labels: temporaryObjectLabels },
    spec: {
      parallelism: 0,
      completions: 1,
      activeDeadlineSeconds: graceSeconds,
      ttlSecondsAfterFinished: 0,
      template: { spec: podSpec(anyNode) },
    },
  };
}

function temporaryPod(name: string, node: NodePlatform, job: { readonly name: string; readonly uid: string }) {
  const ownerReferences = [{ apiVersion: 'batch/v1', kind: 'Job', ...job }];
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: podNamespace, labels: temporaryObjectLabels, ownerReferences },
    spec: podSpec(node),
  };
}

/**
 * Builds a temporary pod's spec. Like the pods that `install` creates, the pod uses an image that the node already has,
 * and runs only programs mounted from the node.
 */
function podSpec(node: NodePlatform) {
  const programFolders = ['usr', 'bin', 'lib', ...(hasLib64(node) ? ['lib64'] : [])];
  const [diskFolder, memoryFolder] = scratchFolders;
  const container = {
    name: 'agent',
    image: chooseImageCommonToNodes([node], undefined),
    imagePullPolicy: 'IfNotPresent',
    command: [
      '/bin/sh',
      '-c',
      waitForAgent,
      'sh',
      `${graceSeconds}`,
      hostMountPath + diskFolder,
      hostMountPath + memoryFolder,
    ],
    env: [
      { name: 'NODE_NAME', value: node.name },
      { name: 'PATH', value: '/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin' },
    ],
    securityContext: { privileged: true, runAsUser: 0, runAsGroup: 0 },
    volumeMounts: [
      ...programFolders.map((name) => ({ name, mountPath: `/${name}`, readOnly: true })),
      { name: 'host', mountPath: hostMountPath, mountPropagation: 'HostToContainer' },
      { name: 'disk', mountPath: hostMountPath + diskFolder },
      { name: 'memory', mountPath: hostMountPath + memoryFolder },
    ],
  };
  // Set no resource requests, and set a priority only if the kubelet demands one. This pod shouldn't evict another pod,
  // and should be killed first if memory runs out.
  return {
    nodeName: node.name,
    ...(node.isUnderPressure === true && { priorityClassName: 'system-node-critical' }),
    restartPolicy: 'Never',
    terminationGracePeriodSeconds: 2,
    automountServiceAccountToken: false,
    enableServiceLinks: false,
    hostNetwork: true,
    hostPID: true,
    tolerations: [{ operator: 'Exists' }],
    containers: [container],
    volumes: [
      ...programFolders.map((name) => ({ name, hostPath: { path: `/${name}`, type: 'Directory' } })),
      { name: 'host', hostPath: { path: '/', type: 'Directory' } },
      { name: 'disk', emptyDir: {} },
      { name: 'memory', emptyDir: { medium: 'Memory' } },
    ],
  };
}
