import { type Message, inLines, joinAdvice } from '../../../core/base/errors/advice.ts';
import { maintenanceApi } from '../../../core/api/routes/maintenance.ts';
import { Failure, advise } from '../../../core/base/errors/failure.ts';
import { formatSize } from '../../../core/base/files/format-size.ts';
import type { RevisionHistory } from '../../../core/base/protocol/maintenance.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import { findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { surveyMembers } from '../../connect/endpoints/survey-members.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { type Propose, defineRepair, type RepairSources, type Draft } from '../../operation/propose.ts';
import { renderTable } from '../../report/table.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { nothingToDefragmentText } from './defrag-advice.ts';
import { planDefrag, unreachedMemberWarnings, type DefragMember, type DefragPlan } from './plan-defrag.ts';

export interface DefragRequest {
  /** Nodes to defragment regardless of the gain. Default: all where it is worthwhile. */
  readonly nodes?: readonly string[];
  /** See `DefragPlanInput`. */
  readonly needsKnownQuorum?: boolean;
}

/** `defrag`: frees unused space, one member at a time. */
export const proposeDefrag: Propose<DefragRequest> = defineRepair(draftDefrag);

async function draftDefrag(request: DefragRequest, sources: RepairSources): Promise<Draft> {
  const { nodes: requestedNodes = [], needsKnownQuorum } = request;
  const { signal } = sources;
  const connection = await connectToInspect(sources);
  const inspection = await inspect(connection, healthFacts, sources);
  const otherMembers = await surveyUnreachedMembers(connection, inspection);
  const origin = newPlanOrigin('defrag', connection);
  const defragPlan = planDefrag({ ...origin, inspection, requestedNodes, otherMembers, needsKnownQuorum });
  if (defragPlan === undefined) {
    const { respondingNodes } = inspection;
    const voters = respondingNodes.filter(({ details }) => details.member?.status.learner !== true);
    const explanation = nothingToDefragmentText(
      await tryFetchRevisionHistory(connection, signal),
      voters.map(({ name }) => name),
    );
    return nothingToDo(inLines([explanation, ...unreachedMemberWarnings(inspection), '']), { defragmented: [] });
  }
  const { plan } = defragPlan;
  // The steps wait only for the given members, and another may stop at any time before a pause.
  const reinspect = otherMembers && (() => draftDefrag(request, sources));
  return { is: 'operation', connection, plan, cluster: inspection, lines: formatDefragPlan(defragPlan), reinspect };
}

async function surveyUnreachedMembers({ endpoints }: ClusterConnection, { members, quorum }: Cluster) {
  const unreachedIds = members.flatMap(({ id, isUnreached }) => (isUnreached === true ? id : []));
  if (endpoints === undefined || unreachedIds.length === 0 || quorum !== 'kept') return undefined;
  using connections = new DisposableStack();
  return (await surveyMembers(endpoints, connections)).members.filter(({ id }) => unreachedIds.includes(id));
}

async function tryFetchRevisionHistory(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<RevisionHistory | undefined> {
  try {
    const node = await findWritableMemberNode(connection, signal);
    return await askAgent(connection, node, maintenanceApi.history.request(), signal);
  } catch (error) {
    signal.throwIfAborted();
    if (error instanceof Failure) return undefined;
    throw error;
  }
}

function formatDefragPlan({ plan, members, hasNoSpaceAlarm, warnings }: DefragPlan): Message {
  const columns = [
    { header: 'node', cell: ({ node }: DefragMember) => node },
    { header: 'db size', cell: ({ sizeBytes }: DefragMember) => formatSize(sizeBytes) },
    { header: 'in use', cell: ({ inUseBytes }: DefragMember) => formatSize(inUseBytes) },
    { header: 'role', cell: ({ isLeader }: DefragMember) => (isLeader ? 'leader' : '') },
  ];
  const { name } = plan.cluster;
  const title =
    members.length === 1
      ? `Defragment the member on ${members[0]?.node ?? ''} of ${name}`
      : `Defragment ${members.length} members of ${name}, one at a time`;
  return joinAdvice(
    [
      title,
      `  ${members.length === 1 ? 'meanwhile, the' : 'during its turn, each'} member and its API server are unavailable: a few seconds per GiB in use`,
      ...(hasNoSpaceAlarm
        ? [
            '  alarm NOSPACE: history is removed first, and the alarm cleared at the end, so that the cluster accepts writes again',
          ]
        : []),
      ...warnings.map((warning) => advise`  warning: ${warning}`),
      '',
      ...renderTable(columns, members).map((line) => `  ${line}`),
      '',
      ...renderPhaseTable(plan).map((line) => `  ${line}`),
      '',
    ].map((line) => advise`${line}\n`),
    '',
  );
}
