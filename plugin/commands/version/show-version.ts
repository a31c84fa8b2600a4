import { joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import { upgradePluginAdvice } from '../../../core/base/versions/upgrade-advice.ts';
import { compareBuilds, programBuild, type BuildOrder, programVersion } from '../../../core/base/versions/version.ts';
import { inspectCluster, localMemberOfAgent, memberListOf } from '../../cluster/inspect-cluster.ts';
import { mapMembersToNodes } from '../../cluster/member-nodes.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent } from '../../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandInput } from '../../connect/context.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { once } from '../../../core/base/async/once.ts';

interface NodeVersions {
  readonly node: string;
  readonly agent: string | null;
  /** The agent's build. Older agents don't report a build, so this is then just their version. */
  readonly build: string | null;
  /** How the agent's build compares with the plugin's, such as older or newer. */
  readonly compared: BuildOrder | null;
  readonly etcd: string | null;
  /** Why a version is not known. */
  readonly problem: string | null;
}

/** Prints the plugin's version, and each node's agent and etcd versions. */
export async function showVersion(
  options: CommandInput<ClusterAccessFlags & { readonly client?: boolean; readonly output?: string }>,
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const open = once(options.open);
  let nodes: readonly NodeVersions[] | undefined;
  try {
    if (flags.client !== true) nodes = await fetchNodeVersions({ context, open });
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'no-kubeconfig') throw error;
    // Replace the usual advice, which assumes an outage. This user has probably just installed the plugin.
    const { reason, what, exit } = error;
    const advice = "add --kubeconfig FILE for a cluster's versions, or --client for only the plugin's";
    throw new Failure({ reason, what, exit, next: advice, cause: error });
  } finally {
    // The plugin's version is printed even if the cluster is unreachable.
    terminal.print(formatVersions(nodes, format, terminal.widthColumns));
  }
  const advice = await adviceFor(nodes ?? [], { ...options, open });
  if (advice !== undefined) terminal.note(advise`\n${advice}`);
  return advice === undefined ? exitCode.done : exitCode.degraded;
}

async function adviceFor(
  nodes: readonly NodeVersions[],
  input: CommandInput<ClusterAccessFlags>,
): Promise<Message | undefined> {
  const buildComparisons = new Set(nodes.map(({ compared }) => compared));
  if (buildComparisons.has('newer')) return upgradePluginAdvice;
  const outdated = nodes.flatMap(({ node, compared }) =>
    compared === 'older' || compared === 'different' ? node : [],
  );
  if (outdated.length > 0) {
    const { findUpgradeSteps } = await import('../../command-line/offer-upgrade.ts');
    return joinAdvice(await findUpgradeSteps(await input.open(), outdated, input));
  }
  if (nodes.some(({ agent }) => agent !== programVersion)) {
    return advise`to install missing agents and update the others to this version: $ kubectl etcd install`;
  }
  // An agent that doesn't answer can pass the version check above, because its version is then read from its pod's
  // label.
  return buildComparisons.has(null) ? advise`to see why an agent does not answer: $ kubectl etcd doctor` : undefined;
}

function formatVersions(
  nodes: readonly NodeVersions[] | undefined,
  format: 'table' | 'json' | 'yaml',
  widthColumns: number | undefined,
): string {
  if (format !== 'table') return formatValue({ plugin: programVersion, build: programBuild, nodes }, format);
  const table = nodes === undefined ? [] : ['', ...versionTable(nodes, widthColumns)];
  return joinWithNewlines([`plugin ${programBuild}`, ...table]);
}

async function fetchNodeVersions({ context, open }: Pick<CommandInput, 'context' | 'open'>): Promise<NodeVersions[]> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const [reports, inspection] = await Promise.all([
    // Unlike `fetchAgentReports`, this waits long enough for the connection to bypass a hung kubelet.
    askEachAgent({ ...connection, nodes: nodesWithAgent(connection) }, agentApi.report.request(), signal),
    inspectCluster(connection, signal).catch(() => undefined),
  ]);
  signal.throwIfAborted();
  const memberList = inspection === undefined ? undefined : memberListOf(inspection);
  const nodeByMemberId =
    memberList === undefined ? new Map<string, string>() : mapMembersToNodes(memberList, connection.nodes, new Map());
  return connection.nodes.map(({ name, agent }) => {
    const report = reports.get(name);
    // Prefer what the node reports about its own member, so that a member that has split off still shows its version.
    const member =
      localMemberOfAgent(inspection?.nodes.find((node) => node.name === name)?.memberList) ??
      memberList?.members.find((member) => nodeByMemberId.get(member.id) === name);
    const etcdVersion = member?.status?.version ?? null;
    const unknownBuild = { build: null, compared: null };
    if (report === undefined) {
      return { node: name, agent: null, ...unknownBuild, etcd: etcdVersion, problem: 'no agent' };
    }
    if (report instanceof Failure) {
      return {
        node: name,
        agent: agent?.version ?? null,
        ...unknownBuild,
        etcd: etcdVersion,
        problem: report.why ?? report.what,
      };
    }
    const build = report.build ?? report.version;
    return {
      node: name,
      agent: report.version,
      build,
      compared: compareBuilds(build, programBuild),
      etcd: etcdVersion,
      problem: report.noEtcd?.what ?? (etcdVersion === null ? unresponsiveEtcdText(member) : null),
    };
  });
}

function unresponsiveEtcdText(member: MemberWithStatus | undefined): string {
  return member?.error === undefined ? 'etcd does not answer' : `etcd does not answer: ${member.error}`;
}

function agentCell({ agent, build, compared }: NodeVersions): string {
  return `${build ?? agent ?? ''}${compared === null || compared === 'same' ? '' : ` (${compared})`}`;
}

function versionTable(nodes: readonly NodeVersions[], widthColumns: number | undefined): string[] {
  return renderTable(
    [
      { header: 'NODE', cell: ({ node }) => node },
      { header: 'AGENT', cell: agentCell },
      { header: 'ETCD', cell: ({ etcd }) => etcd ?? '' },
      // Show this column only if there is a problem. It may be truncated on a narrow terminal; -o json has the full
      // text.
      ...(nodes.some(({ problem }) => problem !== null)
        ? [{ header: 'PROBLEM', cell: ({ problem }: NodeVersions) => problem ?? '', canShrink: true }]
        : []),
    ],
    nodes,
    { widthColumns },
  );
}
