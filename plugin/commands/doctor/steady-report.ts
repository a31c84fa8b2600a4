/** Inspecting and planning take seconds. If the cluster changes meanwhile, they contradict each other. */
import { Failure, catchFailure } from '../../../core/failure.ts';
import { nodeDetails, nodeDetailsPath, type NodeDetails } from '../../../core/protocol/inspection.ts';
import { reachableNodes } from '../../cluster/cluster.ts';
import { busyAgentTimeoutMs } from '../../cluster/inspect.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { withAdvice, type ReportedFinding } from '../../diagnosis/finding.ts';
import type { DiagnosisResult } from './diagnosis-result.ts';

const mostLooks = 3;
/** A node that has recovered answers at once. One without a quorum would make us wait for its timeouts again. */
const recoveredWithinMs = 700;

interface Observer {
  /** Inspects, diagnoses, and checks the advice with the planners. */
  readonly look: () => Promise<DiagnosisResult>;
  readonly changedNodes: (since: DiagnosisResult) => Promise<readonly string[]>;
}

/** Looks again until a result has no problems, or still holds at its end. Otherwise, marks what is in doubt. */
export async function steadyReport(first: DiagnosisResult, { look, changedNodes }: Observer): Promise<DiagnosisResult> {
  for (let looks = 1, result = first; ; looks += 1, result = await look()) {
    const { inspection, findings } = result;
    if (findings.every(({ severity }) => severity === 'info')) return result;
    const changed = await changedNodes(result);
    if (changed.length === 0 && !findings.some(isContradicted)) return result;
    if (looks === mostLooks) return { inspection, findings: findings.map((each) => markIfOutdated(each, changed)) };
  }
}

/** The nodes on which etcd, the API server or kubeadm has started or stopped working. */
export async function findChangedNodes(
  { inspection, findings }: DiagnosisResult,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<string[]> {
  const withinMs = findings.some(({ refusals }) => refusals !== undefined) ? busyAgentTimeoutMs : recoveredWithinMs;
  const request = { target: nodeDetailsPath, schema: nodeDetails, withinMs };
  const changed = connection.nodes.map(async (node) => {
    const before = reachableNodes(inspection).find(({ name }) => name === node.name);
    if (before === undefined) return [];
    const now = await catchFailure(askAgent(connection, node, request, signal));
    return now instanceof Failure || summaryOf(now) === summaryOf(before.details) ? [] : [node.name];
  });
  return (await Promise.all(changed)).flat();
}

function summaryOf({ member, apiServer, kubeadm }: NodeDetails): string {
  return [(member?.status.leader ?? '0') !== '0', apiServer?.state === 'ready', kubeadm !== undefined].join();
}

/** The quorum may have come back only while the recovery was planned. */
function isContradicted({ rule, refusals = [] }: ReportedFinding): boolean {
  return (
    rule.startsWith('quorum-') &&
    refusals.some(({ args, reason }) => args[0] === 'recover' && reason === 'quorum-exists')
  );
}

/** Keeps the advice about causes, which is what a crash loop needs, but not the advice to rebuild the cluster. */
function markIfOutdated(finding: ReportedFinding, changed: readonly string[]): ReportedFinding {
  const isOfQuorum = finding.rule.startsWith('quorum-');
  if (finding.severity === 'info' || (!isOfQuorum && !finding.where.some((node) => changed.includes(node))))
    return finding;
  const { refusals = [], ...rest } = finding;
  const evidence = [
    ...finding.evidence.filter((line) => !refusals.some((refusal) => refusal.evidence === line)),
    `this may no longer be true: the cluster changed during each of ${mostLooks} inspections`,
  ];
  if (!isOfQuorum) return { ...rest, evidence };
  return withAdvice({ ...rest, evidence, remedies: [] }, [
    ...finding.where.map((node) => ({ args: ['logs', node, '--tail', '30'] })),
    { note: 'check again in half a minute', args: ['doctor'] },
  ]);
}
