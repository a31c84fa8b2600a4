/**
 * `kubectl-etcd-agent rehearse` is the first process in its own network, mount and PID namespaces. It runs each pod's
 * program in the pod's image, with read-only views of its volumes, and prints which of them doesn't work.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { messageOf } from '../../core/base/errors/failure.ts';
import { requestText } from '../../core/base/network/http.ts';
import type { KubeadmComponent, RehearsalReply, RehearsalRequest } from '../../core/base/protocol/in-place.ts';
import { quoteMessage } from '../../core/base/text/redact.ts';
import { exitReasonFromLog } from '../control-plane/log-errors.ts';
import { raiseOomScore } from '../host/lower-priority.ts';
import { lastErrorInLog } from '../runtime/logs/last-error.ts';

export interface ScratchPod {
  readonly component: KubeadmComponent;
  /** Where to mount the image. */
  readonly root: string;
  /** The top layer comes first, here and in a mount's `sources`. */
  readonly layers: readonly string[];
  readonly mounts: readonly {
    readonly target: string;
    readonly sources: readonly string[];
    readonly isWritable: boolean;
  }[];
  readonly argv: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
  /** The URLs of the pod's probes. */
  readonly probes: readonly string[];
  readonly securePort: string;
}

export interface ScratchControlPlane extends Pick<RehearsalRequest, 'administrator'> {
  readonly pods: readonly ScratchPod[];
  /** The node's addresses, which the loopback device gets. */
  readonly addresses: readonly string[];
  /** Set if etcd has the cluster's data. */
  readonly clusterUid: string | undefined;
}

/** Long enough to load a large database, and to fill the API server's caches from it. */
const readyTimeoutMs = 180_000;
/** A program that keeps failing for the same reason won't get better, unless it is still loading. */
const steadyFailureMs = 40_000;
/** The controller-manager answers its probes before it has checked its controllers' flags. */
const minUptimeMs = 2_000;
const maxLogLength = 64 * 1024;

const run = promisify(execFile);

export async function runScratchControlPlane(): Promise<never> {
  const input = createInterface({ input: process.stdin }).once('close', () => process.exit(1));
  const [line] = (await once(input, 'line')) as [string];
  const controlPlane = JSON.parse(line) as ScratchControlPlane;
  const reply = await rehearse(controlPlane).catch((error: unknown) => {
    process.stderr.write(`${messageOf(error).replaceAll('\n', ' ')}\n`);
    process.exit(1);
  });
  await new Promise((resolve) => process.stdout.write(JSON.stringify(reply), resolve));
  process.exit(0);
}

async function rehearse(controlPlane: ScratchControlPlane): Promise<RehearsalReply> {
  // Give the namespace its own /proc, in which this process has the ID that it knows.
  await run('mount', ['-t', 'proc', 'proc', '/proc']);
  await raiseOomScore(process.pid);
  await run('ip', ['link', 'set', 'lo', 'up']);
  for (const address of controlPlane.addresses) await run('ip', ['address', 'replace', address, 'dev', 'lo']);
  const started: RunningPod[] = [];
  const [etcd = [], apiServer = [], ...controllers] = controlPlane.pods.map((pod) => [pod]);
  for (const stage of [etcd, apiServer, controllers.flat()]) {
    const pods = await Promise.all(stage.map(startPod));
    started.push(...pods);
    for (const pod of pods) {
      const why = await whyNotReady(pod, controlPlane);
      if (why !== undefined) return { failed: { component: pod.component, why } };
    }
  }
  await sleep(minUptimeMs);
  const exited = started.find((pod) => pod.hasExited());
  return exited === undefined ? {} : { failed: { component: exited.component, why: exitReasonOf(exited) } };
}

interface RunningPod extends ScratchPod {
  readonly hasExited: () => boolean;
  readonly log: () => string[];
}

