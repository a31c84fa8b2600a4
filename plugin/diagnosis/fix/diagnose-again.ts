/** The diagnoses that `doctor --fix` acts on: one of a cluster that has settled, and another just before a repair. */
import { setTimeout as sleep } from 'node:timers/promises';
import { isEmptyCopy } from '../../../core/cluster/view/compare-data.ts';
import { listMemberDataCopies } from '../../../core/cluster/view/hazards.ts';
import { Failure, catchFailure, refusalFailure, isOneOf } from '../../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { type Cluster, reachableNode, reachableNodes } from '../../cluster/cluster.ts';
import { canCompareHash } from '../../cluster/data-differences.ts';
import { findGaps } from '../../cluster/whole.ts';
import type { RuleName } from '../parts.ts';
import { isSameRepair, type Remedy } from '../remedy.ts';
import { weighRemedy } from '../weigh-remedy.ts';
import type { Effect } from '../../safety/effects.ts';
import { runnableRemedies, type DiagnosisResult } from '../offered-remedies.ts';

export interface Inspector {
  readonly inspectAndDiagnose: () => Promise<DiagnosisResult>;
  readonly context: { readonly signal: AbortSignal };
}

/** Findings that go away on their own while members start, elect a leader or catch up. */
const transientRules = new Set<RuleName>([
  'no-leader',
  'reads-unconfirmed',
  'member-lists-differ',
  'member-cut-off',
  'peers-unreachable',
  'writes-unconfirmed',
  'data-unread',
]);
/** A repair restarts components and agents, which cuts off the requests that are under way. */
const interruptedCheckRules = new Set<RuleName>(['backups-unsearched', 'check-incomplete']);
const componentStartTimeoutMs = 45_000;
const settleTimeoutMs = 12_000;
/**
 * Inspect an unsettled cluster at least this many times. On a busy machine, one inspection can use up
 * `settleTimeoutMs`.
 */
const minInspections = 3;

/**
 * Waits for members and agents that are starting, so that a slow start isn't taken for a failure.
 * @param beforeRemedy the cluster as it was before the last remedy, if one has run.
 */
export async function diagnoseWhenSettled(inspector: Inspector, beforeRemedy?: Cluster): Promise<DiagnosisResult> {
  const { signal } = inspector.context;
  const isAfterRemedy = beforeRemedy !== undefined;
  const deadlineMs = performance.now() + settleTimeoutMs;
  for (let inspectionCount = 1; ; inspectionCount += 1) {
    const diagnosis = await (isAfterRemedy ? diagnoseWhenPermitted(inspector) : inspector.inspectAndDiagnose());
    const isStarting = diagnosis.inspection.nodes.some(({ details }) => {
      if (details === undefined || details.member !== undefined || details.process?.state !== 'running') return false;
      return Date.parse(details.answeredAt) - Date.parse(details.process.startedAt ?? '') < settleTimeoutMs;
    });
    const isQuorumLost = diagnosis.findings.some(({ rule }) => rule === 'quorum-lost');
    const isChanging =
      (isStarting && !isQuorumLost) ||
      (isAfterRemedy && hasAgentGoneSilent(beforeRemedy, diagnosis.inspection)) ||
      diagnosis.findings.some(
        ({ rule }) => transientRules.has(rule) || (isAfterRemedy && interruptedCheckRules.has(rule)),
      );
    // A new pod or an API server takes longer to start than a member.
    const isComponentStarting =
      (diagnosis.findings.some(({ rule }) => rule === 'component-starting') ||
        (isAfterRemedy && isComponentReturning(diagnosis.inspection))) &&
      runnableRemedies(diagnosis.findings).every((remedy) => remedy.kind === 'start');
    if (isComponentStarting && performance.now() < deadlineMs + componentStartTimeoutMs) {
      await sleep(1_000, undefined, { signal });
    } else if (!isChanging || (performance.now() > deadlineMs && inspectionCount >= minInspections)) return diagnosis;
    await sleep(500, undefined, { signal });
  }
}

/** Such an agent may only be restarting: its pod holds back an update until the operation has ended. */
function hasAgentGoneSilent(earlierCluster: Cluster, { nodes }: Cluster): boolean {
  return nodes.some(({ name, details }) => details === undefined && reachableNode(earlierCluster, name) !== undefined);
}

