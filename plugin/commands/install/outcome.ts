/** The final report of `install`, through the API server or over SSH. */
import { inLines } from '../../../core/base/errors/advice.ts';
import { advise, type Failure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import type { AgentReport } from '../../../core/base/protocol/messages.ts';
import { buildOrderText } from '../../../core/base/versions/upgrade-advice.ts';
import { compareBuilds, programBuild } from '../../../core/base/versions/version.ts';
import { describeBrokenLinks, findBrokenLinks } from '../../cluster/agent-links.ts';
import { isAgentReport } from '../../cluster/inspect-cluster.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import { formatAccessFileNotes } from '../../deliver/closed-ports.ts';
import type { EnrollmentResult } from '../../deliver/enroll/enroll-and-save.ts';
import type { AgentRolloutStatus } from '../../deliver/wait-for-agents.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import type { Terminal } from '../../report/terminal.ts';
import { isOlderThanPlugin } from '../../deliver/not-upgraded.ts';

/** @returns whether every agent responds and is reachable without the API server. */
export async function printInstallResult(
  { terminal, signal }: { readonly terminal: Terminal; readonly signal: AbortSignal },
  outcome: {
    readonly clusterName: string;
    readonly agents: AgentRolloutStatus;
    readonly access: EnrollmentResult /** The nodes whose port doesn't answer from this machine. */;
    readonly closedPortNodes: readonly string[];
    /** Set if another tool has deployed the agents, and so chooses their version. */
    readonly isDeclared?: boolean;
  },
): Promise<boolean> {
  const { clusterName, access } = outcome;
  const { connection, reports } = outcome.agents;
  // Don't report a closed port if the agent doesn't answer by any route.
  const closedPortNodes = outcome.closedPortNodes.filter(
    (node) => !connection.nodes.some(({ name }) => name === node) || isAgentReport(reports.get(node)),
  );
  const respondingNodes = connection.nodes.filter((node) => isAgentReport(reports.get(node.name)));
  terminal.print(`${clusterName}: ${respondingNodes.length} of ${connection.nodes.length} agents answer\n\n`);
  for (const line of renderNodeTable(connection, reports)) terminal.print(`${line}\n`);
  for (const [node, report] of reports) {
    if (isAgentReport(report)) {
      for (const warning of buildMismatchWarnings(report, outcome.isDeclared)) {
        if (isOlderThanPlugin(report)) terminal.doubt(`${node}: ${warning}`);
        else terminal.note(`${node}: ${warning}`);
      }
      for (const warning of report.warnings ?? []) terminal.note(`warning: ${node}: ${warning}`);
    }
  }
  for (const [node, { what, why, advice: next }] of access.failures) {
    terminal.doubt(
      advise`${node}: cannot be reached without the API server: ${formatFailureSummary({ what, why })}${next === undefined ? '' : advise`\n  next  ${next}`}`,
    );
  }
  const linkedNodes = respondingNodes.map(({ name }) => name).filter((name) => !access.failures.has(name));
  using progress = new Progress(terminal, 'checking that the agents reach each other');
  const brokenLinks = describeBrokenLinks(await findBrokenLinks(connection, linkedNodes, signal));
  progress.end();
  if (brokenLinks !== undefined) {
    const { what, evidence, next } = brokenLinks;
    terminal.doubt(advise`${[what, ...evidence].join('\n  ')}\n  next  ${next}`);
  }
  terminal.note(advise`\n${inLines(formatAccessFileNotes(access.file, access.wasWritten, closedPortNodes))}`);
  terminal.note(
    'Anyone who has it, or can exec into pods in the namespace kubectl-etcd, is root on the control plane.',
  );
  return respondingNodes.length === connection.nodes.length && access.failures.size === 0;
}

function buildMismatchWarnings({ build, version, openOperation }: AgentReport, isDeclared = false): string[] {
  const buildOrder = compareBuilds(build ?? version, programBuild);
  if (buildOrder === 'same') return [];
  if (isDeclared) {
    return [
      `the agent is ${buildOrderText[buildOrder]} this plugin; deploy the chart or manifests of the plugin's release`,
    ];
  }
  const advice =
    openOperation === undefined
      ? "if you use --image, give each build's image a new tag"
      : `it isn't replaced while operation ${openOperation.id} is open, so install again afterwards`;
  return [`the agent is still ${buildOrderText[buildOrder]} this plugin; ${advice}`];
}

function renderNodeTable(connection: ClusterConnection, reports: AgentRolloutStatus['reports']): string[] {
  return renderTable<ClusterNodeInfo>(
    [
      { header: 'NODE', cell: ({ name }) => name },
      { header: 'AGENT', cell: (node) => agentCell(node, reports.get(node.name)) },
      { header: 'ETCD', cell: ({ name }) => etcdCell(reports.get(name)) },
    ],
    connection.nodes,
  );
}

function agentCell(node: ClusterNodeInfo, report: AgentReport | Failure | undefined): string {
  if (isAgentReport(report)) return report.build ?? report.version;
  const { agent } = node;
  if (agent === undefined) return 'no pod';
  // The pod's status explains more than a connection error does.
  if (agent.reason !== undefined) return agent.reason;
  return report === undefined ? 'still from an earlier installation' : formatFailureSummary(report);
}

function etcdCell(report: AgentReport | Failure | undefined): string {
  if (!isAgentReport(report)) return '';
  if (report.etcd !== undefined) return `${report.etcd.name}, ${report.etcd.host}, ${report.etcd.source}`;
  if (report.noEtcd?.reason === 'etcd-external') return 'external';
  return report.noEtcd === undefined ? '' : formatFailureSummary(report.noEtcd);
}
