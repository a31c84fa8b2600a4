import { type Message, inLines, joinAdvice } from '../../../core/advice.ts';
import { Failure, advise } from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import { revisionHistory, maintenancePath, type RevisionHistory } from '../../../core/protocol/maintenance.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import { findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { type Propose, proposing, type Sources, type Draft } from '../../operation/propose.ts';
import { renderTable } from '../../report/table.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { nothingToDefragmentText } from './defrag-advice.ts';
import { planDefrag, unreachedMemberWarnings, type DefragMember, type DefragPlan } from './plan-defrag.ts';

export interface DefragRequest {
  /** Nodes to defragment regardless of the gain. Default: all where it is worthwhile. */
  readonly nodes?: readonly string[];
}

/** `defrag`: frees unused space, one member at a time. */
export const proposeDefrag: Propose<DefragRequest> = proposing(draftDefrag);

async function draftDefrag({ nodes: named = [] }: DefragRequest, sources: Sources): Promise<Draft> {
  const { signal } = sources;
  const connection = await connectToInspect(sources);
  const inspection = await inspect(connection, healthFacts, sources);
  const planned = planDefrag({ ...newPlanOrigin('defrag', connection), inspection, named });
  if (planned === undefined) {
    const { answering } = inspection;
    const voters = answering.filter(({ details }) => details.member?.status.learner !== true);
    const nothing = nothingToDefragmentText(
      await historyIfKnown(connection, signal),
      voters.map(({ name }) => name),
    );
    return nothingToDo(inLines([nothing, ...unreachedMemberWarnings(inspection), '']), { defragmented: [] });
  }
  const { plan } = planned;
  return { is: 'operation', connection, plan, cluster: inspection, lines: planLines(planned) };
}

async function historyIfKnown(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<RevisionHistory | undefined> {
  try {
    const node = await findWritableMemberNode(connection, signal);
    return await askAgent(connection, node, { target: maintenancePath.history, schema: revisionHistory }, signal);
  } catch (thrown) {
    signal.throwIfAborted();
    if (thrown instanceof Failure) return undefined;
    throw thrown;
  }
}

function planLines({ plan, members, alarmed, warnings }: DefragPlan): Message {
  const columns = [
    { header: 'node', cell: ({ node }: DefragMember) => node },
    { header: 'db size', cell: ({ sizeBytes }: DefragMember) => formatSize(sizeBytes) },
    { header: 'in use', cell: ({ inUseBytes }: DefragMember) => formatSize(inUseBytes) },
    { header: 'role', cell: ({ leads }: DefragMember) => (leads ? 'leader' : '') },
  ];
  const { name } = plan.cluster;
  const title =
    members.length === 1
      ? `Defragment the member on ${members[0]?.node ?? ''} of ${name}`
      : `Defragment ${members.length} members of ${name}, one at a time`;
  return joinAdvice(
    [
      title,
      `  during its turn, each member and its API server are unavailable: a few seconds per GiB in use`,
      ...(alarmed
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
