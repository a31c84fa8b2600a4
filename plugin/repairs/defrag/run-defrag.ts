import { joinAdvice, type Message } from '../../../core/advice.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { revisionHistory, maintenancePath, type RevisionHistory } from '../../../core/protocol/maintenance.ts';
import { clusterOfInspection } from '../../cluster/cluster.ts';
import { deriveClusterFacts } from '../../cluster/facts.ts';
import { findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { inspectNodes, busyAgentTimeoutMs } from '../../cluster/inspect-nodes.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { formatSize } from '../../report/units.ts';
import { nothingToDefragmentText } from './defrag-advice.ts';
import { planDefrag, type DefragMember, type DefragPlan } from './plan-defrag.ts';

export interface DefragFlags extends PlanFlags {
  readonly output?: string;
}

/** `defrag`: inspects the members, shows the plan, asks for confirmation and runs it. */
export async function runDefrag({
  nodes: named,
  flags,
  context,
  open,
}: CommandInput<DefragFlags> & { readonly nodes: readonly string[] }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const inspection = await inspectNodes(connection, signal, { reachWithinMs: busyAgentTimeoutMs });
  progress.end();
  const planned = planDefrag({
    id: newOperationId('defrag'),
    now: new Date(),
    by: defaultAccessFileOwner(),
    inspection,
    named,
  });
  if (planned === undefined) {
    const { answering } = deriveClusterFacts(inspection);
    const voters = answering.filter(({ details }) => details.member?.status.learner !== true);
    const nothing = nothingToDefragmentText(
      await historyIfKnown(connection, signal),
      voters.map(({ name }) => name),
    );
    terminal.print(
      format === 'table' ? `${nothing}\n` : formatValue({ outcome: 'nothing-to-do', defragmented: [] }, format),
    );
    return exitCode.done;
  }
  const { plan } = planned;
  const cluster = clusterOfInspection(inspection);
  return await confirmAndRun({ connection, plan, cluster, context, format, flags, lines: planLines(planned) });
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
