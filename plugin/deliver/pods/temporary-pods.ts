import { randomBytes } from 'node:crypto';
import type { Duplex } from 'node:stream';
import * as v from 'valibot';
import { advise, Failure, catchFailure, formatFailureSummary } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { raceAbort } from '../../../core/store/until-aborted.ts';
import { openExecStream } from '../../connect/agent/exec-stream.ts';
import { connectionLostFailure } from '../../connect/agent/link-failure.ts';
import type { CommandContext } from '../../connect/context.ts';
import { KubernetesClusterClient, type NodePlatform } from '../../connect/kubeconfig/cluster.ts';
import type { KubeConfig } from '../../connect/kubeconfig/connection.ts';
import type { MachineLogin } from '../machines/temporary-agent.ts';
import { graceSeconds, ownerJob, podNamespace, temporaryPod, hostMountPath, scratchFolders } from './pod-objects.ts';

const startsWithinMs = 30_000;
const execWithinMs = 10_000;
const pollEveryMs = 200;
const renewEveryMs = (graceSeconds * 1000) / 4;
const withUid = v.object({ metadata: v.object({ name: v.string(), uid: v.string() }) });
type Created = ReturnType<typeof ownerJob | typeof temporaryPod>;

/** The pods of one command. Disposing deletes them. If this program is killed, Kubernetes does: see `ownerJob`. */
export class TemporaryPods implements AsyncDisposable {
  readonly #name = `kubectl-etcd-temporary-${randomBytes(4).toString('hex')}`;
  readonly #api: KubernetesClusterClient;
  readonly #context: CommandContext;
  readonly #created = new Map<Created, Promise<unknown>>();
  #owner: Promise<v.InferOutput<typeof withUid>> | undefined;
  #renewal: NodeJS.Timeout | undefined;

  constructor(config: KubeConfig, context: CommandContext) {
    // Ctrl-C must cancel neither a deletion nor a creation, whose outcome would then be unknown.
    this.#api = new KubernetesClusterClient(config, new AbortController().signal);
    this.#context = context;
  }

  /** Starts a pod, and returns a root shell on its node. @throws {Failure} `agent-not-started`, or the API server's. */
  async logIn(node: NodePlatform): Promise<MachineLogin> {
    const { signal } = this.#context;
    if (!node.kubeletReports) throw notStarted(node.name, 'the kubelet has stopped reporting');
    const owner = await (this.#owner ??= this.#createOwner(node));
    const name = `${this.#name}-${this.#created.size}`;
    await this.#create(temporaryPod(name, node, owner.metadata));
    await raceAbort(this.#untilRunning(name, node.name), signal);
    return createPodShell(node.name, async (argv) => {
      const target = await this.#api.execTarget(name, node.name, argv, podNamespace);
      return await openExecStream(target, AbortSignal.any([signal, AbortSignal.timeout(execWithinMs)]));
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#renewal);
    const removals = [...this.#created].map(async ([object, creation]) => {
      if ((await catchFailure(creation)) instanceof Failure) return false;
      return await catchFailure(this.#api.remove(object, { now: true }));
    });
    this.#created.clear();
    const failure = (await Promise.all(removals)).find((each) => each instanceof Failure);
    if (failure === undefined) return;
    const command = advise`$ kubectl -n ${podNamespace} delete job ${this.#name}`;
    this.#context.terminal.note(
      advise`warning: ${formatFailureSummary(failure)}\nThe temporary pods expire in a minute. To delete them now: ${command}`,
    );
  }

  #create(object: Created): Promise<unknown> {
    this.#context.signal.throwIfAborted();
    const creation = this.#api.create(object, { dryRun: false });
    this.#created.set(object, creation);
    return creation;
  }

  async #createOwner(node: NodePlatform): Promise<v.InferOutput<typeof withUid>> {
    const job = ownerJob(this.#name, node);
    const startedMs = performance.now();
    const created = v.parse(withUid, await this.#create(job));
    const renew = () => {
      const activeDeadlineSeconds = Math.ceil((performance.now() - startedMs) / 1000) + graceSeconds;
      return this.#api.merge(job, { spec: { activeDeadlineSeconds } }, { dryRun: false });
    };
    // A missing permission must show now, not in the middle of a long transfer. Later, a few renewals may fail.
    await renew();
    this.#renewal = setInterval(() => void renew().catch(() => undefined), renewEveryMs).unref();
    return created;
  }

  async #untilRunning(pod: string, node: string): Promise<void> {
    const polling = { timeoutMs: startsWithinMs, intervalMs: pollEveryMs, signal: this.#context.signal };
    await pollUntil(polling, async (hasTimedOut) => {
      const { phase, why } = await this.#api.podState(podNamespace, pod);
      if (phase === 'Running') return undefined;
      if (phase !== 'Pending') throw notStarted(node, `the pod has ended: ${why}`);
      if (hasTimedOut())
        throw notStarted(node, `the kubelet did not start the pod within ${startsWithinMs / 1000} s: ${why}`);
      return keepPolling;
    });
  }
}

function notStarted(node: string, why: string): Failure {
  return new Failure({ reason: 'agent-not-started', what: 'cannot start a temporary pod', node, why });
}

/** Prints the output, exit code and errors, each followed by a zero byte. Exiting at once could cut them off. */
const reportResult = String.raw`{ errors=$("$@" 2>&1 >&3 </dev/null); } 3>&1; printf '\0%s\0%s\0' $? "$errors"; read -r _`;

/** A root shell on a node, like a login over SSH. @param exec starts a command in the node's temporary pod. */
function createPodShell(node: string, exec: (argv: readonly string[]) => Promise<Duplex>): MachineLogin {
  const open = (argv: readonly string[]) => exec(['chroot', hostMountPath, ...argv]);
  const run = async (argv: readonly string[]) => {
    const stream = await open(['/bin/sh', '-c', reportResult, 'sh', ...argv]);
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

/** A pod ends unless it finds a temporary agent's folder. For an installed agent, this keeps an empty one until disposal. */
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
