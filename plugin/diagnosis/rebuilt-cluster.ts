/** The last phase of a rebuild: waits for the Nodes, runs the checks of `doctor`, and lists the remaining problems. */
import { adviceLines, type Advice } from '../../core/base/errors/advice.ts';
import { newMachineApi } from '../../core/api/routes/new-machine.ts';
import { catchFailure, Failure, formatFailureSummary } from '../../core/base/errors/failure.ts';
import { listFirstNames } from '../../core/base/text/first-names.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import { uninitializedTaint, type NodeReadiness } from '../../core/base/protocol/new-machine.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { diagnose } from './diagnose.ts';
import { inspectForDiagnosis } from './inspect.ts';
import { partOf } from './parts.ts';
import {
  hadNoPodNetwork,
  lacksNetworkPlugin,
  webhookBypassSteps,
  webhookWarnings,
  type PodNetwork,
} from '../repairs/rebuild/pod-network.ts';
import type { RebuildInputs } from '../repairs/rebuild/rebuild-inputs.ts';
import { Progress } from '../report/progress.ts';
import { toSingleLine } from '../report/text.ts';

interface Problem {
  readonly what: string;
  readonly evidence?: readonly string[];
  readonly advice: readonly Advice[];
  /** How long to wait for the problem to resolve itself before reporting it. */
  readonly waitMs: number;
}

/** How long to wait for the pod network. Includes the time to pull the network plugin's images. */
const networkTimeoutMs = 180_000;
/** How long to wait for a kubelet to report. A kubelet takes up to 45 s to notice that its connection is dead. */
const kubeletReportTimeoutMs = 60_000;
const settleTimeoutMs = 30_000;
const maxWorkersListed = 10;

/** @returns whether the cluster works. */
export async function checkCluster(
  rebuild: RebuildInputs,
  connection: ClusterConnection,
  { terminal, signal }: CommandContext,
): Promise<boolean> {
  const { backup, machines, oldNode, rehearsal } = rebuild;
  const {
    network = { nodes: [], daemonSets: [], blockers: [], needsBridgeFilter: undefined },
    nodes,
    kubelet: kubeletConfig = '',
  } = backup.cluster;
  const isRehearsal = rehearsal !== undefined;
  const expectedNodes: ExpectedNodes = {
    network,
    machines: oldNode.kubeletConf === undefined ? [] : machines.map(({ name }) => name),
    workers: isRehearsal ? [] : nodes.filter(({ isControlPlane }) => !isControlPlane).map(({ name }) => name),
    // Don't expect a pod network in a rehearsal, whose machines can't reach the image registries or the workers.
    needsNetwork: !isRehearsal && !hadNoPodNetwork(network),
  };
  using progress = new Progress(terminal, 'waiting for the nodes to be Ready');
  const request = newMachineApi.nodeReadiness.request({ query: { nodes: expectedNodes.machines } });
  let nodeReadiness: readonly NodeReadiness[] = [];
  const readNodes = async () =>
    (nodeReadiness = (await askAnyAgent(connection, { ...request, timeoutMs: kubeletReportTimeoutMs }, signal)).nodes);
  const problems = await checkUntilSettled(async () => findNodeProblems(await readNodes(), expectedNodes), signal);
  const lacksPodNetwork = nodeReadiness.some(
    (node) => expectedNodes.machines.includes(node.name) && lacksNetworkPlugin(node),
  );
  progress.wait('checking the cluster');
  // Don't report unreachable webhooks while the pod network is down. They are only a symptom, and the network problem
  // is already listed.
  const skipsWebhooks = isRehearsal || (lacksPodNetwork && expectedNodes.needsNetwork && network.blockers.length > 0);
  problems.push(
    ...(await checkUntilSettled(() => runDoctorChecks(connection, skipsWebhooks, { signal, progress }), signal)),
  );
  if (
    /^serverTLSBootstrap: true/m.test(kubeletConfig) ||
    findUnapprovedRequests(nodeReadiness, expectedNodes).length > 0
  ) {
    problems.push(
      ...(await checkUntilSettled(async () => findUnapprovedRequests(await readNodes(), expectedNodes), signal)),
    );
  }
  progress.end();

  if (lacksPodNetwork && !expectedNodes.needsNetwork) {
    terminal.note(
      `The new nodes are NotReady, because they have no network plugin. ${isRehearsal ? 'That is usual on isolated machines' : 'The old nodes had none either'}.`,
    );
  }
  if (problems.length === 0) {
    terminal.note(`The control plane works${lacksPodNetwork ? '' : ', and the nodes are Ready'}.`);
  } else {
    terminal.note(
      [
        'The data is restored, but the cluster does not fully work yet. Still to do:',
        ...problems.flatMap(formatProblem),
      ].join('\n'),
    );
  }
  return problems.length === 0;
}