async function startPod(pod: ScratchPod): Promise<RunningPod> {
  const { root, layers, mounts, argv, environment } = pod;
  await mkdir(root);
  await mountReadOnly(layers, root);
  await run('mount', ['-t', 'proc', 'proc', join(root, 'proc')]);
  await run('mount', ['--rbind', '/dev', join(root, 'dev')]);
  for (const { target, sources, isWritable } of mounts) {
    await (isWritable
      ? run('mount', ['--bind', ...sources, join(root, target)])
      : mountReadOnly(sources, join(root, target)));
  }
  const child = spawn('chroot', [root, ...argv], { env: environment, stdio: ['ignore', 'ignore', 'pipe'] });
  let [log, hasExited] = ['', false];
  child.stderr.setEncoding('utf8').on('data', (text: string) => (log = (log + text).slice(-maxLogLength)));
  child.once('close', () => (hasExited = true));
  await once(child, 'spawn');
  return { ...pod, hasExited: () => hasExited, log: () => log.trimEnd().split('\n') };
}

/** An overlay without an upper layer is read-only. A single source is bound instead, so that its sockets work. */
async function mountReadOnly(sources: readonly string[], target: string): Promise<void> {
  if (sources.length > 1) {
    await run('mount', ['-t', 'overlay', 'overlay', '-o', `ro,lowerdir=${sources.join(':')}`, target]);
    return;
  }
  await run('mount', ['--bind', ...sources, target]);
  await run('mount', ['-o', 'remount,bind,ro', target]);
}

async function whyNotReady(pod: RunningPod, controlPlane: ScratchControlPlane): Promise<string | undefined> {
  const startMs = performance.now();
  let [lastProblem, sinceMs] = ['', startMs];
  for (;;) {
    await sleep(200);
    if (pod.hasExited()) return exitReasonOf(pod);
    const problem = await findProblem(pod, controlPlane);
    if (problem === undefined) return undefined;
    if (problem !== lastProblem) [lastProblem, sinceMs] = [problem, performance.now()];
    const isLoading = controlPlane.clusterUid !== undefined && /ECONNREFUSED|informer-sync/.test(problem);
    const isSteady = !isLoading && performance.now() - sinceMs > steadyFailureMs;
    if (!isSteady && performance.now() - startMs < readyTimeoutMs) continue;
    const error = pod.log().findLast((line) => /^[EF]\d{4} |"level":"(?:error|fatal)"/.test(line));
    return `${problem}${error === undefined ? '' : `; its last error: ${quoteMessage(error.replace(/^.*?\] /, ''))}`}`;
  }
}

async function findProblem(
  { component, probes, securePort }: RunningPod,
  { administrator, clusterUid }: ScratchControlPlane,
): Promise<string | undefined> {
  const server = `https://${URL.parse(probes[0] ?? '')?.host ?? `127.0.0.1:${securePort}`}`;
  const dataPaths = clusterUid === undefined ? [] : ['/api/v1/namespaces/kube-system', '/api/v1/secrets?limit=20'];
  const adminUrls = component === 'kube-apiserver' ? ['/readyz', ...dataPaths].map((path) => server + path) : [];
  for (const url of [...adminUrls, ...probes]) {
    // Like the kubelet, don't verify the server. Nothing else can listen in this namespace.
    const options = { rejectUnauthorized: false, agent: false, timeout: 5_000, limitBytes: 64 * 1024 ** 2 };
    const { status, text } = await requestText(url, {
      ...options,
      ...(adminUrls.includes(url) && administrator),
    }).catch((error: unknown) => ({ status: 0, text: messageOf(error) }));
    if (status !== 200) return `${url} fails: ${text.match(/^\[-\]\S+/gm)?.join(', ') ?? quoteMessage(text)}`;
    if (url.endsWith('/kube-system') && !text.includes(clusterUid ?? '')) {
      return "it does not serve the cluster's objects";
    }
  }
  return undefined;
}

function exitReasonOf({ component, log }: RunningPod): string {
  const reason = component === 'etcd' ? lastErrorInLog(log()) : exitReasonFromLog(log());
  return `it exits: ${reason ?? quoteMessage(log().at(-1) ?? '')}`;
}
