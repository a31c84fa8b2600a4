import type { Message } from '../../../core/advice.ts';
import { advise, Failure, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { isLoopback } from '../../../core/url.ts';
import { type Cluster, clusterOf, reachableNodes, type KubeconfigProblem } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags, CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { diagnose } from '../../diagnosis/diagnose.ts';
import { inspectForDiagnosis } from '../../diagnosis/inspect.ts';
import { withRemedies } from '../../diagnosis/suggest-remedies.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { checkRemedies } from './check-remedies.ts';
import type { DiagnosisResult } from './diagnosis-result.ts';
import { findExpiredLogin, isThisClustersCa } from './expired-login.ts';
import { type FixContext, type FixResult, applyRemedies } from './fix.ts';
import type { DoctorFlags } from './flags.ts';
import { capturingTerminal, createRepairer } from './repairer.ts';
import { findChangedNodes, steadyReport } from './steady-report.ts';
import { renderDiagnosis } from './view.ts';

type Input = CommandInput<ClusterAccessFlags & DoctorFlags>;

/** `doctor`: reports problems and their fixes; with `--fix`, runs them first. The exit code gives the severity. */
export async function runDoctor(input: Input): Promise<ExitCode> {
  const { flags, context } = input;
  const format = parseOutputFormat(flags.output);
  checkFlags(flags);
  // Reserve standard output for the result document.
  const terminal =
    format === 'table' || format === 'wide'
      ? context.terminal
      : capturingTerminal((text) => context.terminal.note(text));
  const repairer = createRepairer({ ...input, context: { ...context, terminal } });
  let earlier: Cluster | undefined;
  const look = async () => {
    const result = await inspectAndDiagnose(input, earlier);
    earlier = result.inspection;
    return result;
  };
  const fixed =
    flags.fix === true
      ? await fixUntilInterrupted({ ...input, terminal, repairer, inspectAndDiagnose: look })
      : undefined;
  const lookAndCheck = async () => {
    const seen = await look();
    const isForCaller = fixed !== undefined;
    return { ...seen, findings: await checkRemedies(seen.findings, seen.inspection, { repairer, isForCaller }) };
  };
  const { inspection, findings } = await steadyReport(fixed?.last ?? (await lookAndCheck()), {
    look: lookAndCheck,
    changedNodes: async (since) => findChangedNodes(since, await input.open(), context.signal),
  });
  const { diagnosis, exit } = diagnose(inspection);
  const report = { ...diagnosis, findings, ...(fixed === undefined ? {} : { ran: fixed.ran }) };
  context.terminal.printAdvice(renderDiagnosis(report, { format, paint: context.terminal.paint }), format);
  if (fixed?.stopped !== undefined) throw fixed.stopped;
  return exit;
}

function checkFlags(flags: Input['flags']): void {
  const wrong = (what: string, next: Message) => wrongUsageFailure({ reason: 'wrong-usage', what, next });
  validateConfirmationFlags(flags);
  if (flags.fix !== true && (flags.yes === true || flags.allowDataLoss === true))
    throw wrong('--yes and --allow-data-loss need --fix', advise`$ kubectl etcd doctor --fix`);
  if (flags.fix === true && flags.temporaryPods === true)
    throw wrong(
      '--fix cannot use temporary pods, because a repair may stop them',
      advise`use --ssh, or first run: $ kubectl etcd install`,
    );
  if (flags.fix === true && flags.etcd !== undefined)
    throw wrong("--fix repairs only the API server's etcd", 'omit --fix to see what is wrong with the other one');
  if (flags.fix === true && (flags.output ?? 'wide') !== 'wide' && flags.yes !== true)
    throw wrong('--fix with --output cannot ask for confirmation', 'add --yes --cluster-name NAME');
}

/** @param earlier the previous inspection of this run. */
async function inspectAndDiagnose(input: Input, earlier: Cluster | undefined): Promise<DiagnosisResult> {
  const declared = input.flags.dead;
  const ofCluster = withEarlierCorruption(await inspect(input), earlier);
  const unknown = declared.filter((name) => !isKnown(name, ofCluster));
  // Later, a remedy may have removed a member that `--dead` names.
  if (earlier === undefined) for (const name of unknown) getNodeByName(await input.open(), name);
  const dead = declared.filter((name) => !unknown.includes(name));
  const inspection = clusterOf({
    ...ofCluster,
    dead,
    expiredLogin: await findExpiredLogin(ofCluster, input.flags, input.context),
  });
  const { findings } = diagnose(inspection).diagnosis;
  return { inspection, findings: findings.map((each) => withRemedies(each, inspection)) };
}

async function inspect({ flags, context, open }: Input): Promise<Cluster> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  if (connection.unsupported !== undefined) throw connection.unsupported;
  if (connection.nodes.length === 0)
    throw new Failure({
      reason: 'no-control-plane-nodes',
      what: 'Kubernetes lists no control-plane nodes in this cluster',
      next: advise`in a managed cluster the provider runs etcd, so this plugin cannot be used; otherwise label the nodes that run etcd with node-role.kubernetes.io/control-plane`,
    });
  progress.wait(`checking ${connection.nodes.length} ${connection.nodes.length === 1 ? 'node' : 'nodes'}`);
  const cluster = await inspectForDiagnosis(connection, {
    signal,
    progress,
    dead: flags.dead,
    retriesConnecting: flags.fix === true,
  });
  const isOnNode = connection.fromNode !== undefined;
  return { ...cluster, ownKubeconfig: await findKubeconfigProblem(cluster, { flags, context, isOnNode }) };
}

