/** Inspects and diagnoses the cluster for `doctor`, and does so again if it changes meanwhile. */
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { advise, catchFailure, Failure } from '../../core/base/errors/failure.ts';
import type { Component } from '../../core/base/protocol/control-plane.ts';
import type { NodeDetails } from '../../core/base/protocol/inspection.ts';
import { clusterOf, reachableNode, reachableNodes, type Cluster } from '../cluster/cluster.ts';
import { busyAgentTimeoutMs } from '../cluster/inspect.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import { diagnose } from './diagnose.ts';
import { withAdvice, type ReportedFinding } from './finding.ts';
import { inspectForDiagnosis } from './inspect.ts';
import type { DiagnosisResult } from './offered-remedies.ts';
import { findExpiredLogin, findKubeconfigProblem } from './own-kubeconfig.ts';
import { isRule } from './parts.ts';
import { withRemedies } from './suggest-remedies.ts';

type ExamineInput = CommandInput<
  ClusterAccessFlags & { readonly dead: readonly string[]; readonly fix?: boolean; readonly ssh?: readonly string[] }
>;

/** @param earlierCluster the previous inspection of this run. */
export async function inspectAndDiagnose(
  input: ExamineInput,
  earlierCluster: Cluster | undefined,
): Promise<DiagnosisResult> {
  const declaredDead = input.flags.dead;
  const cluster = withoutEndedLoops(withEarlierCorruption(await inspect(input), earlierCluster), earlierCluster);
  const unknownNames = declaredDead.filter((name) => !isKnownNodeOrMember(name, cluster));
  // Reject unknown `--dead` names on the first inspection. After that, a remedy may have removed the named member, so
  // reject only a member that still exists: its node has answered late, under another name.
  for (const name of unknownNames) {
    if (earlierCluster === undefined || cluster.members.some((member) => member.name === name)) {
      getNodeByName(await input.open(), name);
    }
  }
  const deadNodes = declaredDead.filter((name) => !unknownNames.includes(name));
  const inspection = clusterOf({
    ...cluster,
    deadNodes,
    expiredLogin: await findExpiredLogin(cluster, input.flags, input.context),
  });
  const { findings } = diagnose(inspection).diagnosis;
  return { inspection, findings: findings.map((finding) => withRemedies(finding, inspection)) };
}

async function inspect({ flags, context, open }: ExamineInput): Promise<Cluster> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  if (connection.unsupported !== undefined) throw connection.unsupported;
  if (connection.nodes.length === 0) {
    throw new Failure({
      reason: 'no-control-plane-nodes',
      what: 'Kubernetes lists no control-plane nodes in this cluster',
      next: advise`in a managed cluster the provider runs etcd, so this plugin cannot be used; otherwise label the nodes that run etcd with node-role.kubernetes.io/control-plane`,
    });
  }
  progress.wait(`checking ${connection.nodes.length} ${connection.nodes.length === 1 ? 'node' : 'nodes'}`);
  const cluster = await inspectForDiagnosis(connection, {
    signal,
    progress,
    dead: flags.dead,
    retriesConnecting: flags.fix === true,
  });
  const isOnNode = connection.fromNode !== undefined;
  return {
    ...cluster,
    ownKubeconfig: await findKubeconfigProblem(cluster, { flags, context, isOnNode, route: connection.route }),
  };
}

/**
 * Whether `name` is a known node or member. Member names are accepted because a member that died before the agents were
 * installed has no known node.
 */
function isKnownNodeOrMember(name: string, cluster: Cluster): boolean {
  const membersWithoutNode = cluster.members.filter(({ node }) => node === undefined);
  return [...cluster.nodes, ...membersWithoutNode].some((candidate) => candidate.name === name);
}

/**
 * Carries over the earlier count of corrupt values, because agents check for them only during an outage, which a remedy
 * may have ended. Applies only to members whose cluster and member IDs are unchanged: a rejoin or a restore changes the
 * IDs along with the data.
 */
export function withEarlierCorruption(cluster: Cluster, earlierCluster: Cluster | undefined): Cluster {
  const nodes = cluster.nodes.map((node) => {
    const { data } = node;
    const earlierData = earlierCluster?.nodes.find(({ name }) => name === node.name)?.data?.own;
    if (data?.own === undefined || earlierData?.alteredCount === undefined) return node;
    const hasSameData = earlierData.clusterId === data.own.clusterId && earlierData.memberId === data.own.memberId;
    return hasSameData
      ? { ...node, data: { ...data, own: { alteredCount: earlierData.alteredCount, ...data.own } } }
      : node;
  });
  return clusterOf({ ...cluster, nodes });
}

/**
 * Drops the restart loops of the components that need etcd, if this run has seen the quorum return. Their agent can't
 * tell that they exited for lack of a quorum. A component that exits again has another start time, and is reported.
 */