/** doctor doesn't report a controller that is restarting, but the cluster isn't whole until it is back. */
function isComponentReturning(cluster: Cluster): boolean {
  return findGaps(cluster, []).some(({ kind, mayClose }) => kind === 'component' && mayClose === true);
}

/**
 * Diagnoses the cluster, retrying while access is denied. An API server that has just restarted answers 403 until it
 * has loaded its roles.
 */
async function diagnoseWhenPermitted({ inspectAndDiagnose, context: { signal } }: Inspector): Promise<DiagnosisResult> {
  return await pollUntil({ timeoutMs: settleTimeoutMs, intervalMs: 500, signal }, async (hasTimedOut) => {
    const diagnosis = await catchFailure(inspectAndDiagnose());
    if (!(diagnosis instanceof Failure)) return diagnosis;
    if (!isOneOf(diagnosis.reason, 'forbidden', 'api-starting') || hasTimedOut()) throw diagnosis;
    return keepPolling;
  });
}

/**
 * Diagnoses again, and throws if the remedy is no longer the right one. A member may have come back or lost its data
 * while we fetched a backup or waited for confirmation.
 */
export async function assertStillBest(
  remedy: Remedy,
  effects: readonly Effect[],
  earlierCluster: Cluster,
  inspector: Inspector,
): Promise<void> {
  for (let inspectionCount = 1; ; inspectionCount += 1) {
    const diagnosis = await diagnoseWhenPermitted(inspector);
    const newData = describeNewData(earlierCluster, diagnosis.inspection);
    const change = newData ?? describeChange(remedy, effects, diagnosis);
    if (change === undefined) return;
    const missingAnswer = findMissingAnswer(remedy, earlierCluster, diagnosis.inspection);
    // A late answer can explain a missing finding, but not new data.
    if (newData !== undefined || missingAnswer === undefined) {
      throw refusalFailure({
        reason: 'cluster-changed',
        what: 'the cluster has changed since it was diagnosed',
        why: change,
      });
    }
    if (inspectionCount === minInspections) throw missingAnswer;
  }
}

function describeNewData(earlierCluster: Cluster, inspection: Cluster): string | undefined {
  const nodesWithData = (cluster: Cluster) =>
    listMemberDataCopies(cluster.view).flatMap((copy) => (isEmptyCopy(copy) ? [] : copy.node));
  const nodesWithNewData = nodesWithData(inspection).filter((node) => !nodesWithData(earlierCluster).includes(node));
  return nodesWithNewData.length > 0 ? `there is data on ${nodesWithNewData.join(', ')} now` : undefined;
}

/** Why the remedy is no longer the right one. Undefined if it still is. */
function describeChange(
  remedy: Remedy,
  effects: readonly Effect[],
  { findings, inspection }: DiagnosisResult,
): string | undefined {
  const proposals = runnableRemedies(findings).flatMap((candidate) =>
    isSameRepair(candidate, remedy) ? (weighRemedy(candidate, effects, inspection) ?? []) : [],
  );
  if (proposals.some(({ loses }) => loses === undefined || remedy.loses !== undefined)) return undefined;
  if (proposals[0] !== undefined) return `the repair would now lose ${proposals[0].loses ?? ''}`;
  const problem = findings.find(({ severity }) => severity !== 'info');
  return problem === undefined ? 'the problem is gone' : `the first problem is now that ${problem.what}`;
}

/** A finding also disappears if the answer that it rests on is missing. That doesn't show that anything has changed. */
function findMissingAnswer(remedy: Remedy, earlierCluster: Cluster, cluster: Cluster): Failure | undefined {
  const createFailure = (node: string, why: string) =>
    refusalFailure({ reason: 'agent-silent', node, what: 'cannot confirm that the repair is still needed', why });
  const silentNode = reachableNodes(earlierCluster).find(({ name }) => reachableNode(cluster, name) === undefined);
  if (silentNode !== undefined) return createFailure(silentNode.name, 'the agent does not answer');
  return remedy.kind === 'rejoin' &&
    canCompareHash(remedy.node, earlierCluster) &&
    !canCompareHash(remedy.node, cluster)
    ? createFailure(remedy.node, "its data could not be compared with the other members' again")
    : undefined;
}