function formatProblem({ what, evidence = [], advice }: Problem): string[] {
  return [
    `  ${toSingleLine(what)}`,
    ...[...evidence, ...advice.flatMap(adviceLines)].map((line) => `    ${toSingleLine(String(line))}`),
  ];
}

/**
 * Repeats a check as long as any of its problems may still resolve itself. If the check throws a Failure, that is
 * reported as a problem.
 */
async function checkUntilSettled(check: () => Promise<Problem[]>, signal: AbortSignal): Promise<Problem[]> {
  const startMs = performance.now();
  return await pollUntil({ timeoutMs: networkTimeoutMs, intervalMs: 2_000, signal }, async () => {
    const result = await catchFailure(check());
    signal.throwIfAborted();
    const problems = result instanceof Failure ? [unconfirmedProblem([formatFailureSummary(result)])] : result;
    return problems.some(({ waitMs }) => performance.now() < startMs + waitMs) ? keepPolling : problems;
  });
}

function unconfirmedProblem(evidence: readonly string[]): Problem {
  return {
    what: 'cannot confirm that the cluster works',
    evidence,
    advice: [{ args: ['doctor'] }],
    waitMs: settleTimeoutMs,
  };
}

/**
 * Runs doctor's checks. Omits findings about backups, which the rebuild reports itself. Also omits warnings if the
 * control plane works.
 */
async function runDoctorChecks(
  connection: ClusterConnection,
  skipsWebhooks: boolean,
  options: { readonly signal: AbortSignal; readonly progress: Progress },
): Promise<Problem[]> {
  const { findings, controlPlaneWorks } = diagnose(await inspectForDiagnosis(connection, options)).diagnosis;
  const relevantFindings = findings.filter(({ rule, severity }) => severity !== 'info' && partOf(rule) !== 'backups');
  const criticalFindings = relevantFindings.filter(({ severity }) => severity === 'critical');
  if (criticalFindings.length === 0 && controlPlaneWorks !== true) {
    return [unconfirmedProblem(relevantFindings.map(({ what }) => what))];
  }
  return criticalFindings
    .filter(({ rule }) => !(skipsWebhooks && rule === 'webhook-down'))
    .map((finding) => ({ ...finding, waitMs: settleTimeoutMs }));
}

export interface ExpectedNodes {
  readonly network: PodNetwork;
  /** The Nodes of the new machines. */
  readonly machines: readonly string[];
  readonly workers: readonly string[];
  readonly needsNetwork: boolean;
}

/**
 * Finds problems with the Nodes. A restored Node still has its old Ready status, so we trust only what its kubelet has
 * reported since the snapshot. Pure.
 */