export function withoutEndedLoops(cluster: Cluster, earlierCluster: Cluster | undefined): Cluster {
  if (earlierCluster === undefined || cluster.quorum !== 'kept') return cluster;
  const nodes = cluster.nodes.map((node) => {
    const { controlPlane } = node;
    const earlierComponents = reachableNode(earlierCluster, node.name)?.controlPlane?.components;
    const hasEnded = ({ name, role, state, startedAt, restartLoop }: Component) => {
      const earlier = earlierComponents?.find((component) => component.name === name);
      const wasDropped = earlier !== undefined && earlier.startedAt === startedAt && earlier.restartLoop === undefined;
      const isExplained = role.startsWith('kube-') && ['itself', 'probe'].includes(restartLoop?.endedBy ?? '');
      return isExplained && state !== 'exiting' && (earlierCluster.quorum !== 'kept' || wasDropped);
    };
    if (controlPlane?.components.some(hasEnded) !== true) return node;
    const components = controlPlane.components.map((component) =>
      hasEnded(component) ? { ...component, restartLoop: undefined, lastLines: undefined } : component,
    );
    return { ...node, controlPlane: { ...controlPlane, components } };
  });
  return clusterOf({ ...cluster, nodes });
}

// Inspecting and planning take seconds. If the cluster changes meanwhile, their results can disagree, so we diagnose
// again.

const maxInspections = 3;
/**
 * A short timeout for checking whether a node has recovered. A recovered node answers at once, while one without a
 * quorum would keep us waiting.
 */
const recoveredNodeTimeoutMs = 700;

interface Observer {
  /** Inspects, diagnoses, and checks the advice with the planners. */
  readonly rediagnose: () => Promise<DiagnosisResult>;
  readonly changedNodes: (previousResult: DiagnosisResult) => Promise<readonly string[]>;
}

/**
 * Diagnoses again until a result has no problems, or the cluster didn't change during the diagnosis. Otherwise, marks
 * the findings that may be outdated.
 */
export async function diagnoseUntilStable(
  firstResult: DiagnosisResult,
  { rediagnose, changedNodes }: Observer,
): Promise<DiagnosisResult> {
  for (let inspectionCount = 1, result = firstResult; ; inspectionCount += 1, result = await rediagnose()) {
    const { inspection, findings } = result;
    if (findings.every(({ severity }) => severity === 'info')) return result;
    const changedNodeNames = await changedNodes(result);
    if (changedNodeNames.length === 0 && !findings.some(isContradicted)) return result;
    if (inspectionCount === maxInspections) {
      return { inspection, findings: findings.map((finding) => markIfOutdated(finding, changedNodeNames)) };
    }
  }
}

/** The nodes on which etcd, the API server or kubeadm has started or stopped working. */
export async function findChangedNodes(
  { inspection, findings }: DiagnosisResult,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<string[]> {
  const timeoutMs = findings.some(({ refusals }) => refusals !== undefined)
    ? busyAgentTimeoutMs
    : recoveredNodeTimeoutMs;
  const request = { ...inspectionApi.details.request(), timeoutMs };
  const checks = connection.nodes.map(async (node) => {
    const earlierNode = reachableNodes(inspection).find(({ name }) => name === node.name);
    if (earlierNode === undefined) return [];
    const currentDetails = await catchFailure(askAgent(connection, node, request, signal));
    return currentDetails instanceof Failure ||
      healthFingerprint(currentDetails) === healthFingerprint(earlierNode.details)
      ? []
      : [node.name];
  });
  return (await Promise.all(checks)).flat();
}

function healthFingerprint({ member, apiServer, kubeadm }: NodeDetails): string {
  return [(member?.status.leader ?? '0') !== '0', apiServer?.state === 'ready', kubeadm !== undefined].join();
}

function isAboutQuorum({ rule }: Pick<ReportedFinding, 'rule'>): boolean {
  return isRule(rule, 'quorum-lost', 'quorum-unseen', 'quorum-unknown');
}

/**
 * Whether a quorum finding is contradicted by the `recover` planner, which saw a quorum. The quorum may have returned
 * after the inspection.
 */
function isContradicted({ rule, refusals = [] }: ReportedFinding): boolean {
  return (
    isAboutQuorum({ rule }) && refusals.some(({ args, reason }) => args[0] === 'recover' && reason === 'quorum-exists')
  );
}

/**
 * Adds a caution to a finding that may no longer be true. Drops advice to rebuild the cluster, but keeps advice about
 * causes, which the user needs if a component is crash-looping.
 */
function markIfOutdated(finding: ReportedFinding, changedNodeNames: readonly string[]): ReportedFinding {
  const isQuorumFinding = isAboutQuorum(finding);
  if (
    finding.severity === 'info' ||
    (!isQuorumFinding && !finding.where.some((node) => changedNodeNames.includes(node)))
  ) {
    return finding;
  }
  const { refusals = [], ...rest } = finding;
  const evidence = [
    ...finding.evidence.filter((line) => !refusals.some((refusal) => refusal.evidence === line)),
    `this may no longer be true: the cluster changed during each of ${maxInspections} inspections`,
  ];
  const cautions = [...(finding.cautions ?? []), ...evidence.slice(-1)];
  if (!isQuorumFinding) return { ...rest, evidence, cautions };
  return withAdvice({ ...rest, evidence, cautions, remedies: [] }, [
    ...finding.where.map((node) => ({ args: ['logs', node, '--tail', '30'] })),
    { note: 'in half a minute', args: ['doctor'] },
  ]);
}