/** Accepts members as well as nodes, because a member that died before the agents were installed has no known node. */
function isKnown(name: string, cluster: Cluster): boolean {
  const withoutNode = cluster.members.filter(({ node }) => node === undefined);
  return [...cluster.nodes, ...withoutNode].some((each) => each.name === name);
}

async function fixUntilInterrupted(fixing: FixContext): Promise<FixResult> {
  try {
    return await applyRemedies(fixing);
  } finally {
    if (fixing.context.signal.aborted) fixing.terminal.note('More may need repair. To go on, run this command again.');
  }
}

/**
 * Checks that the user's kubeconfig leads to one of the API servers that work. Undefined if it does, if none works, or
 * if the kubeconfig is for another cluster.
 * @param isOnNode whether this command runs on one of the nodes.
 */
async function findKubeconfigProblem(
  inspection: Cluster,
  {
    flags,
    context,
    isOnNode,
  }: { readonly flags: ConnectionFlags; readonly context: CommandContext; readonly isOnNode: boolean },
): Promise<KubeconfigProblem | undefined> {
  const ready = reachableNodes(inspection).filter(hasReadyApiServer);
  if (ready.length === 0 || flags.server !== undefined) return undefined;
  const { loadKubeConfig, diagnoseUnresponsiveServer } = await import('../../connect/kubeconfig/connection.ts');
  try {
    const cluster = loadKubeConfig(flags, context).getCurrentCluster();
    if (cluster === null || !isThisClustersCa(cluster.caData, inspection)) return undefined;
    const silence = await diagnoseUnresponsiveServer(flags, context);
    if (silence?.reason !== 'api-unreachable') return undefined;
    // Prefer the load balancer, which survives the loss of the next node.
    const urls = [
      ...ready.map(({ controlPlane }) => controlPlane?.endpoint?.url),
      ...ready.map(({ details }) => details.apiServer?.url),
    ];
    const others = [...new Set(urls)]
      .filter((url) => url !== undefined)
      .filter((url) => url !== cluster.server && (isOnNode || !isLoopback(url)));
    const silences = await Promise.all(
      others.map((server) => diagnoseUnresponsiveServer({ ...flags, server }, context)),
    );
    return {
      trouble: 'silent',
      server: cluster.server,
      cluster: cluster.name,
      file: flags.kubeconfig,
      why: silence.why ?? silence.what,
      answering: others.find((_, at) => silences[at] === undefined),
    };
  } catch (thrown) {
    context.signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    const hasAdminConf = ready.some(({ controlPlane }) => controlPlane?.endpoint !== undefined);
    return thrown.reason === 'no-kubeconfig' && isOnNode && hasAdminConf ? { trouble: 'missing' } : undefined;
  }
}

// Agents check for corrupt values only without a quorum, so doctor has to remember them across a remedy. Pure.

/** Copies the earlier findings to the members that still have the same data. A rejoin or a restore changes the IDs. */
export function withEarlierCorruption(cluster: Cluster, earlier: Cluster | undefined): Cluster {
  const nodes = cluster.nodes.map((node) => {
    const { data } = node;
    const before = earlier?.nodes.find(({ name }) => name === node.name)?.data?.own;
    if (data?.own === undefined || before?.alteredCount === undefined) return node;
    const isSame = before.clusterId === data.own.clusterId && before.memberId === data.own.memberId;
    return isSame ? { ...node, data: { ...data, own: { alteredCount: before.alteredCount, ...data.own } } } : node;
  });
  return clusterOf({ ...cluster, nodes });
}