export function findNodeProblems(currentNodes: readonly NodeReadiness[], expectedNodes: ExpectedNodes): Problem[] {
  const { network, machines, workers } = expectedNodes;
  const snapshotNodes = new Map(network.nodes.map((node) => [node.name, node]));
  const currentByName = new Map(currentNodes.map((node) => [node.name, node]));
  const problems = [...Map.groupBy(machines, (name) => stateOf(name))].flatMap(([state, names]): Problem[] => {
    if (state === 'ready' || (state === 'no-network' && !expectedNodes.needsNetwork)) return [];
    const evidence =
      state === 'silent'
        ? ['the kubelet has not reported']
        : [...new Set(names.map((name) => currentByName.get(name)?.ready?.message ?? ''))];
    const summary = `not Ready: ${names.join(', ')}`;
    if (state !== 'no-network') {
      return [
        {
          what: summary,
          evidence,
          advice: names.map((nodeName) => ({ on: nodeName, run: 'journalctl -u kubelet -n 50' })),
          waitMs: kubeletReportTimeoutMs,
        },
      ];
    }
    const isBlocked = network.blockers.some(({ blockedWorkloads }) => blockedWorkloads.length > 0);
    const checkPodStep = {
      note: "check the network plugin's pod",
      run: quotedCommand`kubectl get pods -A --field-selector ${`spec.nodeName=${names[0] ?? ''}`}`,
    };
    return [
      {
        what: summary,
        evidence: [...evidence, ...webhookWarnings(network)],
        advice: [checkPodStep, ...webhookBypassSteps(network, names)],
        waitMs: isBlocked ? settleTimeoutMs : networkTimeoutMs,
      },
    ];
  });
  const readyNodes = currentNodes.filter(({ name }) => machines.includes(name) && stateOf(name) === 'ready');
  if (expectedNodes.needsNetwork) problems.push(...readyNodes.flatMap((node) => problemsOfReadyNode(node, network)));
  const unreadyWorkers = workers.filter(
    (name) =>
      snapshotNodes.get(name)?.ready?.status === 'True' &&
      currentByName.has(name) &&
      !machines.includes(name) &&
      stateOf(name) !== 'ready',
  );
  if (unreadyWorkers.length === 0) return problems;
  const summary = `these workers were Ready, and have not come back: ${listFirstNames(unreadyWorkers, maxWorkersListed)}`;
  return [
    ...problems,
    {
      what: summary,
      advice: [{ note: 'on each of them', run: 'journalctl -u kubelet -n 50' }],
      waitMs: kubeletReportTimeoutMs,
    },
  ];

  function stateOf(name: string): 'ready' | 'silent' | 'no-network' | 'not-ready' {
    const node = currentByName.get(name);
    // For workers, use the lease's renewal time. Their kubelets kept running, and report an unchanged condition only
    // every five minutes.
    const lastReportMsOf = (readiness?: NodeReadiness) =>
      Date.parse((machines.includes(name) ? readiness?.ready?.lastHeartbeatTime : readiness?.renewTime) ?? '') || 0;
    if (node === undefined || lastReportMsOf(node) === lastReportMsOf(snapshotNodes.get(name))) return 'silent';
    if (node.ready?.status === 'True') return 'ready';
    return lacksNetworkPlugin(node) ? 'no-network' : 'not-ready';
  }
}

/**
 * Finds problems that a Ready status can hide. A Node is Ready as soon as it has a CNI configuration, even if the
 * network plugin then crashes.
 */
function problemsOfReadyNode(
  { name: node, isUninitialized, unreadyPods = [] }: NodeReadiness,
  { daemonSets }: PodNetwork,
): Problem[] {
  const problems = unreadyPods
    .filter(({ namespace, owner }) =>
      daemonSets.some((daemonSet) => daemonSet.namespace === namespace && daemonSet.name === owner),
    )
    .map(({ namespace, name }): Problem => ({
      what: `the network's pod ${namespace}/${name} on ${node} is not Ready`,
      advice: [{ run: quotedCommand`kubectl -n ${namespace} describe pod ${name}` }],
      waitMs: networkTimeoutMs,
    }));
  if (isUninitialized === true) {
    problems.push({
      what: `no cloud controller has initialized ${node}, so most pods cannot run there`,
      advice: [
        "check the cloud controller's log",
        { when: 'if the cluster has none', run: quotedCommand`kubectl taint node ${node} ${`${uninitializedTaint}-`}` },
      ],
      waitMs: networkTimeoutMs,
    });
  }
  return problems;
}

/**
 * Finds the new kubelets' pending requests for serving certificates (serverTLSBootstrap). Kubernetes never approves
 * these by itself, although a controller in the cluster may.
 */
function findUnapprovedRequests(currentNodes: readonly NodeReadiness[], { machines }: ExpectedNodes): Problem[] {
  const requests = currentNodes.flatMap(({ name, pendingRequest }) =>
    machines.includes(name) ? (pendingRequest ?? []) : [],
  );
  if (requests.length === 0) return [];
  const summary = 'the new kubelets have no serving certificates, so kubectl logs and exec fail there';
  return [
    {
      what: summary,
      advice: [{ note: 'approve their requests', run: quotedCommand`kubectl certificate approve ${requests}` }],
      waitMs: 10_000,
    },
  ];
}
